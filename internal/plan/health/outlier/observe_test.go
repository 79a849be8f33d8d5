package outlier

import (
	"math"
	"testing"
	"time"

	"roost/internal/core"
	"roost/internal/core/keyload"
	"roost/internal/core/mono"
)

func TestUsualLevelOfAKey(t *testing.T) {
	type response struct {
		node   int // the third is suspect
		level  float32
		second int64
	}
	for name, c := range map[string]struct {
		responses   []response
		usual       float32
		quick, slow int // keys in the slowTrial of the first node
	}{
		"a cold start":                  {[]response{{0, 10, 0}, {0, 6, 0}}, 6, 0, 0},
		"one quick response":            {[]response{{0, 8, 0}, {0, 8, 0}, {0, 4, 0}}, 8, 0, 0},
		"it falls by half the change":   {[]response{{0, 8, 0}, {0, 8, 0}, {0, 4, 5}, {0, 4, 9}}, 6, 0, 0},
		"it rises slowly":               {[]response{{0, 6, 0}, {0, 6, 0}, {0, 10, 5}, {0, 10, 10}}, 6.5, 0, 0},
		"it does not rise at a suspect": {[]response{{2, 6, 0}, {2, 6, 0}, {2, 10, 5}}, 6, 0, 0},
		"it falls at a suspect":         {[]response{{2, 6, 0}, {2, 6, 0}, {2, 4, 5}}, 5, 0, 0},
		"quick elsewhere":               {[]response{{0, 10, 0}, {0, 10, 0}, {1, 6, 0}}, 6, 1, 0},
		"cold at both, quick elsewhere": {[]response{{0, 10, 0}, {1, 6, 0}}, 6, 1, 0},
		"a cold start elsewhere":        {[]response{{0, 10, 0}, {0, 10, 0}, {1, 10, 0}}, 10, 0, 0},
		"quick after that":              {[]response{{0, 10, 0}, {0, 10, 0}, {1, 10, 0}, {1, 6, 0}}, 6, 1, 0},
		"slow after that":               {[]response{{0, 10, 0}, {0, 10, 0}, {1, 10, 0}, {1, 10, 0}}, 10, 0, 1},
		"cold here and warm elsewhere":  {[]response{{0, 10, 0}, {1, 10, 0}, {1, 6, 0}}, 6, 0, 0},
	} {
		all := []Node{{}, {}, {state: reduced}}
		var key keyFacts
		for _, r := range c.responses {
			all[r.node].bit = 1 << r.node
			key.learn(&all[r.node], r.level, mono.Time(time.Duration(r.second)*time.Second))
		}
		if trial := all[0].slowTrial; key.usual != c.usual || trial.quick != c.quick || trial.slow != c.slow {
			t.Errorf("%s: usual level %g, %d quick and %d slow keys; want %g, %d and %d", name, key.usual, trial.quick, trial.slow, c.usual, c.quick, c.slow)
		}
	}
}

func TestWhichResponsesCountAsSlow(t *testing.T) {
	const long = 20 * quick
	type sample struct {
		node   int
		result core.Result
		took   time.Duration
	}
	good := sample{took: quick}
	late := sample{took: long}
	pending := sample{result: core.Pending, took: long}
	for name, c := range map[string]struct {
		key         keyload.Tag
		samples     []sample
		ignoreSlow  bool
		want        tally // of the first node
		unexplained bool
	}{
		"a key counts once":             {key: 7, samples: []sample{good, late, late}, want: tally{1, 1}},
		"and again after a quick reply": {key: 7, samples: []sample{good, late, good, late}, want: tally{2, 2}},
		"requests without a key":        {samples: []sample{good, late, late}, want: tally{2, 1}},
		"a new key that waits":          {key: 7, samples: []sample{pending}},
		"a known key that waits":        {key: 7, samples: []sample{{1, core.Succeeded, quick}, pending}, want: tally{bad: 1}},
		"a key that was always slow":    {key: 7, samples: []sample{late, late}, unexplained: true},
		"a key that is slow everywhere": {key: 7, samples: []sample{{1, core.Succeeded, long}, late, late, late}, want: tally{good: 1}, unexplained: true},
		"always slow, without a key":    {samples: []sample{late, late}, want: tally{good: 1}},
		"a slow conversation":           {key: 7, samples: []sample{late, late}, ignoreSlow: true, want: tally{good: 2}},
	} {
		f := newFarm(1, 0)
		f.respond(2, core.Succeeded, 0, 1)
		f.IgnoreSlow = c.ignoreSlow
		for _, s := range c.samples {
			f.observe(f.nodes[s.node], core.Sample{Key: c.key, Result: s.result, Took: s.took}, f.now)
		}
		n := f.nodes[0]
		if n.taken[slow] != c.want || (n.slowTrial.unexplained != 0) != c.unexplained || (n.slowTrial.quickKeys != 0) != (c.want.good > 0) {
			t.Errorf("%s: counted %+v, with the trial %+v; want %+v and unexplained = %t", name, n.taken[slow], n.slowTrial, c.want, c.unexplained)
		}
	}
}

func TestPendingKeysAreObservedOnceASecond(t *testing.T) {
	for name, c := range map[string]struct {
		meanwhile func(*farm)
		want      uint8
	}{
		"no response":            {func(*farm) {}, 3},
		"another key's response": {func(f *farm) { f.live[0].Samples.Add(core.Sample{Key: 8, Took: quick}) }, 0},
		"the clients leave":      {func(f *farm) { f.live[0].InFlight.Store(0) }, 0},
		"a response, and the key again": {func(f *farm) {
			f.respond(0, core.Succeeded, 0, 8)
			f.live[0].Samples.NoteSent(7)
		}, 2},
	} {
		f := newFarm(1, 0)
		f.respond(0, core.Succeeded, 0, 7)
		f.live[0].InFlight.Store(minBad)
		f.live[0].Samples.NoteSent(7)
		f.wait(1500 * time.Millisecond)
		c.meanwhile(f)
		f.tick()
		f.live[0].InFlight.Store(minBad)
		if f.wait(2600 * time.Millisecond); f.keys.get(7).failures != c.want {
			t.Errorf("%s: the key was observed %d times, want %d", name, f.keys.get(7).failures, c.want)
		}
	}
}

func TestOnlyErrorsOfKeysThatAlsoSucceedAreRelapses(t *testing.T) {
	f := newFarm(1, 0)
	f.respond(0, core.Succeeded, 0, 1, 2, 7)
	f.respond(0, core.Failed, 0, 7)
	f.respond(0, core.Succeeded, 0, 7)
	n := f.nodes[0]
	for _, want := range []int{1, 0} {
		if f.observe(n, core.Sample{Key: 7, Result: core.Failed}, f.now); n.asModel(failed) != (tally{bad: want}) {
			t.Errorf("other nodes are compared with %+v, want %d errors", n.asModel(failed), want)
		}
		f.tick()
	}
}

func TestNodesAreNotComparedWithSuspectsOrEjectedNodes(t *testing.T) {
	for name, n := range map[string]Node{"suspect": {state: reduced}, "ejected": {Out: true}} {
		if n.taken[failed].bad = 9; n.asModel(failed) != (tally{}) {
			t.Errorf("the errors of the %s node excuse those of others", name)
		}
	}
}

func TestTypicalLevelIsTheLowerMedian(t *testing.T) {
	f := newFarm(1, 0)
	for node, took := range []time.Duration{time.Second, 2 * time.Second, quick, 4 * quick} {
		f.add(node, core.Succeeded, took, keyload.Tag(node+1))
	}
	if got, want := typicalLevel(f.nodes), levelOf(4*quick); got != want {
		t.Errorf("typical level = %g, want %g", got, want)
	}
}

func TestNoiseAndServedKeysAreForgotten(t *testing.T) {
	f := newFarm(1, 0)
	f.respond(1, core.Succeeded, 0, 2)
	f.noise[failed] = 10
	f.wait(10*time.Minute + time.Second)
	if f.respond(0, core.Failed, 0, 1); math.Abs(f.noise[failed]-10/math.E/math.E) > 0.1 || !f.AtFault(f.nodes[0]) {
		t.Errorf("noise = %g and AtFault = %t, want 10/e² and true for the pool's only recent key", f.noise[failed], f.AtFault(f.nodes[0]))
	}
}

func TestNodesThatFailTogetherFillOnlyTheFreePlacesForSuspects(t *testing.T) {
	f := newFarm(1, 0)
	for _, n := range f.nodes[:3] {
		n.scores[failed] = score{own: tally{bad: 20}, others: tally{good: 60}}
	}
	for range 3 {
		if f.tick(); f.nodes[0].Share() != 0 || f.nodes[1].Share() != 0 || f.suspects() != 2 {
			t.Fatalf("%d suspects, want the first two to rest", f.suspects())
		}
	}
}

func TestShareOfASuspectFollowsItsLag(t *testing.T) {
	for lag, want := range map[mean]uint32{{1.5, 1}: 125, {0.8, 1}: 250, {0.5, 1}: 500, {}: 250} {
		f := newFarm(1, 0)
		n := f.nodes[0]
		n.setShare(250, f.now)
		n.lag = lag
		if f.tick(); n.Share() != want {
			t.Errorf("lag %+v: share = %d, want %d", lag, n.Share(), want)
		}
	}
}
