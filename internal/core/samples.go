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
	Key    keyload.Tag // 0 if the request has none
	Result Result
	Took   time.Duration // until the response head, in whole milliseconds
	Client uint8         // a hash of the client's address; only for Failed
}

// Samples passes a few of a node's requests to the control plane. A key's hash selects its slot, and
// the first request fills it until the next Take. A frequent key therefore counts no more than a rare
// one, and most requests of a busy node only read. The zero value is empty.
type Samples struct {
	filled atomic.Uint32 // a bit for each slot of ended
	ended  [slots]atomic.Uint64
	// Sent holds keys that were sent to the node since the control plane last saw a good response.
	Sent [SentSlots]atomic.Uint32
}

const slots = 16

// SentSlots is the length of Samples.Sent.
const SentSlots = 16

// NoteSent records the start of a request.
func (s *Samples) NoteSent(key keyload.Tag) {
	if slot := &s.Sent[key%SentSlots]; slot.Load() == 0 {
		slot.Store(uint32(key))
	}
}

// NoteAnswered records that a response has begun whose result is not yet known.
func (s *Samples) NoteAnswered(key keyload.Tag) {
	if slot := &s.Sent[key%SentSlots]; slot.Load() == uint32(key) {
		slot.Store(0)
	}
}

// Add records the result of a request, if its slot is free. A request without a key takes any free slot. So does
// the error of a further key, so that a few errors are all seen. That ends when half of the slots are filled,
// because errors would otherwise seem several times as common at a busy node as they are.
func (s *Samples) Add(x Sample) {
	i := uint32(x.Key) % slots
	filled := s.filled.Load()
	if filled&(1<<i) != 0 {
		if filled == 1<<slots-1 || (x.Key != 0 && (x.Result != Failed || bits.OnesCount32(filled) >= slots/2 || s.has(filled, x.Key))) {
			return
		}
		i = uint32(bits.TrailingZeros32(^filled))
	}
	detail := uint64(min(max(x.Took.Milliseconds(), 0), math.MaxUint32>>2))
	if x.Result == Failed {
		detail = min(detail, math.MaxUint32>>10)<<8 | uint64(x.Client)
	}
	s.ended[i].Store(uint64(x.Key)<<32 | detail<<2 | uint64(x.Result))
	s.filled.Or(1 << i)
}

func (s *Samples) has(filled uint32, key keyload.Tag) bool {
	for ; filled != 0; filled &= filled - 1 {
		if keyload.Tag(s.ended[bits.TrailingZeros32(filled)].Load()>>32) == key {
			return true
		}
	}
	return false
}

// Empty reports whether Take would yield nothing.
func (s *Samples) Empty() bool { return s.filled.Load() == 0 }

// Take yields the results, and frees their slots.
func (s *Samples) Take(yield func(Sample) bool) {
	filled := s.filled.Load()
	if filled == 0 {
		return
	}
	for rest := filled; rest != 0; rest &= rest - 1 {
		w := s.ended[bits.TrailingZeros32(rest)].Load()
		x := Sample{Key: keyload.Tag(w >> 32), Result: Result(w & 3)}
		detail := uint32(w) >> 2
		if x.Result == Failed {
			x.Client = uint8(detail)
			detail >>= 8
		}
		x.Took = time.Duration(detail) * time.Millisecond
		if !yield(x) {
			break
		}
	}
	s.filled.And(^filled)
}
