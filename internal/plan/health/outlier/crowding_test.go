package outlier

import (
	"slices"
	"testing"
	"time"

	"roost/internal/core"
	"roost/internal/core/keyload"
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
		before, inFlight int64
		took             time.Duration
		limited, crowded bool
	}{
		"busy":                     {inFlight: 4, took: quick * 3 / 2},
		"slow without a queue":     {inFlight: 1, took: 3 * quick},
		"queues at the nodes":      {inFlight: 2, took: 3 * quick, crowded: true},
		"the same, with a limit":   {inFlight: 2, limited: true, took: 3 * quick},
		"slow with the usual load": {before: 2, inFlight: 4, took: 3 * quick},
		"slow with a backlog":      {before: 1, inFlight: 4, took: 3 * quick, crowded: true},
	} {
		f := newFarm(1, 200)
		f.loadOthers(c.before)
		f.run(20, healthy)
		f.failFirst(2, c.before, quick)
		f.Limited = c.limited
		f.failFirst(2, c.inFlight, c.took)
		n := f.nodes[0]
		rests := n.Share() == 0
		needed := f.Needs(n, f.now)
		mayEject := f.MayEject(n, f.now)
		if rests == c.crowded || needed != c.crowded || mayEject == c.crowded {
			t.Errorf("%s: the node rests: %t, Needs() = %t, MayEject() = %t; want crowded: %t", name, rests, needed, mayEject, c.crowded)
		}
	}
}

func TestSlowResponsesWithoutQueuesDoNotCrowdThePool(t *testing.T) {
	for name, c := range map[string]struct {
		slowNodes, slowInRow int
		wasCrowded           bool
		crowded              bool
	}{
		"queues":                   {slowNodes: 2, slowInRow: 8, crowded: true},
		"one slow node of two":     {slowNodes: 1, slowInRow: 8},
		"some quick responses":     {slowNodes: 2, slowInRow: 7},
		"a node has just returned": {slowNodes: 1, slowInRow: 8, wasCrowded: true, crowded: true},
	} {
		p := &Pool{crowding: crowding{steps: usualSteps, crowded: c.wasCrowded}}
		both := []*Node{{}, {}}
		for _, n := range both[:c.slowNodes] {
			n.inFlight = 10
			for _, lag := range append([]float32{3, delayedLag}, slices.Repeat([]float32{3}, c.slowInRow)...) {
				n.noteDelay(lag)
			}
		}
		if p.updateCrowding(both, mean{sum: 30, count: 10}, mean{sum: 20, count: 2}); p.crowding.crowded != c.crowded {
			t.Errorf("%s: crowded = %t, want %t", name, p.crowding.crowded, c.crowded)
		}
	}
}

func TestCrowdedPoolDoesNotTryANodeThatTimesOut(t *testing.T) {
	const now = mono.Time(time.Hour)
	p := &Pool{crowding: crowding{crowded: true}}
	n := new(Node)
	for errors := range 20 {
		if got, want := p.Needs(n, now.Add(time.Minute)), errors < 5; got != want {
			t.Errorf("Needs() = %t after %d timeouts in a row, want %t", got, errors, want)
		}
		p.observe(n, core.Sample{Result: core.Failed, Took: 15 * time.Second}, now)
	}
}

func TestCrowdedPoolOnlyTriesANodeThatFailsEverything(t *testing.T) {
	const began = mono.Time(time.Hour)
	p := &Pool{crowding: crowding{crowded: true}}
	n := new(Node)
	for errors := range 12 {
		if !p.Needs(n, began) {
			t.Fatalf("Needs() = false after %d errors in a row, want true", errors)
		}
		p.observe(n, core.Sample{Result: core.Failed, Took: time.Second}, began)
	}
	var tries []int
	for second := range 60 {
		if now := began.Add(time.Duration(second) * time.Second); p.Needs(n, now) {
			tries = append(tries, second)
			p.observe(n, core.Sample{Result: core.Failed}, now)
		}
	}
	if want := []int{1, 2, 3, 5, 8, 12, 18, 27, 41}; !slices.Equal(tries, want) {
		t.Errorf("the node is tried in the seconds %v, want %v", tries, want)
	}
	end := began.Add(time.Minute)
	if p.observe(n, core.Sample{Took: quick}, end); !p.Needs(n, end) {
		t.Error("Needs() = false after a good response, want true")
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

func TestNodeIsPacedOnlyWhileItSeemsBrokenInACrowdedPool(t *testing.T) {
	for name, c := range map[string]struct {
		failedKeys              []keyload.Tag
		ejected, crowded, paced bool
	}{
		"errors in a row":       {failedKeys: []keyload.Tag{1, 2, 3, 4, 5}, crowded: true, paced: true},
		"no overload":           {failedKeys: []keyload.Tag{1, 2, 3, 4, 5}},
		"too few errors":        {failedKeys: []keyload.Tag{1, 2, 3, 4}, crowded: true},
		"one broken key":        {failedKeys: []keyload.Tag{1, 1, 1, 1, 1}, crowded: true},
		"ejected":               {failedKeys: []keyload.Tag{1}, ejected: true, crowded: true, paced: true},
		"ejected, but it works": {ejected: true, crowded: true},
	} {
		f := newFarm(1, 0)
		f.respond(0, core.Succeeded, 1, 1, 2, 3, 4, 5)
		f.respond(0, core.Failed, 1, c.failedKeys...)
		n := f.nodes[0]
		n.Ejected = c.ejected
		f.crowding.crowded = c.crowded
		if f.decide(n, true, f.now); n.Paced() != c.paced {
			t.Errorf("%s: Paced() = %t, want %t", name, n.Paced(), c.paced)
		}
		f.crowding.crowded = false
		if f.decide(n, true, f.now); n.Paced() {
			t.Errorf("%s: the node is still paced after the overload", name)
		}
	}
}
