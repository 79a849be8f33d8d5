package pick_test

import (
	"fmt"
	"math/rand/v2"
	"testing"
	"time"

	"roost/internal/core"
	"roost/internal/core/mono"
	"roost/internal/plan/loads"
	"roost/internal/traffic/pick"
)

// nodesThatPull plays 20 s of a function on eight nodes, and returns how many of them get a call. Its calls take
// 20 ms once the node has pulled the image, which takes 3 s. Other keys keep 1.5 requests on each node.
func nodesThatPull(t *testing.T, seed uint64, calls func(at time.Duration, rnd *rand.Rand) int) int {
	const step = 10 * time.Millisecond
	type call struct {
		core.Attempt
		began time.Duration
	}
	p := pool(t, shared, equal(8)...)
	rnd := rand.New(rand.NewPCG(seed, 1))
	var tracker loads.Tracker
	tracker.Follow([]core.PoolView{*p})
	ending := map[time.Duration][]call{}
	pulled := map[core.NodeRef]time.Duration{}
	start := func(name string, at time.Duration) call {
		a, _ := pick.Begin(p, key(name), &pick.Request{}, rnd.Uint64(), mono.Time(now+int64(at)))
		return call{a, at}
	}
	for at := -30 * time.Second; at < 20*time.Second; at += step {
		for _, c := range ending[at] {
			pick.HeadArrived(&c.Attempt, 200, int64(at-c.began))
			pick.Release(&c.Attempt)
		}
		if rnd.IntN(10) < 4 {
			ending[at+30*step] = append(ending[at+30*step], start(fmt.Sprint(rnd.IntN(200)), at))
		}
		for n := calls(at, rnd); at >= 0 && n > 0; n-- {
			c := start(fmt.Sprint("function", seed), at)
			if pulled[c.Node] == 0 {
				pulled[c.Node] = at + 3*time.Second
			}
			end := max(at, pulled[c.Node]) + 2*step
			ending[end] = append(ending[end], c)
		}
		if (at+time.Duration(seed)*step)%loads.TickEvery == 0 {
			tracker.Tick(mono.Time(now+int64(at)), false)
		}
	}
	return len(pulled)
}

func TestCallsThatWaitForAColdNodeDoNotSpreadTheirKey(t *testing.T) {
	bursts := func(first int) func(time.Duration, *rand.Rand) int {
		return func(at time.Duration, _ *rand.Rand) int {
			if at == 0 {
				return first
			} else if at%(4*time.Second) == 0 {
				return 8
			}
			return 0
		}
	}
	steady := func(perSecond int, from time.Duration) func(time.Duration, *rand.Rand) int {
		return func(at time.Duration, rnd *rand.Rand) int {
			if at == 0 || (at >= from && rnd.IntN(100) < perSecond) {
				return 1
			}
			return 0
		}
	}
	for _, c := range []struct {
		name  string
		calls func(time.Duration, *rand.Rand) int
		most  float64
	}{
		{"bursts of eight", bursts(8), 3},
		{"one call, then bursts", bursts(1), 3},
		{"ten calls a second", steady(10, 0), 3.5},
		{"one call, then ten a second", steady(10, 4*time.Second), 2},
	} {
		sum := 0
		for seed := range uint64(10) {
			sum += nodesThatPull(t, seed, c.calls)
		}
		if mean := float64(sum) / 10; mean > c.most {
			t.Errorf("%s: the image is on %.1f nodes, want at most %.1f", c.name, mean, c.most)
		}
	}
}
