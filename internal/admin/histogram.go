package admin

import (
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
)

// bounds holds the upper bounds of the buckets and is read-only. They range from a warm response of
// a nearby node to the usual maximum timeout, with finer steps around a cold start (a few hundred
// milliseconds to a few seconds).
var bounds = [...]time.Duration{
	500 * time.Microsecond, time.Millisecond, 2500 * time.Microsecond, 5 * time.Millisecond, 10 * time.Millisecond,
	25 * time.Millisecond, 50 * time.Millisecond, 100 * time.Millisecond, 250 * time.Millisecond, 500 * time.Millisecond,
	time.Second, 2500 * time.Millisecond, 5 * time.Second, 10 * time.Second, 30 * time.Second, time.Minute,
}

// histogram counts durations. The zero value is empty, and add is safe for concurrent use.
type histogram struct {
	buckets [len(bounds) + 1]atomic.Uint64 // not cumulative; the last bucket is unbounded
	nanos   atomic.Uint64                  // sum; overflows after 584 years
}

func (h *histogram) add(nanos int64) {
	nanos = max(nanos, 0)
	i := 0
	for i < len(bounds) && nanos > int64(bounds[i]) {
		i++
	}
	h.buckets[i].Add(1)
	h.nanos.Add(uint64(nanos))
}

// collect sends the histogram. It derives the count from the buckets it read, so that the two agree
// despite concurrent adds.
func (h *histogram) collect(ch chan<- prometheus.Metric, d *prometheus.Desc, label string) {
	var n uint64
	cumulative := make(map[float64]uint64, len(bounds))
	for i := range h.buckets {
		n += h.buckets[i].Load()
		if i < len(bounds) {
			cumulative[bounds[i].Seconds()] = n
		}
	}
	if n > 0 {
		ch <- prometheus.MustNewConstHistogram(d, n, time.Duration(h.nanos.Load()).Seconds(), cumulative, validUTF8(label)...)
	}
}
