package proxy

import (
	"strings"
	"testing"

	"roost/internal/core"
	"roost/internal/traffic/pick/sticky"
)

// withFallback gives the site's pool a fallback pool of the given kind, whose only node is z.
func (s *site) withFallback(keeps core.Keeps) {
	spare := *newSiteOf(s.t, core.MissingBalance, "z").pool
	spare.ID = "spare"
	spare.Settings.Keeps = keeps
	spare.Seal()
	s.pool.Settings.Fallback = spare.ID
	s.snap.Pools = append(s.snap.Pools, spare)
	s.pool = &s.snap.Pools[0]
}

// refuseUntilFallback lets each node of the site's pool refuse the request, as the engine would drive it.
func (s *site) refuseUntilFallback() {
	s.t.Helper()
	for range s.pool.Nodes {
		if step := s.x.End(core.StageConnect, core.FaultRefused, nil, s.now); step != core.StepRetry {
			s.t.Fatalf("End of attempt %d = %v, want a retry", s.x.Record.Tries, step)
		}
		s.x.FallBack(s.snap, s.now)
		if r := s.choose(); r != core.NoObstacle {
			s.t.Fatalf("Choose after attempt %d = %v, want a node", s.x.Record.Tries, r)
		}
	}
	if r := &s.x.Record; r.Pool != "spare" || r.Node != "z" {
		s.t.Fatalf("the request went to node %s of pool %s, want z of spare", r.Node, r.Pool)
	}
}

func TestRequestThatFindsAllNodesDownGoesToTheFallbackWithAFittingCookie(t *testing.T) {
	kinds := []core.Keeps{core.KeepsCache, core.KeepsSessions}
	for _, main := range kinds {
		for _, spare := range kinds {
			s := newSiteOf(t, core.MissingSetCookie, "a", "b", "c", "d", "e", "f") // more nodes than tries
			s.pool.Settings.Keeps = main
			s.pool.Seal()
			s.withFallback(spare)
			s.begin("")
			s.refuseUntilFallback()
			_, cookie := s.finish()
			if _, namesNode := sticky.Node([]byte(cookie)); cookie == "" || namesNode != (spare == core.KeepsSessions) {
				t.Errorf("from %v to %v: the cookie is %q, want one that names a node only for sessions", main, spare, cookie)
			}
		}
	}
}

func TestSessionKeepsItsCookieAtAFallbackThatKeepsACache(t *testing.T) {
	s := newSiteOf(t, core.MissingSetCookie, "a")
	s.withFallback(core.KeepsCache)
	node, cookie := s.visit("")
	s.begin(cookie)
	s.refuseUntilFallback()
	if _, set := s.finish(); set != "" {
		t.Errorf("the fallback's response sets the cookie %q, want none", set)
	}
	s.wantVisit(cookie, node)
}

func TestRequestStaysInItsPoolWhileANodeIsLeft(t *testing.T) {
	s := newSiteOf(t, core.MissingBalance, "a", "b")
	s.withFallback(core.KeepsCache)
	s.begin("")
	s.x.End(core.StageConnect, core.FaultRefused, nil, s.now)
	if s.x.FallBack(s.snap, s.now) {
		t.Error("FallBack = true beside a healthy node")
	}
}

// The node may only have lost a worker, and a write to the fallback would then be lost.
func TestBrokenConnectionToTheLastNodeIsRetriedThereBeforeTheFallback(t *testing.T) {
	s := newSiteOf(t, core.MissingBalance, "a")
	s.withFallback(core.KeepsCache)
	s.begin("")
	s.x.Sent = true
	step := s.x.End(core.StageHead, core.FaultReset, nil, s.now)
	if fellBack := s.x.FallBack(s.snap, s.now); step != core.StepRetry || fellBack || s.choose() != core.NoObstacle {
		t.Fatalf("after a broken connection: step %v, FallBack = %t; want a retry at the same node", step, fellBack)
	}
	s.refuseUntilFallback()
}

func TestRefusedWriteNamesTheRuleForStandbys(t *testing.T) {
	for name, c := range map[string]struct {
		change func(*core.NodeView)
		want   string
	}{
		"it declines its check":     {func(n *core.NodeView) { n.Declines = true }, "possible_standby"},
		"it awaits its first check": {func(n *core.NodeView) { n.Live.WritesFrom.Store(noon + 1) }, "possible_standby"},
		"it is not announced":       {func(n *core.NodeView) { n.Unannounced = true }, "pool_empty"},
	} {
		s := newSiteOf(t, core.MissingBalance, "a")
		c.change(&s.pool.Nodes[0])
		s.setNode(0, core.AdminUp, core.Unhealthy)
		reply := s.x.Refused(s.begin("", "Connection: Upgrade", "Upgrade: websocket"))
		if reply.Status != 503 || reply.Code != c.want || strings.Contains(reply.Text, "fallback: try") != (c.want == "possible_standby") {
			t.Errorf("%s: reply %+v, want a 503 with the code %s", name, reply, c.want)
		}
	}
}
