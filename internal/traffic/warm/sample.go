package warm

import (
	"math/bits"

	"roost"
)

const (
	everything = 1 << 32 // as a limit for 32 bits of a hash or of a random number
	weightOne  = 1 << 10
)

// sample says which keys of a pool are followed. It never changes.
type sample struct {
	limit   uint64          // keys are in whose hash's lower half is below it. The upper half says where they are at home
	weight  uint64          // for how many each of these stands, times weightOne
	busiest []roost.KeyHash // a hash table, mostly empty, of keys that are in anyway and stand for themselves
}

func newSample(limit uint64, busiest []roost.KeyHash) *sample {
	s := &sample{limit: limit, weight: everything * weightOne / limit}
	if limit == everything || len(busiest) == 0 {
		return s
	}
	s.busiest = make([]roost.KeyHash, 4<<bits.Len(uint(len(busiest))))
	for _, key := range busiest {
		*s.find(key) = key
	}
	return s
}

// weightOf is 0 for a key that is not followed.
func (s *sample) weightOf(key roost.KeyHash) uint64 {
	switch {
	case s.busiest != nil && *s.find(key) != 0:
		return weightOne
	case uint64(uint32(key)) < s.limit:
		return s.weight
	}
	return 0
}

func (s *sample) standsFor(key roost.KeyHash) float64 { return float64(s.weightOf(key)) / weightOne }

// find returns the key's place among the busiest, which may be empty.
func (s *sample) find(key roost.KeyHash) *roost.KeyHash {
	for i := uint(key >> 32); ; i++ {
		if at := &s.busiest[i&uint(len(s.busiest)-1)]; *at == 0 || *at == key {
			return at
		}
	}
}
