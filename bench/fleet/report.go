package main

import (
	"errors"
	"fmt"
	"io"
	"text/tabwriter"
	"time"
)

// result holds the measurements of one fleet size. Memory is in bytes above the idle baseline,
// summed over all balancers. Gossip is the average number of bytes per second that a balancer
// sends.
type result struct {
	Devices, Groups   int
	RSS, FinalRSS     int64
	Slab              int64 // growth of the whole machine's kernel slab memory
	RestGossip        float64
	Join, Drain, Kill stepResult
}

// stepResult holds the measurements of one change to the brokers.
type stepResult struct {
	Whole            time.Duration // until every device was connected and every group on one broker
	Settled          time.Duration // until all balancers also reported no rebalance and no pending move
	Moved            int           // device groups that moved
	ExtraDisconnects int           // beyond one for each device of a moved group
	Gossip           float64
}

// growth is the rule for comparing a figure between fleet sizes.
type growth int

const (
	unchecked growth = iota
	perDevice        // already divided by the fleet size, so it must not grow
	total            // may grow by the same factor as the fleet
)

type figure struct {
	name     string
	value    float64
	decimals int
	growth   growth
}

func (r result) figures() []figure {
	kibEach := func(bytes int64) float64 { return float64(bytes) / 1024 / float64(r.Devices) }
	figures := []figure{
		{"devices", float64(r.Devices), 0, unchecked},
		{"groups", float64(r.Groups), 0, unchecked},
		{"anonymous balancer RSS per device at rest, KiB", kibEach(r.RSS), 2, perDevice},
		{"anonymous balancer RSS per device after the moves, KiB", kibEach(r.FinalRSS), 2, perDevice},
		{"kernel slab per device (4 sockets, whole machine), KiB", kibEach(r.Slab), 1, unchecked},
		{"gossip per balancer at rest, KB/s", r.RestGossip / 1000, 2, total},
	}
	add := func(name string, s stepResult) {
		figures = append(figures,
			figure{name + ": all groups whole, s", s.Whole.Seconds(), 1, total},
			figure{name + ": balancers report no more moves, s", s.Settled.Seconds(), 1, total},
			figure{name + ": gossip per balancer, KB/s", s.Gossip / 1000, 2, total},
			figure{name + ": groups moved", float64(s.Moved), 0, unchecked},
			figure{name + ": extra disconnects", float64(s.ExtraDisconnects), 0, unchecked})
	}
	add("join", r.Join)
	add("drain", r.Drain)
	add("kill", r.Kill)
	return figures
}

// report prints one column for each result, in ascending order of size. It compares the last with
// the first, and returns an error that names each figure that grew faster than the fleet.
func report(out io.Writer, results []result) error {
	first, last := results[0], results[len(results)-1]
	limits := map[growth]float64{perDevice: 1, total: float64(last.Devices) / float64(first.Devices)}
	table := tabwriter.NewWriter(out, 0, 0, 2, ' ', 0)
	var failures []error
	for i, small := range first.figures() {
		fmt.Fprint(table, small.name)
		for _, r := range results {
			fmt.Fprintf(table, "\t%9.*f", small.decimals, r.figures()[i].value)
		}
		if len(results) > 1 && small.growth != unchecked {
			large := last.figures()[i]
			limit := limits[small.growth]
			ratio := large.value / small.value
			fmt.Fprintf(table, "\tratio %.2f, limit %.3g", ratio, limit)
			if small.value <= 0 {
				failures = append(failures, fmt.Errorf("%s: too small to compare at %d devices", small.name, first.Devices))
			} else if ratio > limit {
				failures = append(failures, fmt.Errorf("%s: grew faster than the fleet (ratio %.2f, limit %.3g)", small.name, ratio, limit))
			}
		}
		fmt.Fprintln(table)
	}
	return errors.Join(table.Flush(), errors.Join(failures...))
}
