// Package keyload measures the load of each key of a pool, in the counters of [roost.PoolLive]. The data path counts requests in flight.
// Control samples the counts with a [Meter], and writes back how many homes each key needs for its recent load.
//
// The counters form a cache. A key takes one of the four counters that its hash selects and marks it with a tag, so keys are not
// counted together. If all four are taken, the key with the least load is evicted.
//
// Guarantee: Get, Add and Remove take no lock and allocate nothing. A key whose requests never overlap has no load between two of
// them, whatever other keys do, unless one of those has the same tag.
//
// Trap: an evicted key starts again from zero, so a count can be too low.
package keyload

import (
	"math"
	"sync/atomic"

	"roost"
)

// ways is the number of counters that a key can take in each array.
const ways = 4

// Load is the load of one key at this balancer.
type Load struct {
	InFlight int
	Homes    int // that its recent load calls for; 0 if its requests did not overlap recently
}

// Concurrent reports whether a new request of the key would overlap another one, or its requests overlapped recently.
func (l Load) Concurrent() bool { return l != Load{} }

// Tag identifies a key. It is the lower half of the hash; the upper half selects the key's slot.
type Tag uint32

// word is the value of a counter: the Tag in the upper 32 bits, then 12 bits of Homes and 20 bits of InFlight.
type word uint64

const (
	inFlightBits = 20
	maxInFlight  = 1<<inFlightBits - 1
	maxHomes     = 1<<(32-inFlightBits) - 1
)

func newWord(tag Tag, l Load) word {
	return word(tag)<<32 | word(l.Homes)<<inFlightBits | word(l.InFlight)
}

func (w word) tag() Tag      { return Tag(w >> 32) }
func (w word) homes() int    { return int(w >> inFlightBits & maxHomes) }
func (w word) inFlight() int { return int(w & maxInFlight) }
func (w word) free() bool    { return uint32(w) == 0 }

// size orders keys for eviction.
func (w word) size() int { return w.inFlight() + w.homes() }

// load returns the load of a key, which is zero if the counter belongs to another one.
func (w word) load(tag Tag) Load {
	if w.tag() != tag {
		return Load{}
	}
	return Load{w.inFlight(), w.homes()}
}

// Get returns the load of a key.
func Get(p *roost.PoolLive, k roost.KeyHash) Load {
	_, w := find(p, Tag(k))
	return w.load(Tag(k))
}

// Add counts a request of a key. It returns the counter for [Remove], and the key's load without the request.
func Add(p *roost.PoolLive, k roost.KeyHash) (*atomic.Uint64, Load) {
	for {
		counter, w := find(p, Tag(k))
		load := w.load(Tag(k))
		if load.InFlight == maxInFlight {
			return nil, load
		}
		if counter.CompareAndSwap(uint64(w), uint64(newWord(Tag(k), load)+1)) {
			return counter, load
		}
	}
}

// find returns the counter that a key has, or else the one that it should take.
func find(p *roost.PoolLive, tag Tag) (*atomic.Uint64, word) {
	counter, w := search(p.Keys[:], tag)
	if more := p.MoreKeys.Load(); more != nil && (w.tag() != tag || w.free()) {
		if other, v := search(*more, tag); v.tag() == tag && !v.free() || v.size() < w.size() {
			return other, v
		}
	}
	return counter, w
}

// setOf returns the index of the first counter that a key can take. The number of counters is a power of two.
func setOf(tag Tag, counters int) int { return int(tag) * ways & (counters - 1) }

// search returns the counter that has the tag, or else the one with the least load.
func search(counters []atomic.Uint64, tag Tag) (*atomic.Uint64, word) {
	set := (*[ways]atomic.Uint64)(counters[setOf(tag, len(counters)):])
	least := math.MaxInt // size and index in one number, since a branch on the size is often mispredicted
	var words [ways]word
	for i := range set {
		w := word(set[i].Load())
		if w.tag() == tag {
			return &set[i], w
		}
		words[i], least = w, min(least, w.size()*ways+i)
	}
	return &set[least&(ways-1)], words[least&(ways-1)]
}

// Remove ends a request that [Add] counted, unless its key was evicted since.
func Remove(counter *atomic.Uint64, k roost.KeyHash) {
	for {
		old := word(counter.Load())
		if old.tag() != Tag(k) || old.inFlight() == 0 || counter.CompareAndSwap(uint64(old), uint64(old-1)) {
			return
		}
	}
}
