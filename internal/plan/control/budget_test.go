package control

import (
	"testing"
	"time"

	"roost/internal/core"
	"roost/internal/core/keyload"
)

// Of nine nodes, three fail all requests and three fail half of them.
func TestErrorsNeverEmptyAPool(t *testing.T) {
	for name, configure := range map[string]func(*core.Pool){
		"cache":    func(*core.Pool) {},
		"fallback": func(p *core.Pool) { p.Settings.RefuseUnhealthy = true },
		"sessions": func(p *core.Pool) {
			p.Settings.Keeps = core.KeepsSessions
			p.Settings.Remember = time.Hour
		},
		"conversations": func(p *core.Pool) {
			p.Settings.Keeps = core.KeepsConversations
			p.Settings.Remember = time.Hour
		},
		"rooms": func(p *core.Pool) {
			p.Settings.Keeps = core.KeepsRooms
			p.Intent.Policy.Owner = core.Available
		},
	} {
		c := newTestCluster(t, "lb1")
		cfg := fleetConfig(core.Shared, "abcdefghi")
		cfg.Pools[0].Settings.Moves = core.MoveSettings{}
		cfg.Pools[0].Health.Burst = 5
		cfg.Pools[0].Health.Eject = time.Minute
		configure(&cfg.Pools[0])
		c.gossip()
		c.all(Configured{cfg})
		c.runFor(6 * time.Second)
		fewest := 9
		sent := 0
		serve := func(d time.Duration, faulty bool, others core.Sample, inFlight int64) {
			for tick := range int(d / tickEvery) {
				for i, n := range c.pool("lb1").Nodes {
					s := others
					if n.EffectiveWeight == 0 {
						continue
					} else if faulty && (i < 3 || (i < 6 && tick%2 == 0)) {
						s = core.Sample{Result: core.Failed, Client: uint8(tick % 64)}
						n.Live.Errors.Add(1)
					}
					sent++
					s.Key = keyload.Tag(1 + sent%101)
					n.Live.Samples.Add(s)
					n.Live.Requests.Add(1)
					n.Live.InFlight.Store(inFlight)
					n.Live.Nanos.Add(uint64(s.Took))
				}
				c.pool("lb1").Live.InFlight.Store(20)
				c.run(1)
				fewest = min(fewest, c.pool("lb1").ActiveNodes)
			}
		}
		quick := core.Sample{Took: 50 * time.Millisecond}
		serve(20*time.Second, false, quick, 4)
		serve(30*time.Second, true, quick, 4)
		if fewest != 3 || c.pool("lb1").Liveness.Dead[0] != 0 {
			t.Errorf("%s: as few as %d of 9 nodes got requests, and the dead ones are %b; want the 3 good ones, and none dead", name, fewest, c.pool("lb1").Liveness.Dead[0])
		}
		serve(3*time.Second, true, core.Sample{Result: core.Abandoned, Took: 5 * time.Second}, 40)
		for i, n := range c.pool("lb1").Nodes[3:] {
			if n.EffectiveWeight == 0 {
				t.Errorf("%s: node %d gets no requests while the good ones are overloaded, want all that serve some", name, 3+i)
			}
		}
	}
}
