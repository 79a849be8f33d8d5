package control

import (
	"fmt"
	"testing"
	"time"

	"roost/internal/core"
)

func TestLargeGroupIsNamedInStatusAndLogUnlessKeysAreHidden(t *testing.T) {
	for _, c := range []struct {
		name   string
		hidden bool
		shown  int
	}{{"acme", false, 1}, {"acme", true, 0}, {"", false, 0}} {
		cfg := roomsConfig("ab")
		if c.hidden {
			cfg.Admin.ShowKeys = core.ShowKeysNone
		}
		s := standalone(t, cfg)
		const key = 1
		census := core.Census{Pool: "fn", Slots: make([]uint32, 4096), Keys: map[core.KeyHash]uint32{key: 200}}
		census.Slots[0] = 200
		census.Ranges = rangesOf(census.Slots)
		for _, census.Names = range []map[core.KeyHash]string{nil, {key: c.name}} {
			s.do(Counted{[]core.Census{census}})
			s.run(time.Second)
		}
		largest := s.poolStatus().Moves.Largest[0]
		s.want(fmt.Sprintf("%+v: keys in the status", c), len(largest.Keys), c.shown)
		s.do(editsWithDrain(largest.Node, 1, 0))
		s.run(2 * time.Second)
		s.wantLogged("large group moves", 1)
		s.wantLogged(" key=", c.shown)
	}
}

func TestEachNodeThatRunsShortOfMemoryIsLoggedOnce(t *testing.T) {
	s := standalone(t, roomsConfig("abc", func(p *core.Pool) { p.Health.Kind = core.HealthHTTP }))
	s.openRooms()
	for i, id := range []string{"a", "b"} {
		s.check(id, core.ProbeResult{OK: true, Memory: 0.8})
		s.run(time.Second)
		s.wantLogged("short of memory", i+1)
		s.wantLogged("node="+id+" memory=0.8", 1)
	}
	s.node("c").Live.Conns.Store(1)
	s.check("c", checkGets404)
	s.run(4 * time.Second)
	s.wantLogged("short of memory", 2)
}

func TestProgressOfARebalanceCountsTheExcessOfOpenNodes(t *testing.T) {
	s := ledBy(t, "p", roomsConfig("abC"))
	progress := func(a, c int) []core.MoveProgress {
		census := roomsCensus()
		census.Pools[0].Nodes = map[core.NodeID]int{"a": a, "c": c}
		s.do(census)
		s.run(time.Second)
		return s.poolStatus().Moves.Progress
	}
	s.want("progress before the rebalance", progress(356, 0), "[]")
	s.do(RebalanceAsked{Pool: "fn"})
	s.want("progress", progress(286, 5), []core.MoveProgress{{Left: 30, Total: 100}, {Node: "c", Left: 5, Total: 5}})
	s.want("progress of even nodes", progress(256, 0), "[]")
}
