package pick_test

import (
	"fmt"
	"math/rand/v2"
	"sync"
	"testing"
	"time"

	"roost/internal/core"
	"roost/internal/plan/loads"
	"roost/internal/traffic/pick"
)

// BenchmarkRequestOnAllCores sends requests from every core while the loads are sampled. Each core keeps some requests in
// flight, as an event loop does.
func BenchmarkRequestOnAllCores(b *testing.B) {
	for _, c := range []struct{ nodes, keys, inFlight int }{{16, 1, 1}, {1000, 1, 1}, {16, 1, 32}, {1000, 1, 32}, {16, 10_000, 32}, {1000, 10_000, 32}} {
		b.Run(fmt.Sprintf("nodes=%d/keys=%d/inFlight=%d", c.nodes, c.keys, c.inFlight), func(b *testing.B) {
			p := pool(b, shared, equal(c.nodes)...)
			keys := make([][]byte, c.keys)
			for i := range keys {
				keys[i] = fmt.Appendf(nil, "/r/shop/checkout/confirm/%05d", i)
			}
			defer runControl(p)()
			b.ReportAllocs()
			b.ResetTimer()
			b.RunParallel(func(pb *testing.PB) {
				ok := core.Outcome{Stage: core.StageDone, Status: 200, Sent: true, ResponseStarted: true, Nanos: 1000}
				open := make([]core.Attempt, c.inFlight)
				k := new(core.Key)
				for i := 0; pb.Next(); i = (i + 1) % len(open) {
					var tried pick.Request
					if open[i].Live != nil {
						pick.Finish(p, &open[i], &ok, core.Replay{}, &tried, now)
					}
					rnd := rand.Uint64()
					k.Bytes = keys[rnd%uint64(len(keys))]
					k.Hash = 0
					open[i], _ = pick.Begin(p, k, &tried, rnd, now)
				}
			})
		})
	}
}

// runControl samples a pool ten times as often as package control does, so that a short benchmark reaches the steady state.
func runControl(p *core.PoolView) (stop func()) {
	var tracker loads.Tracker
	tracker.Follow([]core.PoolView{*p})
	done := make(chan struct{})
	tick := time.NewTicker(loads.TickEvery / 10)
	var wg sync.WaitGroup
	wg.Go(func() {
		for {
			select {
			case <-tick.C:
				tracker.Tick(now, false)
			case <-done:
				return
			}
		}
	})
	return func() {
		close(done)
		wg.Wait()
		tick.Stop()
	}
}
