package main

import "testing"

func TestAddedLatencyComparesWithinEachRound(t *testing.T) {
	r := Result{Direct: []Sample{{P50: 10}, {P50: 100}, {P50: 20}}}
	row := Row{Rounds: []Sample{{P50: 60}, {P50: 130}, {P50: 25}}}
	if got := r.addedLatency(row, P50); got != 30 {
		t.Errorf("added latency = %v, want 30, the median of 50, 30 and 5", got)
	}
}
