package sim

import (
	"time"

	"roost/internal/core"
	"roost/internal/traffic/pick"
)

// client repeatedly sends requests with one key to random balancers.
type client struct {
	pool int
	key  core.Key
}

// sendRequest models an engine: it routes a request with the snapshot, and updates the node's counters.
func (sim *simulation) sendRequest(c *client) {
	defer sim.after(sim.randomTime(500*time.Millisecond, 1500*time.Millisecond), func() { sim.sendRequest(c) })
	b := sim.someBalancer()
	if !b.up || b.paused || b.snap == nil {
		return
	}
	p := &b.snap.Pools[c.pool]
	var tried pick.Request
	for range p.Settings.MaxTries {
		k := c.key
		b.hadRequest = true
		a, obstacle := pick.Begin(p, &k, &tried, sim.rnd.Uint64(), b.clock())
		if obstacle != core.NoObstacle {
			return
		}
		ok, _ := sim.probe(b, sim.node(a.ID))
		ok = ok && a.Addr != "" // only the balancer that lists the node has its address
		pick.Release(&a)
		if a.Live.Requests.Add(1); ok {
			return
		}
		a.Live.ConnectFail.Add(1)
	}
}
