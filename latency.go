package roost

import (
	"math/bits"
	"sync/atomic"
	"time"
)

// LatencyBuckets reach from 33 µs to over a minute, two for each doubling.
const LatencyBuckets = 44

const latencyShift = 15

// Latencies counts durations. The counts wrap around, so only their differences say something.
type Latencies [LatencyBuckets]atomic.Uint32

// Add counts one duration.
func (l *Latencies) Add(nanos int64) {
	units := uint64(max(nanos, 0)) >> latencyShift
	dropped := max(bits.Len64(units)-2, 0) // all but the two highest bits
	l[min(2*dropped+int(units>>dropped), LatencyBuckets-1)].Add(1)
}

// LatencyFloor is the shortest duration in a bucket, and the end of the bucket before.
func LatencyFloor(bucket int) time.Duration {
	dropped := max(bucket/2-1, 0)
	return time.Duration(bucket-2*dropped) << dropped << latencyShift
}
