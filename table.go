package roost

import (
	"bytes"
	"cmp"
	"encoding/hex"
	"fmt"
	"slices"
	"sort"
	"time"
)

// NodeID names a node in the whole cluster. It is a pure function of what the operator wrote: the node's name, else its
// canonical host:port. Never made by a store and never a counter, because it feeds the rendezvous order: all balancers
// must derive the same one.
type NodeID string

type (
	PoolID      string   // a pool's name, unique in the cluster
	MemberID    string   // a member's stable name
	Incarnation [16]byte // random, new at each process start
	StoreID     [16]byte // minted inside a store by its first migration; copied by backup and restore

	// KeyHash is Hash.Sum of a key's bytes. It never meets a table whose Hash differs.
	KeyHash uint64
	// NodeRef is an index into Table.Roster. It is never reused within an Era while live counters count for it.
	NodeRef uint16
	// Digest is a SHA-256 of a canonical encoding.
	Digest [32]byte

	ListenerID uint16 // index into Snapshot.Listeners
	PoolRef    uint16 // index into Snapshot.Pools
)

// NoNode is the NodeRef of no node.
const NoNode NodeRef = 0xFFFF

// MaxNodes is how many nodes one pool's roster can hold: NodeRef is 16 bits wide and NoNode is taken.
const MaxNodes = 0xFFFF

func (d Digest) String() string      { return hex.EncodeToString(d[:6]) }
func (i Incarnation) String() string { return hex.EncodeToString(i[:4]) }

// MarshalText writes all of it, in hexadecimal.
func (d Digest) MarshalText() ([]byte, error) { return hex.AppendEncode(nil, d[:]), nil }

// UnmarshalText reads what MarshalText wrote.
func (d *Digest) UnmarshalText(text []byte) error { return unhex(d[:], text) }

// MarshalText writes all of it, in hexadecimal.
func (i Incarnation) MarshalText() ([]byte, error) { return hex.AppendEncode(nil, i[:]), nil }

// UnmarshalText reads what MarshalText wrote.
func (i *Incarnation) UnmarshalText(text []byte) error { return unhex(i[:], text) }

func unhex(into, text []byte) error {
	if len(text) != 2*len(into) {
		return fmt.Errorf("%d hexadecimal digits, want %d", len(text), 2*len(into))
	}
	_, err := hex.Decode(into, text)
	return err
}

// Epoch orders tables totally; the later one wins. The zero Epoch means "computed here": never published to others.
//   - Era rises only by an operator: the way out of a poisoned Term.
//   - Term is 1 + the highest Term seen in store, gossip, disk or a refusal.
//   - Leader breaks the tie of two leaders in a split. Equal epochs with unequal digests are a bug: alarm, the lower
//     digest wins.
type Epoch struct {
	Era    uint64      `json:"Era"`
	Term   uint64      `json:"Term"`
	Seq    uint64      `json:"Seq"`
	Leader Incarnation `json:"Leader"`
}

// Compare returns -1, 0 or +1 as e is earlier than, the same as, or later than f.
func (e Epoch) Compare(f Epoch) int {
	return cmp.Or(cmp.Compare(e.Era, f.Era), cmp.Compare(e.Term, f.Term), cmp.Compare(e.Seq, f.Seq),
		bytes.Compare(e.Leader[:], f.Leader[:]))
}

// IsZero tells a table that was computed here and never published.
func (e Epoch) IsZero() bool { return e == Epoch{} }

func (e Epoch) String() string {
	return fmt.Sprintf("%d.%d.%d-%s", e.Era, e.Term, e.Seq, e.Leader)
}

// Ownership says what may happen to a key of a pool when its home is full or out of reach.
type Ownership uint8

const (
	Shared    Ownership = iota // functions: walk and spill
	Available                  // one home; both sides of a split may own, healed after
	Strict                     // one home; the side of a split without majority or lease routes no key
)

// Policy travels in the table, so that two balancers with different files still route alike.
type Policy struct {
	Homes     uint8         `json:"Homes"` // ordered homes per slot, 1 to MaxHomes
	Owner     Ownership     `json:"Owner"`
	HoldFor   time.Duration `json:"HoldFor"`   // requests wait so long at most while it is agreed whether their owner is dead; 0 for shared pools
	WalkFloor uint32        `json:"WalkFloor"` // requests in flight always allowed on a node of weight one, before its limit
}

const (
	// RowLen is how many nodes a slot's row holds: its homes, then successors by rendezvous. Beyond it the walk
	// strides over the whole roster. Eight cover every crash short of eight at once with the slot's own order.
	RowLen = 8
	// MaxHomes bounds Policy.Homes so that a row always keeps successors behind its homes. A key that needs more
	// homes is an exception.
	MaxHomes = 4
	// DefaultHomes are used first to last as load grows; spreading over them would cost 2.6 times the cold starts.
	DefaultHomes = 3
	// DefaultWalkFloor keeps an idle pool from spilling: without a floor its limit is 1 and every second call spills.
	DefaultWalkFloor = 4

	// PageBits slots share a page; successive tables share the pages that did not change.
	PageBits  = 8
	PageSlots = 1 << PageBits
	// MinSlotBits gives at least 4,096 slots, so that a slot is never a large part of a small pool's load.
	MinSlotBits = 12
	// MaxSlotBits bounds a table at 2^22 slots (64 MiB of rows): 64 slots for each of MaxNodes nodes.
	MaxSlotBits = 22
)

// RosterNode is a node as the table knows it. The roster is part of the table: homes depend on nothing else.
type RosterNode struct {
	ID     NodeID
	Share  uint32 // planned weight in thousandths; 0 is a tombstone that keeps its NodeRef
	Closed bool   // draining or down: gets nothing new
	Zone   string
}

// Cause says why a key stands apart from its slot.
type Cause uint8

const (
	Pin Cause = iota + 1
	// Deprecated: Tables have no hot keys. Each balancer finds them by itself; see [WhyHot].
	HotKey
	MovedGroup
	// Deprecated: Keys are never quarantined.
	Quarantined
)

func (c Cause) String() string {
	switch c {
	case Pin:
		return "pin"
	case HotKey:
		return "hot"
	case MovedGroup:
		return "moved"
	case Quarantined:
		return "quarantined"
	}
	return "none"
}

// Exception places one key apart from its slot. It is a pin or a moved group. Homes are in order.
type Exception struct {
	Key   KeyHash
	Cause Cause
	Homes []NodeRef
	Name  string // the key's text where an operator gave it
}

// Row is a slot's candidates in order: its homes, then its successors, then NoNode when the roster is shorter.
type Row [RowLen]NodeRef

// Page is 256 neighbouring slots and the exceptions whose keys fall into them.
type Page struct {
	Rows       [PageSlots]Row
	Exceptions []Exception // sorted by Key; SetExceptions writes it
	has        [4]uint64   // bits by the low 8 bits of the keys of Exceptions: most keys need not be searched for
}

// SetExceptions gives a page that is not yet in use its exceptions. It keeps and sorts the slice.
func (p *Page) SetExceptions(ex []Exception) {
	slices.SortFunc(ex, func(a, b Exception) int { return cmp.Compare(a.Key, b.Key) })
	p.Exceptions, p.has = ex, [4]uint64{}
	for i := range ex {
		k := ex[i].Key
		p.has[k>>6&3] |= 1 << (k & 63)
	}
}

// Table places every key of one pool. It is immutable once built. Homes(table, agreed dead, key) is pure and complete:
// roster, weights, policy and hash are inside, nothing else may enter.
type Table struct {
	Pool     PoolID
	Epoch    Epoch
	Hash     Hash
	Policy   Policy
	Roster   []RosterNode
	SlotBits uint8
	Pages    []*Page
	Digest   Digest // of all above but the epoch
	Stride   []uint32
	// Stride holds strides coprime to len(Roster), by which a walk beyond its row visits every node once. At most
	// MaxStrides are kept.
}

// MaxStrides is how many strides a table keeps: enough that the walks of two slots that start at one node part.
const MaxStrides = 16

// Slots is the number of slots: a power of two.
func (t *Table) Slots() int { return 1 << t.SlotBits }

// SlotOf maps a key's hash to its slot by the hash's upper bits, so that doubling the slots splits each in place.
func (t *Table) SlotOf(k KeyHash) uint32 { return uint32(uint64(k) >> (64 - t.SlotBits)) }

// Row returns a slot's candidates. It must not be changed.
func (t *Table) Row(slot uint32) *Row { return &t.Pages[slot>>PageBits].Rows[slot&(PageSlots-1)] }

// Exception returns the exception of a key, or nil.
func (t *Table) Exception(k KeyHash) *Exception {
	p := t.Pages[t.SlotOf(k)>>PageBits]
	if p.has[k>>6&3]&(1<<(k&63)) == 0 {
		return nil // the usual case
	}
	return p.find(k)
}

// find searches by index, since slices.BinarySearchFunc would copy each exception that it compares.
func (p *Page) find(k KeyHash) *Exception {
	i := sort.Search(len(p.Exceptions), func(i int) bool { return p.Exceptions[i].Key >= k })
	if i == len(p.Exceptions) || p.Exceptions[i].Key != k {
		return nil
	}
	return &p.Exceptions[i]
}

// Walk yields a key's candidates in order: the homes of its exception or slot, the rest of its slot's row, then every
// node of the roster once, from a start and by a coprime stride that depend on the slot. A node may come twice, never
// more than three times. The zero Walk is not usable; take one from Table.Walk. It is a value: no allocation.
type Walk struct {
	t     *Table
	row   *Row
	homes []NodeRef
	slot  uint32
	i     uint32 // candidates passed
	at    uint32 // the roster's turn: where it stands
	Homes int    // how many of the first candidates are homes
	Cause Cause  // of the key's exception; 0: it has none
}

// Walk starts at the key's first home.
func (t *Table) Walk(k KeyHash) Walk {
	slot := t.SlotOf(k)
	w := Walk{t: t, row: t.Row(slot), slot: slot}
	if ex := t.Exception(k); ex != nil && len(ex.Homes) > 0 {
		w.homes, w.Cause = ex.Homes, ex.Cause
	} else {
		w.homes = w.row[:t.Policy.Homes]
	}
	w.Homes = len(w.homes)
	return w
}

// Next returns the next candidate, or NoNode when every node was yielded. Places without a node (a roster shorter than
// the row) are passed over. Dead and closed nodes are yielded: who walks decides.
func (w *Walk) Next() (ref NodeRef, isHome bool) {
	for int(w.i) < len(w.homes) {
		r := w.homes[w.i]
		w.i++
		if r != NoNode {
			return r, true
		}
	}
	start := len(w.homes) // of the row; a slot's own homes are its first places and were yielded
	if w.Cause == 0 {
		start = 0
	}
	for int(w.i) < start+RowLen {
		r := w.row[int(w.i)-start]
		w.i++
		if r != NoNode {
			return r, false
		}
	}
	return w.turn(start + RowLen), false
}

// turn walks the whole roster. The stride is looked up by other digits of the slot than the start, so that slots that
// start at the same node part there.
func (w *Walk) turn(start int) NodeRef {
	n := uint32(len(w.t.Roster))
	if n == 0 || int(w.i) >= start+int(n) {
		return NoNode
	}
	if int(w.i) == start {
		w.at = w.slot % n
	} else {
		w.at += w.t.Stride[w.slot/n%uint32(len(w.t.Stride))]
		if w.at >= n {
			w.at -= n
		}
	}
	w.i++
	return NodeRef(w.at)
}

// Homes appends a key's homes to dst, best first, given the agreed deaths: a dead, closed or removed home is left out
// and its place is taken, at the end, by the first live successors, so that a key always has as many homes as its
// policy or exception asks for while that many nodes live. It is pure: same table and same deaths give the same homes
// on every balancer, and a death changes only the keys that had the dead node among their homes.
func (t *Table) Homes(dead *Liveness, k KeyHash, dst []NodeRef) []NodeRef {
	start := len(dst)
	homes := t.Row(t.SlotOf(k))[:t.Policy.Homes]
	if ex := t.Exception(k); ex != nil && len(ex.Homes) > 0 {
		homes = ex.Homes
	}
	for _, r := range homes {
		if r != NoNode && t.serves(dead, r) {
			dst = append(dst, r)
		}
	}
	if len(dst)-start == len(homes) {
		return dst // the usual case, without the cost of a walk
	}
	w := t.Walk(k)
	for len(dst)-start < len(homes) {
		r, home := w.Next()
		if r == NoNode {
			break
		}
		if !home && t.serves(dead, r) && !slices.Contains(dst[start:], r) {
			dst = append(dst, r)
		}
	}
	return dst
}

// Owner returns the node that has a key to itself, given the agreed deaths; NoNode: none serves.
func (t *Table) Owner(dead *Liveness, k KeyHash) NodeRef {
	if r := t.Row(t.SlotOf(k))[0]; r != NoNode && t.Exception(k) == nil && t.serves(dead, r) {
		return r // the usual case
	}
	w := t.Walk(k)
	return w.firstServing(dead)
}

// SlotOwner returns the owner of a slot's keys that have no exception.
func (t *Table) SlotOwner(dead *Liveness, slot uint32) NodeRef {
	w := Walk{t: t, row: t.Row(slot), slot: slot}
	return w.firstServing(dead)
}

func (w *Walk) firstServing(dead *Liveness) NodeRef {
	for {
		if r, _ := w.Next(); r == NoNode || w.t.serves(dead, r) {
			return r
		}
	}
}

// serves tells whether a node can be a home, given the agreed deaths.
func (t *Table) serves(dead *Liveness, r NodeRef) bool {
	n := &t.Roster[r]
	return n.Share > 0 && !n.Closed && !dead.IsDead(r)
}

// Liveness is what is agreed about one table's nodes, as bits by NodeRef. Only agreed deaths move homes.
type Liveness struct {
	Rev    uint64
	Dead   []uint64
	Frozen bool // this process suspects itself, not the nodes
}

// IsDead is false for nodes beyond the bits and on a nil Liveness.
func (l *Liveness) IsDead(r NodeRef) bool {
	return l != nil && int(r>>6) < len(l.Dead) && l.Dead[r>>6]&(1<<(r&63)) != 0
}

// Intent is what people and sources want of one pool: its nodes, pins and policy. Control folds it into a table.
type Intent struct {
	Rev    uint64      `json:"Rev"`
	Nodes  []Node      `json:"Nodes"`
	Pins   []PinIntent `json:"Pins"`
	Policy Policy      `json:"Policy"`
}

// PinIntent is an operator's explicit homes for one key, or only their number.
type PinIntent struct {
	Key   string   `json:"Key"`
	Nodes []NodeID `json:"Nodes"` // explicit homes, best first
	Homes uint8    `json:"Homes"` // with no Nodes: how many homes along the key's own successor order
}

// Manifest says which table is in force in each pool, for the whole cluster. It is what balancers agree on: of two
// manifests the one with the later epoch wins as a whole, and tables are named by their digests, so that anyone who has
// one can hand it on. It is immutable once published.
type Manifest struct {
	Epoch Epoch
	// Voters are balancers in order of admission: a node that one of them lists stays. Where no store's lease decides, they are
	// succession and majority without clocks, too.
	Voters []MemberID
	// Silent are the voters that were not heard when it was made. The term rises with each that joins them, so that what they
	// may decide by themselves meanwhile is earlier.
	Silent []MemberID
	Tables map[PoolID]Digest
}
