// Package choices remembers the node that each key of a pool last went to, for pools with the
// setting remember, and keeps these choices equal on all balancers.
//
// Package pick reads and writes a [Memory] on the request path, without locks or allocations. A
// [Sharer] sends the changed entries to the other balancers.
package choices

import (
	"math/bits"
	"sync/atomic"
	"time"

	"roost/internal/core"
)

// A pool's memory is an array of words: the buckets, a bitmap of the buckets with unsent entries,
// and a word of flags. A bucket has a header and seven entries of two words each. The header holds
// the last time at which a key found the bucket full.
const (
	buckets     = 1 << 15 // 4 MiB in total; with 100,000 keys, one in 200 finds its bucket full
	bucketWords = 16

	byTable = 1 // the flag for [Memory.SetByTable]
)

// An entry's first word identifies the key and its node: the upper half of the key's hash, and the
// tag of the node's name. Its second word is a state. The words are written separately, so a reader
// may briefly see the state of the previous choice, which at worst misplaces one request.
const tagMask = 1<<32 - 1

// state packs the time of the last request (32 bits), the node's position in the roster as a hint
// (16), the size of that request's body in KiB (15), and whether the entry is unsent (1).
type state uint64

const (
	unsent  state = 1
	maxSize       = 1<<15 - 1
)

func newState(at tick, hint core.NodeRef, size uint16) state {
	return state(at)<<32 | state(hint)<<16 | state(min(size, maxSize))<<1
}

func (s state) at() tick           { return tick(s >> 32) }
func (s state) hint() core.NodeRef { return core.NodeRef(s >> 16) }
func (s state) size() uint16       { return uint16(s) >> 1 }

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

// Memory gives access to the choices of one pool. It is safe for concurrent use.
type Memory struct {
	words    []atomic.Uint64
	buckets  int
	lifetime time.Duration
	pool     *core.PoolView
}

// Configure gives a pool a memory if lifetime is positive, and otherwise removes it. In a cluster, a
// new memory places keys by the table until a [Sharer] has the choices of all other balancers.
func Configure(live *core.PoolLive, lifetime time.Duration, inCluster bool) {
	switch has := live.Choices.Load() != nil; {
	case has && lifetime <= 0:
		live.Choices.Store(nil)
	case !has && lifetime > 0:
		words := newWords(buckets)
		if inCluster {
			words[len(words)-1].Store(byTable)
		}
		live.Choices.Store(&words)
	}
}

func newWords(buckets int) []atomic.Uint64 {
	return make([]atomic.Uint64, buckets*bucketWords+(buckets+63)/64+1)
}

// Of returns the memory of a pool. ok is false if the pool does not remember keys.
func Of(p *core.PoolView) (_ Memory, ok bool) {
	if p.Settings.Remember <= 0 || p.Live == nil {
		return Memory{}, false
	}
	words := p.Live.Choices.Load()
	if words == nil {
		return Memory{}, false
	}
	return Memory{*words, 1 << (bits.Len(uint(len(*words)/bucketWords)) - 1), p.Settings.Remember, p}, true
}

// CopyKey gives another pool a small memory that treats the key k as m does.
func (m Memory) CopyKey(to *core.PoolLive, k core.KeyHash) {
	words, from := newWords(1), m.bucket(k)
	for i := range from {
		words[i].Store(from[i].Load())
	}
	words[len(words)-1].Store(m.flags().Load())
	to.Choices.Store(&words)
}

func (m Memory) bucket(k core.KeyHash) []atomic.Uint64 {
	return m.words[m.indexOf(k)*bucketWords:][:bucketWords]
}

func (m Memory) indexOf(k core.KeyHash) int { return int(k) & (m.buckets - 1) }
func (m Memory) bitmap() []atomic.Uint64    { return m.words[m.buckets*bucketWords : len(m.words)-1] }
func (m Memory) flags() *atomic.Uint64      { return &m.words[len(m.words)-1] }

// SetByTable sets whether new keys go to their home in the table instead of the least busy node.
// That is necessary while another balancer may have made choices that this one does not have.
func (m Memory) SetByTable(on bool) {
	if on {
		m.flags().Or(byTable)
	} else {
		m.flags().And(^uint64(byTable))
	}
}

// ByTable returns the value that SetByTable has set.
func (m Memory) ByTable() bool { return m.flags().Load()&byTable != 0 }

// Choice describes what a Memory holds about a key.
type Choice struct {
	Node core.NodeRef  // NoNode if the key is unknown, or if its node has left the table
	Age  time.Duration // since the key's last request; valid if Node is
	// Free is set if the key is certainly new, and the memory has room for it. Any node may then be
	// chosen. Other keys without a node must go by the table, as they do on all balancers.
	Free bool
}

// Get looks up a key. now is in Unix nanoseconds.
func (m Memory) Get(k core.KeyHash, now int64) Choice {
	bucket, at := m.bucket(k), tickOf(now)
	entry, found := m.find(bucket, k, at)
	if !found {
		overflowed := tick(bucket[0].Load()).age(at) < m.lifetime // k may be a key that found no room
		return Choice{Node: core.NoNode, Free: entry != nil && !overflowed && !m.ByTable()}
	}
	s := state(entry[1].Load())
	return Choice{Node: m.findNode(uint32(entry[0].Load()), s.hint()), Age: s.at().age(at)}
}

// find returns the current entry of a key, or else an entry that is free, or nil.
func (m Memory) find(bucket []atomic.Uint64, k core.KeyHash, now tick) (entry []atomic.Uint64, found bool) {
	for i := 2; i < bucketWords; i += 2 {
		switch e := bucket[i : i+2]; {
		case state(e[1].Load()).at().age(now) >= m.lifetime:
			if entry == nil {
				entry = e
			}
		case e[0].Load()^uint64(k) <= tagMask:
			return e, true
		}
	}
	return entry, false
}

func (m Memory) findNode(tag uint32, hint core.NodeRef) core.NodeRef {
	roster := m.pool.Table.Roster
	if int(hint) < len(roster) && tagOf(roster[hint].ID) == tag {
		return hint
	}
	for ref := range roster {
		if tagOf(roster[ref].ID) == tag {
			return core.NodeRef(ref)
		}
	}
	return core.NoNode
}

// tagOf returns the FNV-1a hash of a node's name. Unlike a NodeRef, it is the same in all tables.
func tagOf(id core.NodeID) uint32 {
	tag := uint32(2166136261)
	for i := range len(id) {
		tag = (tag ^ uint32(id[i])) * 16777619
	}
	return tag
}

// Put records that a request with a body of size bytes went to a node. It returns how many of those
// bytes the node has not seen: a conversation sends its whole history with each turn, so these are
// the bytes by which the body has grown since the last request to the same node.
func (m Memory) Put(k core.KeyHash, node core.NodeRef, size, now int64) (newBytes int64) {
	at, kib := tickOf(now), uint16(min(size>>10, maxSize))
	choice := uint64(k)&^tagMask | uint64(tagOf(m.pool.Table.Roster[node].ID))
	entry, found := m.claim(k, at)
	if entry == nil {
		return size
	}
	if last := state(entry[1].Load()); found && entry[0].Load() == choice {
		size = max(size-int64(last.size())<<10, 0)
		// A frequent key is sent to the other balancers at most once a second.
		if last.at().age(at) < min(time.Second, m.lifetime/4) && last.hint() == node {
			entry[1].CompareAndSwap(uint64(last), uint64(newState(last.at(), node, kib)|last&unsent))
			return size
		}
	}
	entry[0].Store(choice)
	entry[1].Store(uint64(newState(at, node, kib) | unsent))
	index := m.indexOf(k)
	m.bitmap()[index/64].Or(1 << (index % 64))
	return size
}

// claim is like find, but reserves a free entry. If there is none, it marks the bucket as full.
// Current entries are never evicted, because their keys would look new and move to another node.
func (m Memory) claim(k core.KeyHash, now tick) (entry []atomic.Uint64, found bool) {
	for bucket := m.bucket(k); ; {
		entry, found = m.find(bucket, k, now)
		if entry == nil {
			bucket[0].Store(uint64(now))
		}
		if entry == nil || found {
			return entry, found
		}
		if s := entry[1].Load(); state(s).at().age(now) >= m.lifetime && entry[1].CompareAndSwap(s, uint64(newState(now, 0, 0))) {
			return entry, false
		}
	}
}

// Pool returns the ID of the memory's pool.
func (m Memory) Pool() core.PoolID { return m.pool.ID }
