package outlier

import (
	"testing"
	"time"

	"roost/internal/core"
)

func TestEjectionsAndSuspicionsShareOneBudget(t *testing.T) {
	f := newFarm(1, 0)
	f.run(5, healthy)
	f.run(3, when(func(node, _ int) bool { return node < 2 }, core.Failed, 0))
	if got := f.suspects(); got != 2 || !f.MayEject() {
		t.Fatalf("%d of 4 nodes are suspect, and MayEject() = %t; want 2 and true", got, f.MayEject())
	}
	if f.NoteEjection(); f.MayEject() {
		t.Error("MayEject() = true after one of 4 nodes was ejected, want false")
	}
	f.nodes[2].Out, f.nodes[2].Ejected = true, true
	if f.tick(); f.suspects() != 1 || f.MayEject() {
		t.Errorf("beside an ejected node, %d are suspect, and MayEject() = %t; want 1 and false", f.suspects(), f.MayEject())
	}
}

// failFirst makes node 0 fail, while the others have some requests in flight and take a given time.
func (f *farm) failFirst(seconds float64, inFlight int64, took time.Duration) {
	for i := 1; i < nodes; i++ {
		f.live[i].InFlight.Store(inFlight)
	}
	f.run(seconds, func(node, _ int) core.Sample {
		if node == 0 {
			return core.Sample{Result: core.Failed}
		}
		return core.Sample{Took: took}
	})
}

func TestNoNodeRestsWhileTheOthersCannotKeepUp(t *testing.T) {
	for name, c := range map[string]struct {
		inFlight, queued int64
		took             time.Duration
		crowded          bool
	}{
		"busy":                 {4, 0, quick * 3 / 2, false},
		"slow without a queue": {1, 0, 3 * quick, false},
		"queues at the nodes":  {2, 0, 3 * quick, true},
		"a short queue here":   {2, 6, quick, false},
		"a long queue here":    {2, 7, quick, true},
	} {
		f := newFarm(1, 200)
		f.run(20, healthy)
		f.failFirst(2, 0, quick)
		f.Queued = c.queued
		f.failFirst(2, c.inFlight, c.took)
		if rests := f.nodes[0].Share() == 0; rests == c.crowded || f.Crowded() != c.crowded || f.MayEject() == c.crowded {
			t.Errorf("%s: the node rests: %t, Crowded() = %t, MayEject() = %t; want crowded: %t", name, rests, f.Crowded(), f.MayEject(), c.crowded)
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
