package main

import "math/bits"

// Hist counts durations in buckets whose width is at most 1/128 of their value, as HdrHistogram
// does. The zero value is empty.
type Hist struct {
	counts [(64 - histBits + 1) << histBits]uint32
	n      int64
	max    int64
}

// histBits gives 2^7 buckets per power of two, for an error below 1 %.
const histBits = 7

// Add counts one duration in nanoseconds; a negative one counts as zero.
func (h *Hist) Add(ns int64) {
	ns = max(ns, 0)
	h.counts[bucket(uint64(ns))]++
	h.n++
	h.max = max(h.max, ns)
}

// Merge adds the counts of o to h.
func (h *Hist) Merge(o *Hist) {
	for i, c := range o.counts {
		h.counts[i] += c
	}
	h.n += o.n
	h.max = max(h.max, o.max)
}

// Quantile returns the q-quantile in nanoseconds, or 0 if h is empty. The result is the upper end
// of a bucket, so it is never too low, and it is capped at the largest value seen.
func (h *Hist) Quantile(q float64) int64 {
	want := int64(q * float64(h.n))
	if float64(want) < q*float64(h.n) || want == 0 {
		want++
	}
	var seen int64
	for i, c := range h.counts {
		if seen += int64(c); c > 0 && seen >= want {
			return min(upper(i), h.max)
		}
	}
	return h.max
}

// bucket returns the bucket of v. Each value below 2^(histBits+1) has its own bucket.
func bucket(v uint64) int {
	shift := max(bits.Len64(v)-histBits-1, 0)
	return shift<<histBits + int(v>>shift)
}

// upper returns the largest value of a bucket.
func upper(i int) int64 {
	shift := max(i>>histBits-1, 0)
	return int64(i-shift<<histBits+1)<<shift - 1
}
