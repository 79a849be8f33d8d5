package roost

import (
	"math"
	"testing"
)

func TestEachDurationHasOneBucket(t *testing.T) {
	var l Latencies
	for i := range LatencyBuckets {
		l.Add(int64(LatencyFloor(i)))
		l.Add(int64(LatencyFloor(i+1)) - 1)
		if n := l[i].Swap(0); n != 2 {
			t.Errorf("bucket %d, from %v, has %d of its two ends", i, LatencyFloor(i), n)
		}
	}
	l.Add(-1)
	l.Add(math.MaxInt64)
	if l[0].Load() != 1 || l[LatencyBuckets-1].Load() != 1 {
		t.Error("durations beyond the ends are not counted there")
	}
}
