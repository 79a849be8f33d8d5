package control

import (
	"fmt"
	"reflect"
	"testing"
	"time"

	"roost/internal/core"
	"roost/internal/plan/tables/place"
)

func TestChangeIsInForceOnlyOnceTheLeadersTableHasIt(t *testing.T) {
	s := leaseHolder(t, cacheConfig("ab"))
	for _, change := range []core.Change{
		core.AddNode{Pool: "fn", Node: numberedNode(1)},
		drainOf("a"),
		core.SetHomes{Pool: "fn", Homes: 2},
		core.LiftHold{Pool: "fn", Node: "a"},
		core.RemoveNode{Pool: "fn", Node: "n1"},
	} {
		s.do(Edited{s.try(change).Next})
		s.want(fmt.Sprintf("inForce(%T) before the commit", change), s.World().inForce(change), false)
		s.commit()
		s.want(fmt.Sprintf("inForce(%T) after it", change), s.World().inForce(change), true)
	}
}

func TestDrainOfRoomsIsInForceWhileTheyMove(t *testing.T) {
	for _, c := range []struct {
		node core.NodeID
		kind core.HoldKind
		want bool
	}{{"a", core.Draining, true}, {"a", core.Down, false}, {"b", core.Draining, false}} {
		s := ledBy(t, "p", roomsConfig("ab"))
		s.crowd()
		s.run(time.Second)
		change := core.SetHold{Pool: "fn", Node: c.node, Hold: core.Hold{Kind: c.kind}}
		s.do(Edited{s.try(change).Next})
		s.want(fmt.Sprintf("inForce of %+v", c), s.World().inForce(change), c.want)
	}
}

func TestNodesThatAnAbsentVoterMayListStayUnlessThePoolIsAnnounced(t *testing.T) {
	o := withTable(t, savedBy("me", "me p q"), cacheConfig("abc"))
	o.SavedPeers = []SavedPeer{{Member: member("p")}, {Member: member("q")}}
	for want, change := range map[string]poolChange{"a b c": nil, "a": asAnnounced} {
		s := joined(t, o, cacheConfig("a", change), "")
		s.want("table", s.tableNodes(), want)
		s.do(Configured{cacheConfig("a")})
		s.want("table after a reload", s.tableNodes(), want)
	}
}

func withPins(pins ...core.PinIntent) poolChange { return func(p *core.Pool) { p.Intent.Pins = pins } }

func pinnedTo(key string, node core.NodeID) core.PinIntent {
	return core.PinIntent{Key: key, Nodes: []core.NodeID{node}}
}

// Building a large table takes long enough to delay the results of health checks.
func TestReloadWithTheSameNodesAndPinsBuildsNoTable(t *testing.T) {
	cfg := cacheConfig("ab", withPins(pinnedTo("acme", "a")))
	s := standalone(t, cfg)
	base := s.World().tableBase(s.now, "fn", s.pool().Table.Hash)
	var ws place.Workspace
	_, err := base.plan(&ws, &cfg.Pools[0])
	s.want("the workspace is unused", result(reflect.ValueOf(ws).IsZero(), err), true)
}
