package hitrate

import (
	"sync/atomic"

	"roost/internal/core"
	"roost/internal/core/mono"
)

// Each pair of key and node is queued once per period of 8.6 s.
const (
	periodShift = 33
	periodMask  = 1<<12 - 1 // period numbers wrap around after ten hours
)

// recent caches the pairs that were already queued in their current period. Each word holds 20 bits
// of the pair's hash and the period number. An evicted pair is queued again, which is harmless.
type recent [1 << 14][4]atomic.Uint32

// find returns nil if the pair is in the cache. Otherwise it returns a location and the word to
// store there once the pair has been queued.
func (r *recent) find(pool core.PoolRef, key core.KeyHash, node core.NodeRef, now mono.Time) (*atomic.Uint32, uint32) {
	h := uint64(key) ^ (uint64(pool)<<16|uint64(node))*0x9e3779b97f4a7c15
	h = (h ^ h>>32) * 0xbf58476d1ce4e5b9
	period := uint32((uint64(now) + h&(1<<periodShift-1)) >> periodShift) // periods are staggered by pair
	set := &r[h>>50]
	word := uint32(h>>18)&^periodMask | period&periodMask
	for i := range set {
		if set[i].Load() == word {
			return nil, 0
		}
	}
	oldest := 0
	oldestAge := uint32(0)
	for i := range set {
		have := set[i].Load()
		if have == 0 || have^word <= periodMask {
			return &set[i], word
		}
		if age := (word + 1 - have) & periodMask; age > oldestAge { // other pairs may be one period ahead
			oldest, oldestAge = i, age
		}
	}
	return &set[oldest], word
}
