package control

import (
	"testing"
	"time"

	"roost/internal/core"
)

func TestDrainOfAnAddressExpiresSoonOnlyInAPoolOfPods(t *testing.T) {
	pods := func(p *core.Pool) { p.Sources = []core.NodeSource{{Scheme: "kubernetes"}} }
	for name, c := range map[string]struct {
		cfg     *core.Config
		soon    bool
		inAWeek int
	}{
		"pods":              {cacheConfig("", pods), true, 1},
		"pods and machines": {cacheConfig("a", pods), false, 1},
		"no discovery":      {cacheConfig("a"), false, 0},
	} {
		s := standalone(t, c.cfg)
		s.do(editsWithDrain("10.0.0.7:80", 1, 0))
		s.want(name+": Soon", s.World().ExpiredDrains(s.now).Soon, c.soon)
		s.want(name+": drains lifted after a week", len(s.World().ExpiredDrains(s.now.Add(machineDrainLife)).Lift), c.inAWeek)
	}
}

func TestNodeIsShownAsReturnedUntilItIsDrainedAgain(t *testing.T) {
	s := standalone(t, cacheConfig("a"))
	s.do(editsWithDrain("b", 1, 0))
	s.run(time.Minute)
	s.do(Listed{listingOf("dns", "b")}, Configured{cacheConfig("a")})
	s.want("Returned after a reload", s.poolStatus().Nodes[1].Held.Returned, true)
	s.do(editsWithDrain("b", 2, 0))
	s.want("Returned after another drain", s.poolStatus().Nodes[1].Held.Returned, false)
}
