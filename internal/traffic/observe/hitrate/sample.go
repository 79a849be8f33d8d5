package hitrate

import (
	"math/bits"

	"roost/internal/core"
)

const (
	everything = 1 << 32 // a limit that admits all 32-bit hashes or random numbers
	weightOne  = 1 << 10
)

// sample selects the keys of a pool that are tracked. It is immutable.
type sample struct {
	// A key is in the sample if the lower half of its hash is below limit. The upper half is not
	// used, because it selects the key's home.
	limit   uint64
	weight  uint64         // number of keys that each sampled key represents, scaled by weightOne
	busiest []core.KeyHash // sparse hash table of keys that are always tracked and represent only themselves
}

func newSample(limit uint64, busiest []core.KeyHash) *sample {
	s := &sample{limit: limit, weight: everything * weightOne / limit}
	if limit == everything || len(busiest) == 0 {
		return s
	}
	s.busiest = make([]core.KeyHash, 4<<bits.Len(uint(len(busiest))))
	for _, key := range busiest {
		*s.find(key) = key
	}
	return s
}

// weightOf returns the number of keys that key represents, scaled by weightOne, or 0 if the key is
// not tracked.
func (s *sample) weightOf(key core.KeyHash) uint64 {
	switch {
	case s.busiest != nil && *s.find(key) != 0:
		return weightOne
	case uint64(uint32(key)) < s.limit:
		return s.weight
	}
	return 0
}

func (s *sample) keysRepresented(key core.KeyHash) float64 {
	return float64(s.weightOf(key)) / weightOne
}

// find returns the key's slot in s.busiest, which is empty if the key is absent.
func (s *sample) find(key core.KeyHash) *core.KeyHash {
	for i := uint(key >> 32); ; i++ {
		if at := &s.busiest[i&uint(len(s.busiest)-1)]; *at == 0 || *at == key {
			return at
		}
	}
}
