package core

import (
	"math"
	"math/bits"
	"sync/atomic"
	"time"

	"roost/internal/core/keyload"
)

// Result is what became of a sampled request.
type Result uint8

const (
	Succeeded Result = iota
	Failed
	Abandoned // the client left before the response
	Pending   // the request still waits for its response
)

// Sample describes one request to a node.
type Sample struct {
	Key    keyload.Tag
	Result Result
	Took   time.Duration // until the response head, in whole milliseconds
}

// Samples passes a few of a node's requests to the control plane. A key's hash selects its slot, and
// the first request fills it until the next Take. A frequent key therefore counts no more than a rare
// one, and most requests of a busy node only read. The zero value is empty.
type Samples struct {
	filled atomic.Uint32 // a bit for each slot of ended
	ended  [16]atomic.Uint64
	// Sent holds keys that were sent to the node since the control plane last saw a good response.
	Sent [SentSlots]atomic.Uint32
}

// SentSlots is the length of Samples.Sent.
const SentSlots = 16

// NoteSent records the start of a request.
func (s *Samples) NoteSent(key keyload.Tag) {
	if slot := &s.Sent[key%SentSlots]; slot.Load() == 0 {
		slot.Store(uint32(key))
	}
}

// Add records the result of a request, if its slot is free.
func (s *Samples) Add(x Sample) {
	i := x.Key % keyload.Tag(len(s.ended))
	if s.filled.Load()&(1<<i) == 0 {
		millis := min(max(x.Took.Milliseconds(), 0), math.MaxUint32>>2)
		s.ended[i].Store(uint64(x.Key)<<32 | uint64(millis)<<2 | uint64(x.Result))
		s.filled.Or(1 << i)
	}
}

// Take yields the results, and frees their slots.
func (s *Samples) Take(yield func(Sample) bool) {
	filled := s.filled.Load()
	if filled == 0 {
		return
	}
	for rest := filled; rest != 0; rest &= rest - 1 {
		w := s.ended[bits.TrailingZeros32(rest)].Load()
		if !yield(Sample{keyload.Tag(w >> 32), Result(w & 3), time.Duration(uint32(w)>>2) * time.Millisecond}) {
			break
		}
	}
	s.filled.And(^filled)
}
