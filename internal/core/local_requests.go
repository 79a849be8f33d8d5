package core

import (
	"math"
	"sync/atomic"
	"time"
)

// LocalRequests counts the HTTP requests of a local service's instance until their response heads. The data
// path writes it, and package services adds instances if the figures show a queue.
type LocalRequests struct {
	pending atomic.Int64
	fastest atomic.Uint64 // microseconds, and the request's place in the lowest 16 bits; 0 if there was no response
	work    atomic.Int64  // as in RequestFigures

	shortest, longest atomic.Int64 // RequestFigures.Long
}

// longRequest is the response time from which a request may be a long poll, which costs its program nothing.
const longRequest = 2 * time.Second

// RequestFigures is a reading of LocalRequests.
type RequestFigures struct {
	Pending int           // requests without a response
	Fastest time.Duration // of the responses since the last reading; 0 if there was none
	Ahead   int           // requests that were pending when the fastest one began
	Work    time.Duration // sum of the response times since the last reading, without those of long requests
	Long    ResponseTimes // of the long requests since the last reading
}

// ResponseTimes is the range of the times of some responses. It is zero if there was none.
type ResponseTimes struct{ Shortest, Longest time.Duration }

// Add adds the responses of other to t.
func (t *ResponseTimes) Add(other ResponseTimes) {
	if t.Shortest == 0 || other.Shortest != 0 && other.Shortest < t.Shortest {
		t.Shortest = other.Shortest
	}
	t.Longest = max(t.Longest, other.Longest)
}

// Begin counts a request, and returns its place among the pending ones, from 1.
func (r *LocalRequests) Begin() (place uint16) {
	return uint16(min(max(r.pending.Add(1), 1), math.MaxUint16))
}

// End must be called once for each Begin, at the response or when the request ends without one.
func (r *LocalRequests) End() { r.pending.Add(-1) }

// NoteResponse records the time until a response. Of two concurrent calls, one may be overlooked.
func (r *LocalRequests) NoteResponse(place uint16, took time.Duration) {
	if took < longRequest {
		r.work.Add(int64(took))
	} else {
		long := ResponseTimes{time.Duration(r.shortest.Load()), time.Duration(r.longest.Load())}
		if long.Shortest == 0 || took < long.Shortest {
			r.shortest.Store(int64(took))
		}
		if took > long.Longest {
			r.longest.Store(int64(took))
		}
	}
	packed := uint64(max(took.Microseconds(), 1))<<16 | uint64(place)
	if old := r.fastest.Load(); old == 0 || packed < old {
		r.fastest.Store(packed)
	}
}

// Take returns the current figures, and begins the next reading.
func (r *LocalRequests) Take() RequestFigures {
	packed := r.fastest.Swap(0)
	return RequestFigures{
		Pending: int(r.pending.Load()),
		Fastest: time.Duration(packed>>16) * time.Microsecond,
		Ahead:   max(int(uint16(packed))-1, 0),
		Work:    time.Duration(r.work.Swap(0)),
		Long: ResponseTimes{
			Shortest: time.Duration(r.shortest.Swap(0)),
			Longest:  time.Duration(r.longest.Swap(0)),
		},
	}
}
