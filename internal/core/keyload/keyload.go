// Package keyload measures the load of each key of a pool. The data path counts requests in flight
// in [Counters]. The control loop samples the counts with a [Meter], and writes back how many homes
// each key needs for its recent load.
//
// The counters form a four-way set-associative cache. A key takes one of the four counters that its
// hash selects and marks it with a tag, so that keys are not counted together. If all four are
// taken, the key with the least load is evicted. An evicted key starts again from zero, so a count
// can be too low.
//
// Get, Add and Remove are lock-free and do not allocate. A key whose requests never overlap has
// zero load between requests, regardless of other keys, unless one of them has the same tag.
package keyload

import (
	"math"
	"sync/atomic"
)

// ways is the number of counters available to a key in each array.
const ways = 4

// Counters holds the loads of one pool's keys. The zero value is ready to use. The fixed counters
// are small enough to share the cache line that each request writes anyway, and a [Meter] adds more
// while several keys are active.
type Counters struct {
	fixed [ways]Counter
	more  atomic.Pointer[[]Counter]
}

// Counter holds the load of one key.
type Counter struct{ bits atomic.Uint64 }

func (c *Counter) load() word { return word(c.bits.Load()) }

func (c *Counter) replace(old, next word) bool {
	return c.bits.CompareAndSwap(uint64(old), uint64(next))
}

// Load is the load of one key at this balancer.
type Load struct {
	InFlight int
	Homes    int // homes needed for the recent load; 0 if no requests overlapped recently
	Standing Standing
}

// Concurrent reports whether the key has a request in flight, or its requests overlapped recently.
func (l Load) Concurrent() bool { return l.InFlight > 0 || l.Homes > 0 }

// Tag identifies a key. It is the lower half of the hash; the upper half selects the key's slot.
type Tag uint32

// word is the value of a counter: the Tag in the upper 32 bits, then 3 bits of Standing, 12 bits of
// Homes and 17 bits of InFlight.
type word uint64

const (
	inFlightBits  = 17
	standingShift = 29
	standingMask  = 7
	maxInFlight   = 1<<inFlightBits - 1
	maxHomes      = 1<<(standingShift-inFlightBits) - 1
)

func newWord(tag Tag, l Load) word {
	return word(tag)<<32 | word(l.Standing)<<standingShift | word(l.Homes)<<inFlightBits | word(l.InFlight)
}

func (w word) tag() Tag      { return Tag(w >> 32) }
func (w word) homes() int    { return int(w >> inFlightBits & maxHomes) }
func (w word) inFlight() int { return int(w & maxInFlight) }
func (w word) free() bool    { return w&(1<<standingShift-1) == 0 }

func (w word) standing() Standing   { return Standing(uint32(w) >> standingShift) }
func (w word) with(s Standing) word { return w&^(standingMask<<standingShift) | word(s)<<standingShift }

// size returns the weight used for eviction; the smallest is evicted first.
func (w word) size() int { return w.inFlight() + w.homes() }

// load returns the load of the key with the given tag, or zero if the counter belongs to another
// key.
func (w word) load(tag Tag) Load {
	if w.tag() != tag || w.free() {
		return Load{}
	}
	return Load{w.inFlight(), w.homes(), w.standing()}
}

// Get returns the load of a key.
func (c *Counters) Get(tag Tag) Load {
	_, w := c.find(tag)
	return w.load(tag)
}

// Add counts a request for a key. It returns the counter on which to call [Counter.Remove], or nil,
// and the key's load before this request.
func (c *Counters) Add(tag Tag) (*Counter, Load) {
	for {
		counter, w := c.find(tag)
		load := w.load(tag)
		if load.InFlight == maxInFlight {
			return nil, load
		}
		if counter.replace(w, newWord(tag, load)+1) {
			return counter, load
		}
	}
}

// CopyKey gives the unused c the current load of one key in from.
func (c *Counters) CopyKey(from *Counters, tag Tag) {
	c.fixed[0].bits.Store(uint64(newWord(tag, from.Get(tag))))
}

// find returns the key's counter, or else the counter that it should take over.
func (c *Counters) find(tag Tag) (*Counter, word) {
	counter, w := search(c.fixed[:], tag)
	if more := c.more.Load(); more != nil && (w.tag() != tag || w.free()) {
		if other, v := search(*more, tag); (v.tag() == tag && !v.free()) || v.size() < w.size() {
			return other, v
		}
	}
	return counter, w
}

// setOf returns the index of the first counter in a key's set. counters must be a power of two.
func setOf(tag Tag, counters int) int { return int(tag) * ways & (counters - 1) }

// search returns the counter that has the tag, or else the one with the least load.
func search(counters []Counter, tag Tag) (*Counter, word) {
	set := (*[ways]Counter)(counters[setOf(tag, len(counters)):])
	// least packs size and index into one number, because a branch on the size would often be
	// mispredicted.
	least := math.MaxInt
	var words [ways]word
	for i := range set {
		w := set[i].load()
		if w.tag() == tag {
			return &set[i], w
		}
		words[i] = w
		least = min(least, w.size()*ways+i)
	}
	return &set[least&(ways-1)], words[least&(ways-1)]
}

// Remove undoes a [Counters.Add] when the request ends, unless the key has been evicted since.
func (c *Counter) Remove(tag Tag) {
	for {
		old := c.load()
		if old.tag() != tag || old.inFlight() == 0 || c.replace(old, old-1) {
			return
		}
	}
}
