package control

import (
	"testing"
	"time"

	"roost/internal/core"
)

func TestOnlyANodeThatDeclinedBesideAHealthyOneIsAStandby(t *testing.T) {
	results := map[byte]core.ProbeResult{
		'+': {OK: true},
		'5': {Connected: true, MachineAnswered: true, Declined: true},
		'x': checkIsRefused,
	}
	type phase struct {
		ab      string // the results of the two nodes
		seconds int
	}
	for name, c := range map[string]struct {
		phases []phase
		want   string // the nodes that get no writes
	}{
		"a database that all nodes use fails": {[]phase{{"++", 5}, {"55", 60}}, ""},
		"that failure reaches one node first": {[]phase{{"++", 5}, {"5+", 8}, {"55", 60}}, "a"},
		"it fails a second time":              {[]phase{{"++", 5}, {"55", 60}, {"++", 5}, {"55", 5}}, ""},
		"it fails while a node is down":       {[]phase{{"+x", 60}, {"5x", 5}}, ""},
		"the primary crashes":                 {[]phase{{"+5", 5}, {"x5", 5}}, "b"},
		"the primary steps down":              {[]phase{{"+5", 40}, {"55", 5}}, "ab"},
		"the new primary crashes":             {[]phase{{"+5", 5}, {"5+", 8}, {"5x", 5}}, "a"},
		"a former primary returns":            {[]phase{{"+5", 5}, {"x+", 8}, {"5x", 5}}, "a"},
		"Roost starts during a failover":      {[]phase{{"55", 5}}, "ab"},
	} {
		t.Run(name, func(t *testing.T) {
			s := newStage(t, Origin{})
			s.do(Configured{roomsConfig("ab", withHTTPChecks)})
			for _, p := range c.phases {
				for range p.seconds {
					s.check("a", results[p.ab[0]])
					s.check("b", results[p.ab[1]])
					s.run(time.Second)
				}
			}
			got := ""
			for _, n := range s.pool().Nodes {
				if n.Declines {
					got += string(n.ID)
				}
			}
			s.want("get no writes", got, c.want)
		})
	}
}

func TestWritesAwaitTheFirstCheckAfterAStart(t *testing.T) {
	s := newStage(t, Origin{})
	s.do(Configured{roomsConfig("ab", withHTTPChecks)})
	s.want("rooms wait before the check", s.node("a").Live.WritesFrom.Load() > s.now, false)
	s = newStage(t, Origin{})
	s.do(Configured{cacheConfig("ab", withHTTPChecks)})
	s.want("writes wait before the check", s.node("a").Live.WritesFrom.Load() > s.now, true)
	s.check("a", core.ProbeResult{OK: true})
	s.want("writes wait after the check", s.node("a").Live.WritesFrom.Load() > s.now, false)
	s.run(s.world.pools[0].conf.Health.Timeout)
	s.want("writes wait for as long as a check may take", s.node("b").Live.WritesFrom.Load() > s.now, true)
	s.run(firstCheckDelay)
	s.want("writes wait for a slow check", s.node("b").Live.WritesFrom.Load() > s.now, false)
}

func TestSilentNodeCostsNoWriteBesideAHealthyOne(t *testing.T) {
	s := newStage(t, Origin{})
	s.do(Configured{cacheConfig("ab", withHTTPChecks, func(p *core.Pool) { p.Health.Timeout = 5 * time.Second })})
	isRefused := func() bool { return s.node("b").Live.WritesFrom.Load() >= s.now.Add(core.IssuerWait) }
	s.want("writes are refused while no check has passed", isRefused(), true)
	s.check("a", core.ProbeResult{OK: true})
	s.want("writes are refused after one has", isRefused(), false)
}

func TestAddressOfAHostNameIsCheckedByThatName(t *testing.T) {
	n := &node{conf: &core.Node{Sources: []core.Source{{Kind: core.HostScheme + ":app1.internal:8080"}}}}
	if got := new(pool).probeSettings(n).Host; got != "app1.internal:8080" {
		t.Errorf("the check has the Host %q, want the node's name", got)
	}
}
