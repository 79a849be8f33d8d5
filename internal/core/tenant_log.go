package core

import (
	"bytes"
	"hash/crc32"
	"hash/maphash"
	"math"
	"math/bits"
	"strings"
	"sync/atomic"
)

// MaxTenantNodes is the number of different nodes that a log can name.
const MaxTenantNodes = math.MaxUint16

// TenantNode is a name in the second column.
type TenantNode struct {
	Name    string
	Hint    atomic.Uint32 // for the callers of Find: where they last found this node in a list of their own
	Tenants int           // whose last entry has this node; not for the callers of Find

	index uint16
}

// TenantEntry is a line. Entries are numbered from 1.
type TenantEntry struct {
	Tenant   []byte // must not be modified
	Node     *TenantNode
	Previous int // the number of the tenant's entry before this one, or 0
}

// TenantLog holds the valid lines of a tenants file, in their order, and finds the last one of each tenant. It only grows.
//
// One goroutine at a time appends entries. Any number of others may call [TenantLog.Find] and [TenantLog.At] meanwhile, which take
// no lock and allocate nothing. An append takes constant time on average. The entries contain no pointers, so a million
// tenants cost the garbage collector nothing.
type TenantLog struct {
	seed   maphash.Seed
	arrays atomic.Pointer[tenantArrays]

	entries, tenants, nameBytes int
	nodes                       map[string]*TenantNode
	scratch                     []byte
}

// tenantArrays has a fixed size, and is replaced by a larger copy when it is full. An element is written before a slot
// refers to it, and never afterwards.
type tenantArrays struct {
	// slots is a hash table with linear probing. A slot has 32 bits of the name's hash, and then the number of the
	// tenant's last entry. An empty slot is 0.
	slots   []atomic.Uint64
	entries []packedEntry
	names   []byte
	nodes   []*TenantNode
}

type packedEntry struct {
	name, previous uint32
	sum            uint32 // of all entries up to this one
	nameLen, node  uint16
}

// NewTenantLog returns an empty log.
func NewTenantLog() *TenantLog {
	l := &TenantLog{seed: maphash.MakeSeed(), nodes: map[string]*TenantNode{}}
	l.arrays.Store(&tenantArrays{slots: make([]atomic.Uint64, 8), nodes: make([]*TenantNode, 64)})
	return l
}

func (l *TenantLog) tagOf(tenant []byte) uint32 { return uint32(maphash.Bytes(l.seed, tenant)) }

func (a *tenantArrays) nameOf(e *packedEntry) []byte {
	return a.names[e.name : e.name+uint32(e.nameLen)]
}

// search returns the slot of a tenant and the number of its last entry, or else an empty slot and 0.
func (a *tenantArrays) search(tag uint32, tenant []byte) (slot *atomic.Uint64, number uint32) {
	for i := tag; ; i++ {
		slot = &a.slots[i&uint32(len(a.slots)-1)]
		value := slot.Load()
		number = uint32(value)
		if value == 0 || (uint32(value>>32) == tag && bytes.Equal(a.nameOf(&a.entries[number-1]), tenant)) {
			return slot, number
		}
	}
}

// Find returns the node and the number of a tenant's last entry, or nil and 0.
func (l *TenantLog) Find(tenant []byte) (*TenantNode, int) {
	a := l.arrays.Load()
	_, number := a.search(l.tagOf(tenant), tenant)
	if number == 0 {
		return nil, 0
	}
	return a.nodes[a.entries[number-1].node], int(number)
}

// Append adds an entry, unless that would name more than MaxTenantNodes nodes. The tenant must be shorter than 64 KiB, and all
// names together shorter than 4 GiB.
func (l *TenantLog) Append(tenant []byte, node string) (ok bool) {
	n := l.nodeNamed(node)
	if n == nil {
		return false
	}
	l.Reserve(1, len(tenant))
	a := l.arrays.Load()
	tag := l.tagOf(tenant)
	slot, previous := a.search(tag, tenant)
	e := packedEntry{name: uint32(l.nameBytes), previous: previous, nameLen: uint16(len(tenant)), node: n.index}
	if previous == 0 {
		l.nameBytes += copy(a.names[l.nameBytes:], tenant)
		l.tenants++
	} else {
		e.name = a.entries[previous-1].name
		a.nodes[a.entries[previous-1].node].Tenants--
	}
	n.Tenants++
	e.sum = l.nextSum(tenant, node)
	a.entries[l.entries] = e
	l.entries++
	slot.Store(uint64(tag)<<32 | uint64(l.entries))
	return true
}

// nextSum continues the checksum with the text "TENANT\nNODE\n". Balancers store and compare the result, so it cannot change.
func (l *TenantLog) nextSum(tenant []byte, node string) uint32 {
	l.scratch = append(append(l.scratch[:0], tenant...), '\n')
	l.scratch = append(append(l.scratch, node...), '\n')
	return crc32.Update(l.Sum(l.entries), crc32.IEEETable, l.scratch)
}

func (l *TenantLog) nodeNamed(name string) *TenantNode {
	if n := l.nodes[name]; n != nil || len(l.nodes) == MaxTenantNodes {
		return n
	}
	n := &TenantNode{Name: strings.Clone(name), index: uint16(len(l.nodes))} // a copy, so that it does not retain its line
	a := l.arrays.Load()
	if len(l.nodes) == len(a.nodes) {
		a = new(*a)
		a.nodes = grown(a.nodes, len(l.nodes)+1)
		l.arrays.Store(a.withOwnSlots(len(a.slots)))
	}
	a.nodes[n.index] = n
	l.nodes[n.Name] = n
	return n
}

// Reserve makes room for further entries, whose names have nameBytes in all.
func (l *TenantLog) Reserve(entries, nameBytes int) {
	a := l.arrays.Load()
	slots := (l.tenants+entries)*4/3 + 1
	if l.entries+entries <= len(a.entries) && l.nameBytes+nameBytes <= len(a.names) && slots <= len(a.slots) {
		return
	}
	a = new(*a)
	a.entries = grown(a.entries, l.entries+entries)
	a.names = grown(a.names, l.nameBytes+nameBytes)
	l.arrays.Store(a.withOwnSlots(max(len(a.slots), 1<<bits.Len(uint(slots-1)))))
}

// grown returns s if it has the given length, and otherwise a copy that has room to spare.
func grown[T any](s []T, length int) []T {
	if length <= len(s) {
		return s
	}
	larger := make([]T, length+length/4+64)
	copy(larger, s)
	return larger
}

// withOwnSlots gives a a new hash table, and returns it. A reader of the previous arrays must not see later entries.
func (a *tenantArrays) withOwnSlots(size int) *tenantArrays {
	old := a.slots
	a.slots = make([]atomic.Uint64, size)
	for i := range old {
		value := old[i].Load()
		if value == 0 {
			continue
		}
		at := int(value>>32) & (size - 1)
		for a.slots[at].Load() != 0 {
			at = (at + 1) & (size - 1)
		}
		a.slots[at].Store(value)
	}
	return a
}

// Len returns the number of entries.
func (l *TenantLog) Len() int { return l.entries }

// At returns the entry with a number from 1 to Len.
func (l *TenantLog) At(number int) TenantEntry {
	a := l.arrays.Load()
	e := &a.entries[number-1]
	return TenantEntry{a.nameOf(e), a.nodes[e.node], int(e.previous)}
}

// Sum returns the checksum of the first count entries.
func (l *TenantLog) Sum(count int) uint32 {
	if count == 0 {
		return 0
	}
	return l.arrays.Load().entries[count-1].sum
}

// Nodes returns the nodes, in the order of their first entries. The result must not be modified.
func (l *TenantLog) Nodes() []*TenantNode { return l.arrays.Load().nodes[:len(l.nodes)] }
