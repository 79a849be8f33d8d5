package control

import (
	"testing"
	"time"

	"roost/internal/core"
	"roost/internal/core/keyload"
)

func TestSlowNodeKeepsItsShareOfConversations(t *testing.T) {
	for _, remember := range []time.Duration{0, time.Minute} {
		c := newJudgedCluster(t, core.KeepsCache)
		cfg := fleetConfig(core.Shared, "abc")
		cfg.Pools[0].Settings.Moves = core.MoveSettings{}
		cfg.Pools[0].Settings.Remember = remember
		if remember > 0 {
			cfg.Pools[0].Settings.Keeps = core.KeepsConversations
		}
		c.all(Configured{cfg})
		for tick := range 150 {
			for i, n := range c.pool("lb1").Nodes {
				n.Live.Requests.Add(1)
				s := core.Sample{Key: keyload.Tag(1 + 100*i + tick%30), Took: 10 * time.Millisecond}
				if i == 0 && tick >= 100 {
					s.Took = time.Second
				}
				n.Live.Samples.Add(s)
			}
			c.runFor(tickEvery)
		}
		if got := c.pool("lb1").Nodes[0].EffectiveWeight; (got == core.WeightOne) != (remember > 0) {
			t.Errorf("remember %v: the slow node has weight %d, want the full weight only for remembered keys", remember, got)
		}
	}
}
