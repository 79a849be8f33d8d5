package main

import (
	"fmt"

	"roost/internal/format/human"
)

// ordinaryRates returns the cases in which most requests arrive alone, with and without io_uring.
func ordinaryRates() (all []Case) {
	for _, r := range []struct {
		name         string
		rate, longer int
	}{{"46", 46, 4}, {"200", 200, 2}, {"500", 500, 2}, {"2k", 2000, 1}, {"10k", 10_000, 1}} {
		c := Case{Name: "open-" + r.name, About: fmt.Sprintf("100 B GET at %s req/s, two cores shared by all", human.Thousands(r.rate)),
			Threads: 2, Conns: 64, Rate: float64(r.rate), Path: pathSmall, Longer: r.longer,
			Goal: Goal{CPU, 0.90, 0.75}, MoreGoals: []Goal{{P50, 1, 1}}, AddedLatency: r.rate >= 2000}
		all = append(all, c)

		c.Name = "no-uring-" + r.name
		c.About += ", with io_uring refused"
		c.NoRing = true
		all = append(all, c)
	}
	return all
}

// addedLatency returns the median over the rounds of a contestant's latency, less that without a proxy in the same round.
func (r *Result) addedLatency(row Row, f Figure) float64 {
	var added []float64
	for i, s := range row.Rounds {
		added = append(added, f.of(s)-f.of(r.Direct[i]))
	}
	return median(added)
}
