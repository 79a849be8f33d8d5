package outlier

import (
	"slices"
	"testing"
	"time"

	"roost/internal/core"
	"roost/internal/core/mono"
)

func (f *farm) loadOthers(inFlight int64) {
	for i := 1; i < nodes; i++ {
		f.live[i].InFlight.Store(inFlight)
	}
}

// failFirst makes node 0 fail four of five requests, while the others have some requests in flight and take a given time.
func (f *farm) failFirst(seconds float64, inFlight int64, took time.Duration) {
	f.loadOthers(inFlight)
	requests := 0
	f.run(seconds, func(node, _ int) core.Sample {
		if node != 0 {
			return core.Sample{Took: took}
		}
		if requests++; requests%5 == 0 {
			return core.Sample{Took: quick}
		}
		return core.Sample{Result: core.Failed}
	})
}

func TestNoNodeRestsWhileTheOthersCannotKeepUp(t *testing.T) {
	for name, c := range map[string]struct {
		before, inFlight, queued int64
		took                     time.Duration
		crowded                  bool
	}{
		"busy":                     {0, 4, 0, quick * 3 / 2, false},
		"slow without a queue":     {0, 1, 0, 3 * quick, false},
		"queues at the nodes":      {0, 2, 0, 3 * quick, true},
		"a short queue here":       {0, 2, 6, quick, false},
		"a long queue here":        {0, 2, 7, quick, true},
		"slow with the usual load": {2, 4, 0, 3 * quick, false},
		"slow with a backlog":      {1, 4, 0, 3 * quick, true},
	} {
		f := newFarm(1, 200)
		f.loadOthers(c.before)
		f.run(20, healthy)
		f.failFirst(2, c.before, quick)
		f.Queued = c.queued
		f.failFirst(2, c.inFlight, c.took)
		n := f.nodes[0]
		rests, needed, mayEject := n.Share() == 0, f.Needs(n, f.now), f.MayEject(n, f.now)
		if rests == c.crowded || needed != c.crowded || mayEject == c.crowded {
			t.Errorf("%s: the node rests: %t, Needs() = %t, MayEject() = %t; want crowded: %t", name, rests, needed, mayEject, c.crowded)
		}
	}
}

func TestOneSlowNodeOfTwoDoesNotCrowdThePool(t *testing.T) {
	slow, idle := new(Node), new(Node)
	slow.inFlight = 20
	c := crowding{steps: usualLoadSteps}
	if c.update([]*Node{slow, idle}, mean{sum: 30, count: 10}, mean{sum: 20, count: 2}, 0); c.crowded {
		t.Error("the pool is crowded although one of two nodes is idle")
	}
}

func TestCrowdedPoolOnlyTriesANodeThatFailsEverything(t *testing.T) {
	for queued, want := range map[int64][]int{0: {1, 2, 3, 5, 8, 12, 18, 27, 41}, 1: nil} {
		const began = mono.Time(time.Hour)
		p, n := &Pool{Queued: queued, crowding: crowding{crowded: true}}, new(Node)
		for errors := 0; errors < 12; errors++ {
			if !p.Needs(n, began) {
				t.Fatalf("Needs() = false after %d errors in a row, want true", errors)
			}
			p.observe(n, core.Sample{Result: core.Failed}, began)
		}
		var tries []int
		for second := range 60 {
			if now := began.Add(time.Duration(second) * time.Second); p.Needs(n, now) {
				tries = append(tries, second)
				p.observe(n, core.Sample{Result: core.Failed}, now)
			}
		}
		if !slices.Equal(tries, want) {
			t.Errorf("with %d queued, the node is tried in the seconds %v, want %v", queued, tries, want)
		}
		end := began.Add(time.Minute)
		if p.observe(n, core.Sample{Took: quick}, end); !p.Needs(n, end) {
			t.Errorf("with %d queued, Needs() = false after a good response, want true", queued)
		}
	}
}

func TestInterruptedRestDoesNotDoubleTheNext(t *testing.T) {
	f := newFarm(1, 200)
	f.run(20, healthy)
	for range 5 {
		f.failFirst(2, 4, 3*quick)
		f.failFirst(2, 0, quick)
	}
	resting := f.nodes[0].Share()
	if f.run(rest.Seconds(), healthy); resting != 0 || f.nodes[0].Share() == 0 {
		t.Errorf("share = %d at the end of the fault and %d after %v, want 0 and then more", resting, f.nodes[0].Share(), rest)
	}
}
