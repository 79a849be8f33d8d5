// Package choicetable stores the node that each key of a pool last went to, in a hash table of fixed
// size. Get and Put take no locks and do not allocate.
//
// Keys are hashes, and times are in Unix nanoseconds. Each call is given the lifetime of entries,
// because a reload may change it. Package choices connects a table to its pool.
package choicetable

import (
	"sync/atomic"
	"time"
)

// buckets makes a table take 4 MiB. With 100,000 keys, one in 200 finds its bucket full.
const buckets = 1 << 15

// Table holds the choices of one pool. It is safe for concurrent use.
type Table struct {
	buckets []bucket        // the length is a power of two
	unsent  []atomic.Uint64 // bitmap of the buckets with unsent entries

	// ByTable is set while new keys must go to their home instead of the least busy node, because
	// another balancer may have made choices that this one does not have.
	ByTable atomic.Bool
}

// A bucket fills two cache lines.
type bucket struct {
	fullAt  atomic.Uint32 // the last tick at which a key found no room
	_       [12]byte
	entries [7]entry
}

// The words of an entry are written separately, so a reader may briefly see the state of the
// previous choice, which at worst misplaces one request.
type entry struct {
	choice atomic.Uint64 // the upper half of the key, and Node.Tag
	state  atomic.Uint64
}

const tagMask = 1<<32 - 1

func (e *entry) load() state { return state(e.state.Load()) }

// Node identifies the node of a choice.
type Node struct {
	Tag  uint32 // a hash of its name, which is the same on all balancers
	Hint uint16 // its probable position in the roster
}

// state packs the time of the last request (32 bits), Node.Hint (16), the size of that request's
// body in KiB (15), and whether the entry is unsent (1).
type state uint64

const (
	unsent  state = 1
	maxSize       = 1<<15 - 1
)

func newState(at tick, hint, size uint16) state {
	return state(at)<<32 | state(hint)<<16 | state(min(size, maxSize))<<1
}

func (s state) at() tick     { return tick(s >> 32) }
func (s state) hint() uint16 { return uint16(s >> 16) }
func (s state) size() uint16 { return uint16(s) >> 1 }

// tick is a Unix time in units of 67 ms. It wraps around after nine years, and 0 means never.
type tick uint32

const tickBits = 26

func tickOf(nanos int64) tick { return max(tick(nanos>>tickBits), 1) }

// age returns the time from t until now. A small step back of the clock counts as no time.
func (t tick) age(now tick) time.Duration {
	age := time.Duration(int32(now-t)) << tickBits
	if t == 0 || age < -time.Hour {
		return 1<<63 - 1
	}
	return max(age, 0)
}

// New returns an empty table.
func New() *Table { return newTable(buckets) }

func newTable(buckets int) *Table {
	return &Table{buckets: make([]bucket, buckets), unsent: make([]atomic.Uint64, (buckets+63)/64)}
}

// CopyKey returns a small table that treats one key as t does.
func (t *Table) CopyKey(key uint64) *Table {
	c := newTable(1)
	from, to := t.bucket(key), c.bucket(key)
	to.fullAt.Store(from.fullAt.Load())
	for i := range from.entries {
		to.entries[i].choice.Store(from.entries[i].choice.Load())
		to.entries[i].state.Store(from.entries[i].state.Load())
	}
	c.ByTable.Store(t.ByTable.Load())
	return c
}

func (t *Table) indexOf(key uint64) int    { return int(key) & (len(t.buckets) - 1) }
func (t *Table) bucket(key uint64) *bucket { return &t.buckets[t.indexOf(key)] }

// Result describes what a Table holds about a key.
type Result struct {
	Found bool
	Node  Node
	Age   time.Duration // since the key's last request
	Free  bool          // the key is certainly new, and there is room for it
}

// Get looks up a key.
func (t *Table) Get(key uint64, lifetime time.Duration, now int64) Result {
	b, at := t.bucket(key), tickOf(now)
	e, found := b.find(key, lifetime, at)
	if !found {
		overflowed := tick(b.fullAt.Load()).age(at) < lifetime // the key may be one that found no room
		return Result{Free: e != nil && !overflowed && !t.ByTable.Load()}
	}
	s := e.load()
	return Result{Found: true, Node: Node{uint32(e.choice.Load()), s.hint()}, Age: s.at().age(at)}
}

// Put records that a request with a body of size bytes went to a node. It returns how many of those
// bytes the node has not seen: a conversation sends its whole history with each turn, so these are
// the bytes by which the body has grown since the last request to the same node.
func (t *Table) Put(key uint64, node Node, size int64, lifetime time.Duration, now int64) (newBytes int64) {
	at, kib := tickOf(now), uint16(min(size>>10, maxSize))
	choice := key&^tagMask | uint64(node.Tag)
	e, found := t.bucket(key).claim(key, lifetime, at)
	if e == nil {
		return size
	}
	if last := e.load(); found && e.choice.Load() == choice {
		size = max(size-int64(last.size())<<10, 0)
		// A frequent key is sent to the other balancers at most once a second.
		if last.at().age(at) < min(time.Second, lifetime/4) && last.hint() == node.Hint {
			e.state.CompareAndSwap(uint64(last), uint64(newState(last.at(), node.Hint, kib)|last&unsent))
			return size
		}
	}
	e.choice.Store(choice)
	e.state.Store(uint64(newState(at, node.Hint, kib) | unsent))
	index := t.indexOf(key)
	t.unsent[index/64].Or(1 << (index % 64))
	return size
}

// find returns the current entry of a key, or else an entry that is free, or nil.
func (b *bucket) find(key uint64, lifetime time.Duration, now tick) (free *entry, found bool) {
	for i := range b.entries {
		switch e := &b.entries[i]; {
		case e.load().at().age(now) >= lifetime:
			if free == nil {
				free = e
			}
		case e.choice.Load()^key <= tagMask:
			return e, true
		}
	}
	return free, false
}

// claim is like find, but reserves a free entry. If there is none, it marks the bucket as full.
// Current entries are never evicted, because their keys would look new and move to another node.
func (b *bucket) claim(key uint64, lifetime time.Duration, now tick) (e *entry, found bool) {
	for {
		e, found = b.find(key, lifetime, now)
		if e == nil {
			b.fullAt.Store(uint32(now))
		}
		if e == nil || found {
			return e, found
		}
		if s := e.load(); s.at().age(now) >= lifetime && e.state.CompareAndSwap(uint64(s), uint64(newState(now, 0, 0))) {
			return e, false
		}
	}
}
