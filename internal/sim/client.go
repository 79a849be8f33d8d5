package sim

import (
	"time"

	"roost"
	"roost/internal/keyload"
	"roost/internal/traffic/pick"
)

// client sends requests with one key to any balancer, again and again.
type client struct {
	pool     int
	key      roost.Key
	duration time.Duration // of each request; above a second they overlap
}

// clientsDone reports whether the cluster is left to become idle, which it must be when the time to settle is over.
func (sim *simulation) clientsDone() bool {
	return sim.troubleEnded > 0 && sim.now > sim.troubleEnded+int64(settleTimeout-idleBefore)
}

// checkIdle fails if anything is still counted.
func (sim *simulation) checkIdle() {
	for _, b := range sim.balancers {
		if b.snap == nil {
			continue
		}
		for _, p := range b.snap.Pools {
			counted := p.Live.InFlight.Load() != 0 || p.Live.Elsewhere.Load() != 0
			for _, c := range sim.clients {
				counted = counted || keyload.Get(p.Live, p.Table.Hash.Sum(c.key.Bytes)).InFlight != 0
			}
			for _, n := range p.Nodes {
				counted = counted || n.Live.InFlight.Load() != 0 || n.Live.Elsewhere.Load() != 0 || n.Live.Overloaded.Load()
			}
			if counted {
				sim.check.fail("%s has counters of pool %s that are not zero at the end", b.id, p.ID)
			}
		}
	}
}

// sendRequest sends a request as an engine would: by the snapshot, counting what it meets.
func (sim *simulation) sendRequest(c *client) {
	defer sim.after(sim.randomTime(500*time.Millisecond, 1500*time.Millisecond), func() { sim.sendRequest(c) })
	b := sim.someBalancer()
	if !b.up || b.paused || b.snap == nil || sim.clientsDone() {
		return
	}
	p := &b.snap.Pools[c.pool]
	var tried roost.Tried
	for range p.Settings.MaxTries {
		k := c.key
		a, refusal := pick.Begin(p, &k, &tried, sim.rnd.Uint64(), b.clock())
		if refusal != roost.NotRefused {
			return
		}
		ok, _ := sim.probe(b, sim.node(a.ID))
		ok = ok && a.Addr != "" // only the balancer that lists the node can tell where it is
		if a.Live.Requests.Add(1); ok {
			b.after(c.duration, func() { pick.Release(&a) })
			return
		}
		pick.Release(&a)
		a.Live.ConnectFail.Add(1)
	}
}
