package warm

import (
	"sync/atomic"

	"roost"
)

// A pair of key and node is queued once in a period of 8.6 s.
const (
	periodShift = 33
	periodMask  = 1<<12 - 1 // periods repeat after ten hours
)

// recent is a cache of the pairs that were queued in their present period. A word has 20 bits of the pair's hash, and the period. What it
// forgets is queued once more, which does no harm.
type recent [1 << 14][4]atomic.Uint32

// find returns nil if the pair is there. Else it says which word to store where, once the pair is queued.
func (r *recent) find(pool roost.PoolRef, key roost.KeyHash, node roost.NodeRef, now int64) (*atomic.Uint32, uint32) {
	h := uint64(key) ^ (uint64(pool)<<16|uint64(node))*0x9e3779b97f4a7c15
	h = (h ^ h>>32) * 0xbf58476d1ce4e5b9
	period := uint32((uint64(now) + h&(1<<periodShift-1)) >> periodShift) // each pair's begins at another time
	set, word := &r[h>>50], uint32(h>>18)&^periodMask|period&periodMask
	for i := range set {
		if set[i].Load() == word {
			return nil, 0
		}
	}
	oldest, oldestAge := 0, uint32(0)
	for i := range set {
		have := set[i].Load()
		if have == 0 || have^word <= periodMask {
			return &set[i], word
		}
		if age := (word + 1 - have) & periodMask; age > oldestAge { // others may be one period ahead
			oldest, oldestAge = i, age
		}
	}
	return &set[oldest], word
}
