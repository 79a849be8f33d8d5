package sim

import (
	"time"

	"roost/internal/core"
	"roost/internal/core/keyload"
	"roost/internal/plan/control"
	"roost/internal/traffic/pick"
)

// This file models long requests for a hot key, and the resulting load reports. They use a separate random
// source and do not affect node health, so they do not change the faults of a seed.

const (
	hotKey      = "hot"
	longRequest = 5 * time.Second // at most
	// idleBefore is how long before the settle deadline the last long request starts. That leaves time for it
	// to end, and for the reports to expire.
	idleBefore = 20 * time.Second
)

// sendLongRequests sends two requests a second to the first pool.
func (sim *simulation) sendLongRequests() {
	if sim.troubleEnded > 0 && sim.now > sim.troubleEnded.Add(settleTimeout-idleBefore) {
		return
	}
	sim.after(500*time.Millisecond, sim.sendLongRequests)
	b := sim.balancers[sim.loadRnd.IntN(len(sim.balancers))]
	if !b.up || b.paused || b.snap == nil {
		return
	}
	b.hadRequest = true
	a, obstacle := pick.Begin(&b.snap.Pools[0], &core.Key{Bytes: []byte(hotKey)}, &pick.Request{}, sim.loadRnd.Uint64(), b.clock())
	if obstacle == core.NoObstacle {
		sim.after(time.Duration(sim.loadRnd.Int64N(int64(longRequest))), func() { pick.Release(&a) })
	}
}

// sendLoad sends a load report to the reachable peers. It is dropped if it is lost or its receiver is paused.
func (b *balancer) sendLoad(r control.ReportLoad) {
	sim := b.sim
	e := control.LoadReported{From: b.member.Incarnation, Report: r.Report}
	for _, id := range b.members {
		o := sim.balancer(id)
		if sim.cut[b.site][o.site] > 0 || sim.loadRnd.Float64() < sim.loss {
			continue
		}
		sim.after(time.Millisecond+sim.extraLatency, func() {
			if o.up && !o.paused {
				o.step(e)
			}
		})
	}
}

// checkIdle fails if any load counter is not zero.
func (sim *simulation) checkIdle() {
	for _, b := range sim.balancers {
		if b.snap == nil {
			continue
		}
		for _, p := range b.snap.Pools {
			counted := p.Live.InFlight.Load() != 0 || p.Live.PeerInFlight.Load() != 0 ||
				p.Live.Keys.Get(keyload.Tag(p.Table.Hash.Sum([]byte(hotKey)))).InFlight != 0
			for _, n := range p.Nodes {
				counted = counted || n.Live.InFlight.Load() != 0 || n.Live.PeerInFlight.Load() != 0 || n.Live.Overloaded.Load()
			}
			if counted {
				sim.check.fail("%s has nonzero load counters in pool %s after all requests have ended", b.id, p.ID)
			}
		}
	}
}
