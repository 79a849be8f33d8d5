// Package keytable stores the node that each key of a pool last went to, in a hash table of
// limited size. Get and Put take no locks.
//
// A table starts empty, because a balancer may have thousands. A key that finds no room adds the
// next of 15 ever larger levels, so Put allocates at most 15 times in the life of a table.
// Entries never move between levels.
//
// Keys are hashes. Each call is given the lifetime of entries,
// because a reload may change it. Package keymemory connects a table to its pool.
//
// A key that "goes by the table" takes its home in the pool's core.Table, not a node that is stored here.
package keytable

import (
	"iter"
	"sync/atomic"
	"time"

	"roost/internal/core/mono"
)

const (
	// indexBits is the number of a key's lower bits that are stored, and that select its bucket. The
	// first level uses only firstBits, and the largest levels add bits of the key's upper half.
	indexBits = 15
	firstBits = 6
)

// Lifetime holds the times after a key's last request for which its entry is valid.
type Lifetime struct {
	Active time.Duration // the key counts as in use
	Kept   time.Duration // the entry stays unless a full table needs its place; at least Active
	// Sessions is set if the keys are sessions. A full table then evicts even active entries.
	Sessions bool
}

// Table holds the choices of one pool. The zero value is empty. It is safe for concurrent use.
type Table struct {
	levels [maxLevels]atomic.Pointer[level] // filled from the start
	budget atomic.Pointer[atomic.Int64]     // the bytes left for growth; nil allows all levels

	proposals atomic.Pointer[proposals] // nil until the first proposal

	// Created is when the table began to record keys. It must not change once the table is in use.
	Created mono.Time
	// FullAt is the last time at which an active key found no room or was evicted, or 0.
	FullAt mono.Atomic
	// ByTable is set while new keys must go to their home instead of the least busy node, because
	// another balancer may have made choices that this balancer does not have.
	ByTable atomic.Bool
	// Shared is set while other balancers of a cluster are reachable.
	Shared atomic.Bool
	// PlacesFrom is the time from which unknown sessions may be placed by load. Until then, an unknown session may have
	// gone by the table while the pool had no memory. It must not change once the table is in use.
	PlacesFrom mono.Atomic
}

type level struct {
	buckets []bucket               // the length is a power of two
	changed [feeds][]atomic.Uint64 // bitmaps of the buckets with changed entries
}

// A feed is a consumer of this process's changes.
type feed int

const (
	unsent feed = iota
	unsaved
	feeds
)

func newLevel(buckets int) *level {
	l := &level{buckets: make([]bucket, buckets)}
	for f := range feeds {
		l.changed[f] = make([]atomic.Uint64, (buckets+63)/64)
	}
	return l
}

func (l *level) indexOf(key uint64) int {
	return int(key>>32<<indexBits|key&(1<<indexBits-1)) & (len(l.buckets) - 1)
}

func (l *level) bucket(key uint64) *bucket { return &l.buckets[l.indexOf(key)] }

// level returns the ith level, or nil if the table does not have that many.
func (t *Table) level(i int) *level {
	if i >= maxLevels {
		return nil
	}
	return t.levels[i].Load()
}

// A bucket fills two cache lines.
type bucket struct {
	fullAt  atomic.Uint32        // tick at which an active key of this bucket last found no room or was evicted; only in the last base level
	changed [feeds]atomic.Uint32 // bitmaps of the changed entries
	moved   atomic.Uint32        // bitmap of the entries with an unsent change of node
	entries [7]entry
}

// bitOf returns the bit of one of b's entries in its bitmaps.
func (b *bucket) bitOf(e *entry) uint32 {
	i := 0
	for e != &b.entries[i] {
		i++
	}
	return 1 << i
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
	Hint uint8  // its probable position in the roster, modulo Hints
}

// Hints is the number of values of Node.Hint.
const Hints = 1 << 7

// state packs the time of the last request (32 bits), the key's index bits that the first level does
// not use (9), Node.Hint (7), and a detail (16): the size of that request's body in KiB, or the marks
// of a session.
type state uint64

const maxSize = 1<<15 - 16

func newState(at tick, key uint64, hint uint8, detail uint16) state {
	index := state(key&(1<<indexBits-1)) >> firstBits
	return state(at)<<32 | index<<23 | state(hint%Hints)<<16 | state(detail)
}

func (s state) at() tick       { return tick(s >> 32) }
func (s state) hint() uint8    { return uint8(s>>16) % Hints }
func (s state) detail() uint16 { return uint16(s) }

// size returns the size of the last request's body in bytes, rounded down to KiB.
func (s state) size() int64 {
	if s.marks() != 0 {
		return 0
	}
	return int64(s.detail()) << 10
}

// index returns the lower bits of the key of an entry in the given bucket.
func (s state) index(bucket int) uint16 {
	return uint16(uint32(s)>>23)<<firstBits | uint16(bucket)&(1<<firstBits-1)
}

// tick is a time in units of 67 ms. It wraps around after nine years, and 0 means never.
type tick uint32

const tickBits = 26

func tickOf(t mono.Time) tick { return max(tick(t>>tickBits), 1) }

// age returns the time from t until now. A small step back of the clock counts as no time.
func (t tick) age(now tick) time.Duration {
	age := time.Duration(int32(now-t)) << tickBits
	if t == 0 || age < -time.Hour {
		return 1<<63 - 1
	}
	return max(age, 0)
}

// CopyKey returns a small table that treats one key as t does.
func (t *Table) CopyKey(key uint64) *Table {
	c := &Table{Created: t.Created}
	c.PlacesFrom.Store(t.PlacesFrom.Load())
	c.Shared.Store(t.Shared.Load())
	if t.proposals.Load() != nil {
		c.proposal(key).Store(t.proposal(key).Load())
	}
	c.ByTable.Store(t.ByTable.Load())
	for i := 0; t.level(i) != nil; i++ {
		l := newLevel(1)
		from, to := t.levels[i].Load().bucket(key), l.bucket(key)
		to.fullAt.Store(from.fullAt.Load())
		for j := range from.entries {
			to.entries[j].choice.Store(from.entries[j].choice.Load())
			to.entries[j].state.Store(from.entries[j].state.Load())
		}
		c.levels[i].Store(l)
	}
	if n := c.depth(); t.mayAdd(n) {
		c.levels[n].Store(newLevel(1))
	}
	c.budget.Store(new(atomic.Int64))
	return c
}

// Result describes what a Table holds about a key.
type Result struct {
	Found bool
	Node  Node
	Age   time.Duration // since the key's last request
	Size  int64         // of the last request's body, rounded down to KiB
	Free  bool          // the key is certainly new, and there is room for it

	Issued bool // for a session: a node has issued the key
}

// Get looks up a key.
func (t *Table) Get(key uint64, life Lifetime, now mono.Time) Result {
	at := tickOf(now)
	if _, e := t.find(key, life, at); e != nil && e.load().marks() != withdrawn {
		s := e.load()
		return Result{Found: true, Node: Node{uint32(e.choice.Load()), s.hint()}, Age: s.at().age(at), Size: s.size(), Issued: s.marks().isIssued()}
	}
	free := !t.ByTable.Load()
	if last := t.level(baseLevels - 1); free && last != nil {
		overflowed := tick(last.bucket(key).fullAt.Load()).age(at) < life.Active // the key may be one that found no room
		free = !overflowed && t.hasRoom(key, life.Active, life, at)
	}
	return Result{Free: free}
}

// Put records that a request with a body of size bytes went to a node. It returns how many of those
// bytes the node has not seen: a conversation sends its whole history with each turn, so these are
// the bytes by which the body has grown since the last request to the same node.
//
// The node of an unknown session is recorded as a guess. Another node for a known session is a move.
func (t *Table) Put(key uint64, node Node, size int64, life Lifetime, now mono.Time) (newBytes int64) {
	at := tickOf(now)
	detail := uint16(min(size>>10, maxSize))
	l, e := t.find(key, life, at)
	if e == nil || e.load().marks() == withdrawn {
		if e == nil {
			l, e = t.claim(key, 0, life, now)
		}
		if e == nil {
			return size
		}
		if life.Sessions {
			detail = (guessed | unused).detail()
		}
	} else if last := e.load(); uint32(e.choice.Load()) == node.Tag {
		if life.Sessions {
			detail = (last.marks() & (guessed | moved)).detail()
		}
		l.update(e, key, node.Hint, detail, life, at)
		return max(size-last.size(), 0)
	} else {
		if life.Sessions && !last.marks().isIssued() {
			detail = moved.detail()
		}
		l.move(e, key, node, detail, at)
		return size
	}
	l.set(e, key, node, detail, at)
	return size
}

// set gives an entry a new key or node.
func (l *level) set(e *entry, key uint64, node Node, detail uint16, now tick) {
	e.choice.Store(key&^tagMask | uint64(node.Tag))
	e.state.Store(uint64(newState(now, key, node.Hint, detail)))
	l.markChanged(e, key)
}

// move gives an entry another node. It sets the moved bit after the node, so that a concurrent
// TakeUnsent cannot apply the bit to the previous node.
func (l *level) move(e *entry, key uint64, node Node, detail uint16, now tick) {
	l.set(e, key, node, detail, now)
	b := l.bucket(key)
	b.moved.Or(b.bitOf(e))
	l.markChanged(e, key)
}

// update records a use of an entry. A frequent key counts as changed at most once a second, unless
// its marks change.
func (l *level) update(e *entry, key uint64, hint uint8, detail uint16, life Lifetime, now tick) {
	last := e.load()
	next := newState(last.at(), key, hint, detail)
	if last.at().age(now) >= min(time.Second, life.Active/4) || (next != last && next.marks() != last.marks()) {
		e.state.Store(uint64(newState(now, key, hint, detail)))
		l.markChanged(e, key)
	} else if next != last {
		e.state.CompareAndSwap(uint64(last), uint64(next))
	}
}

func (l *level) markChanged(e *entry, key uint64) {
	index := l.indexOf(key)
	b := &l.buckets[index]
	bit := b.bitOf(e)
	for f := range feeds {
		if b.changed[f].Or(bit) == 0 {
			l.changed[f][index/64].Or(1 << (index % 64))
		}
	}
}

// find returns the valid entry of a key, or nil.
func (t *Table) find(key uint64, life Lifetime, now tick) (*level, *entry) {
	for n := 0; t.level(n) != nil; n++ {
		l := t.level(n)
		b := l.bucket(key)
		for i := range b.entries {
			e := &b.entries[i]
			if e.choice.Load()^key > tagMask {
				continue
			}
			if s := e.load(); s.index(int(key)) == uint16(key&(1<<indexBits-1)) && s.at().age(now) < life.Kept {
				return l, e
			}
		}
	}
	return nil, nil
}

// entries yields each entry that is younger than maxAge, with the index of its bucket.
func (t *Table) entries(maxAge time.Duration, now tick) iter.Seq2[int, *entry] {
	return func(yield func(int, *entry) bool) {
		for n := 0; t.level(n) != nil; n++ {
			l := t.level(n)
			for index := range l.buckets {
				for i := range l.buckets[index].entries {
					if e := &l.buckets[index].entries[i]; e.load().at().age(now) < maxAge && !yield(index, e) {
						return
					}
				}
			}
		}
	}
}

// Count returns the number of keys that were seen within maxAge, by Node.Tag.
func (t *Table) Count(maxAge time.Duration, now mono.Time) map[uint32]int {
	counts := map[uint32]int{}
	for _, e := range t.entries(maxAge, tickOf(now)) {
		if e.load().marks() != withdrawn {
			counts[uint32(e.choice.Load())]++
		}
	}
	return counts
}
