package proxy

import (
	"fmt"
	"regexp"
	"strings"
	"testing"
	"time"

	"roost/internal/core"
	"roost/internal/core/keymemory"
	"roost/internal/core/mono"
	"roost/internal/plan/tables/place"
	"roost/internal/traffic/protocol/h1"
)

const sessionIdle = 30 * time.Minute

// site is a pool of three nodes that keeps sessions, with the key cookie:s.
type site struct {
	*world
	pool *core.PoolView
	now  mono.Time
}

func newSite(t testing.TB, onMissing core.OnMissing) *site {
	return newSiteOf(t, onMissing, "a", "b", "c")
}

func newSiteOf(t testing.TB, onMissing core.OnMissing, ids ...core.NodeID) *site {
	s := &site{world: newWorld(t), now: noon}
	s.pool = &s.snap.Pools[0]
	s.pool.Settings.Keeps = core.KeepsSessions
	s.pool.Settings.NoSpread = true
	s.pool.Settings.Remember = sessionIdle
	keymemory.Configure(s.pool.Live, sessionIdle, false, noon)
	in := place.Input{Pool: "p", Hash: place.HashFor("test"), Policy: core.Policy{Homes: 3, WalkFloor: core.DefaultWalkFloor}}
	for _, id := range ids {
		in.Nodes = append(in.Nodes, core.Node{ID: id, Weight: core.WeightOne})
	}
	table, err := place.Build(nil, in)
	if err != nil {
		t.Fatal(err)
	}
	s.pool.Table = table
	s.pool.Nodes = nil
	for _, n := range table.Roster {
		s.pool.Nodes = append(s.pool.Nodes, core.NodeView{ID: n.ID, Addr: string(n.ID) + ":80", EffectiveWeight: core.WeightOne, Live: &core.Live{}, Tag: table.CookieTag(n.ID)})
	}
	s.pool.Seal()
	s.snap.Listeners[0].FieldNames = []string{"cookie"}
	rt := s.route()
	rt.Keys = []core.KeyProgram{{Ops: []core.KeyOp{{From: core.FromCookie, Name: "s"}}}}
	rt.Learns = rt.Keys
	rt.OnMissing = onMissing
	return s
}

// begin accepts a request with the given cookie, if any, and starts its first attempt.
func (s *site) begin(cookie string, fields ...string) core.Obstacle {
	s.t.Helper()
	if cookie != "" {
		fields = append(fields, "Cookie: other=1; s="+cookie)
	}
	text := lines(append([]string{"GET / HTTP/1.1", "Host: h"}, fields...)...)
	parse(s.t, h1.Request, text, &s.req)
	if r, ok := s.x.Accept(s.snap, &s.peer, &s.req, text, s.now, s.now); !ok {
		s.t.Fatalf("Accept returned the local reply %+v, want the request forwarded", r)
	}
	s.x.Key.Recall, s.x.Key.AwaitNode = false, false // as the engine of a lone balancer does
	return s.choose()
}

func (s *site) choose() core.Obstacle { return s.x.Choose(s.x.Env.Random(), s.now) }

// finish ends the attempt with a response. It returns the node, and the value of the cookie that the
// client gets, if any.
func (s *site) finish(fields ...string) (node core.NodeRef, cookie string) {
	s.t.Helper()
	text := lines(append([]string{"HTTP/1.1 200 OK", "Content-Length: 0"}, fields...)...)
	parse(s.t, h1.Response, text, &s.res)
	s.x.HandleResponse(&s.res, text, s.now)
	for _, m := range regexp.MustCompile(`Set-Cookie: s=([^;\r]*)`).FindAllSubmatch(s.x.AppendResponse(nil, &s.res, text, s.now), -1) {
		cookie = string(m[1])
	}
	s.x.End(core.StageDone, core.NoFault, nil, s.now)
	return s.x.Attempt.Node, cookie
}

func (s *site) visit(cookie string) (node core.NodeRef, newCookie string) {
	s.t.Helper()
	if r := s.begin(cookie); r != core.NoObstacle {
		s.t.Fatalf("Choose for the cookie %q refused with %v, want a node", cookie, r)
	}
	return s.finish()
}

func (s *site) wantVisit(cookie string, want core.NodeRef) {
	s.t.Helper()
	if node, set := s.visit(cookie); node != want || set != "" {
		s.t.Errorf("the session went to node %d and got the cookie %q, want node %d and no new cookie", node, set, want)
	}
}

func (s *site) setNode(ref core.NodeRef, state core.AdminState, health core.Health) {
	n := &s.pool.Nodes[ref]
	n.AdminState = state
	n.Health = health
	n.EffectiveWeight = 0
	if state == core.AdminUp && health != core.Unhealthy {
		n.EffectiveWeight = core.WeightOne
	}
	s.pool.Seal()
}

// eachKindOfSession runs f with a session of Roost's own cookie, and with one of the application's.
func eachKindOfSession(t *testing.T, f func(t *testing.T, s *site, node core.NodeRef, cookie string)) {
	t.Run("own cookie", func(t *testing.T) {
		s := newSite(t, core.MissingSetCookie)
		node, cookie := s.visit("")
		f(t, s, node, cookie)
	})
	t.Run("learned cookie", func(t *testing.T) {
		s := newSite(t, core.MissingBalance)
		s.begin("")
		node, cookie := s.finish("Set-Cookie: s=token; Path=/")
		f(t, s, node, cookie)
	})
}

func TestGuessInFlightDoesNotMoveALearnedSession(t *testing.T) {
	s := newSite(t, core.MissingSetCookie)
	s.begin("unknown")
	key := s.x.Attempt.Key
	issuer := (s.x.Attempt.Node + 1) % 3
	m, _ := keymemory.Of(s.pool)
	m.Learn(key, issuer, s.now)
	s.finish()
	if got := m.Get(key, s.now).Node; got != issuer {
		t.Errorf("node after the response = %d, want %d, which issued the key", got, issuer)
	}
}

func TestSessionStaysOnABusyNodeAndWaitsForAFullOne(t *testing.T) {
	eachKindOfSession(t, func(t *testing.T, s *site, node core.NodeRef, cookie string) {
		s.pool.Nodes[node].Live.InFlight.Store(1000)
		s.wantVisit(cookie, node)
		s.pool.Settings.MaxInFlight = 1000
		if r := s.begin(cookie); r != core.PoolFull || s.x.WaitsFor() != node {
			t.Errorf("Choose with a full node = %v, waiting for node %d; want PoolFull, waiting for node %d", r, s.x.WaitsFor(), node)
		}
	})
}

func TestSessionStaysOnADrainingNodeUntilItIsIdle(t *testing.T) {
	eachKindOfSession(t, func(t *testing.T, s *site, node core.NodeRef, cookie string) {
		s.setNode(node, core.AdminDraining, core.Healthy)
		for range 3 {
			s.now = s.now.Add(sessionIdle - time.Minute)
			s.wantVisit(cookie, node)
		}
		s.now = s.now.Add(sessionIdle + time.Minute)
		if moved, _ := s.visit(cookie); moved == node {
			t.Errorf("an idle session returned to the draining node %d, want another node", node)
		}
	})
}

func TestIdleSessionStaysOnItsNode(t *testing.T) {
	eachKindOfSession(t, func(t *testing.T, s *site, node core.NodeRef, cookie string) {
		s.now = s.now.Add(12 * time.Hour)
		s.wantVisit(cookie, node)
		if why := s.x.Attempt.Why; why != core.WhyCookie && why != core.WhyRemembered {
			t.Errorf("Attempt.Why = %v, want WhyCookie or WhyRemembered", why)
		}
	})
}

func TestSessionOfAFailedNodeMovesOnceAndStaysThere(t *testing.T) {
	eachKindOfSession(t, func(t *testing.T, s *site, node core.NodeRef, cookie string) {
		s.setNode(node, core.AdminUp, core.Unhealthy)
		moved, set := s.visit(cookie)
		if own := s.route().OnMissing == core.MissingSetCookie; moved == node || own != (set != "") {
			t.Fatalf("the session of the failed node %d went to node %d with the cookie %q, want another node and new cookie = %t", node, moved, set, own)
		}
		s.pool.Nodes[moved].Live.InFlight.Store(100)
		if again, _ := s.visit(cookie); again != moved {
			t.Errorf("a concurrent request went to node %d, want %d", again, moved)
		}
		if set != "" {
			cookie = set
		}
		s.setNode(node, core.AdminUp, core.Healthy)
		s.wantVisit(cookie, moved)
	})
}

func TestSessionSurvivesAnOutageOfAllNodes(t *testing.T) {
	eachKindOfSession(t, func(t *testing.T, s *site, node core.NodeRef, cookie string) {
		s.begin(cookie)
		for s.x.End(core.StageConnect, core.FaultRefused, nil, s.now) == core.StepRetry && s.choose() == core.NoObstacle {
		}
		s.wantVisit(cookie, node) // all nodes are in backoff
		for ref := range core.NodeRef(3) {
			s.setNode(ref, core.AdminUp, core.Unhealthy)
		}
		s.wantVisit(cookie, node)
	})
}

func TestSessionIsNotRetriedElsewhereWhileItsNodeRuns(t *testing.T) {
	eachKindOfSession(t, func(t *testing.T, s *site, node core.NodeRef, cookie string) {
		s.begin(cookie)
		if action, _ := s.respond(lines("HTTP/1.1 503 Busy", "Retry-After: 1", "Content-Length: 0")); action != Forward {
			t.Errorf("HandleResponse of a busy 503 = %v, want Forward", action)
		}
		s.begin(cookie)
		s.x.Sent = true
		if s.x.End(core.StageHead, core.FaultReset, nil, s.now) != core.StepRetry || s.choose() != core.NoObstacle || s.x.Attempt.Node != node {
			t.Fatalf("after a reset the attempt is on node %d, want a retry on the session's node %d", s.x.Attempt.Node, node)
		}
		if s.x.End(core.StageConnect, core.FaultRefused, nil, s.now) != core.StepRetry || !s.choose().Parks() {
			t.Error("after a refused connection the request does not wait for its node")
		}
	})
}

func TestLearnedCookieIsReadLikeTheKey(t *testing.T) {
	s := newSite(t, core.MissingBalance)
	key := &s.route().Keys[0]
	key.Decode = true
	key.Lower = true
	key.Regexp = regexp.MustCompile(`^s:([^.]+)`)
	for i := range 50 {
		s.begin("s%3Aguest") // a login replaces the value
		node, _ := s.finish("Set-Cookie: theme=dark", fmt.Sprintf(`set-cookie: s="s%%3AUser%d.signature"; HttpOnly`, i))
		s.wantVisit(fmt.Sprintf("s:user%d.other", i), node)
	}
}

func TestUnknownSessionUsesTheTableAndMayBeRecalled(t *testing.T) {
	s := newSite(t, core.MissingSetCookie)
	s.pool.Nodes[0].Live.InFlight.Store(100)
	for i := range 30 {
		released := fmt.Sprintf("%032x", i) // a cookie that names no node
		s.wantVisit(released, s.pool.Table.Homes(nil, s.pool.Table.Hash.Sum([]byte(released)), nil)[0])
	}
	for cookie, want := range map[string]core.Obstacle{"unknown": core.KeyUnknown, strings.Repeat("0", 24) + ".123456789abc": core.NodeUnknown} {
		text := lines("GET / HTTP/1.1", "Host: h", "Cookie: s="+cookie)
		parse(t, h1.Request, text, &s.req)
		s.x.Accept(s.snap, &s.peer, &s.req, text, s.now, s.now)
		if got := s.choose(); got != want {
			t.Errorf("Choose for the cookie %s = %v, want %v", cookie, got, want)
		}
	}
}

func TestOldCookieDoesNotWaitForAForgottenNode(t *testing.T) {
	s := newSite(t, core.MissingSetCookie)
	s.now = s.now.Add(time.Hour)
	for range core.MinRemovedNodes {
		s.pool.Table.Roster = append(s.pool.Table.Roster, core.RosterNode{})
		s.pool.Nodes = append(s.pool.Nodes, core.NodeView{AdminState: core.AdminDown, Live: new(core.Live)})
	}
	for age, want := range map[int64]core.Obstacle{1: core.NodeUnknown, 60: core.NoObstacle} {
		text := lines("GET / HTTP/1.1", "Host: h", fmt.Sprintf("Cookie: s=%08x%016x.123456789abc", int64(s.now)/1e9-age, 0))
		parse(t, h1.Request, text, &s.req)
		s.x.Accept(s.snap, &s.peer, &s.req, text, s.now, s.now)
		if got := s.choose(); got != want {
			t.Errorf("Choose for a cookie that is %d s old = %v, want %v", age, got, want)
		}
	}
}

func TestForgedCookieReachesOnlyNodesInService(t *testing.T) {
	s := newSite(t, core.MissingSetCookie)
	s.setNode(0, core.AdminDown, core.Healthy)
	s.setNode(1, core.AdminUp, core.Unhealthy)
	for i, tag := range []core.CookieTag{s.pool.Nodes[0].Tag, s.pool.Nodes[1].Tag, 0, 1} {
		if node, set := s.visit(fmt.Sprintf("%024x.%012x", i, tag)); node != 2 || set == "" {
			t.Errorf("forged tag %x reached node %d and got the cookie %q, want node 2 and a new cookie", tag, node, set)
		}
	}
}

func TestOwnCookieDoesNotOverwriteAnExistingOne(t *testing.T) {
	s := newSite(t, core.MissingSetCookie)
	s.begin("", "Sec-Fetch-Site: cross-site", "Sec-Fetch-Dest: iframe")
	if _, set := s.finish(); set == "" {
		t.Error("without SameSite, a frame on another site got no cookie")
	}
	s.begin("", "Sec-Fetch-Site: cross-site", "Sec-Fetch-Dest: image")
	if _, set := s.finish(); set != "" {
		t.Errorf("an image for another site got the cookie %s, want none", set)
	}
	s.route().Cookie.SameSite = core.SameSiteLax
	s.begin("", "Sec-Fetch-Site: cross-site", "Sec-Fetch-Dest: iframe")
	if _, set := s.finish(); set != "" {
		t.Errorf("a cross-site request got the cookie %s, want none", set)
	}
	s.begin("")
	node, set := s.finish("Set-Cookie: s=mine")
	if set != "mine" {
		t.Errorf("the client got the cookie %q, want the application's value mine", set)
	}
	s.wantVisit("mine", node)
}

func TestCookieWithALifetimeIsRenewedWhileInUse(t *testing.T) {
	s := newSite(t, core.MissingSetCookie)
	s.route().Cookie.MaxAge = time.Hour
	node, cookie := s.visit("")
	s.now = s.now.Add(29 * time.Minute)
	s.wantVisit(cookie, node)
	s.now = s.now.Add(2 * time.Minute)
	again, renewed := s.visit(cookie)
	if again != node || renewed == "" {
		t.Fatalf("after half of MaxAge the session went to node %d with the cookie %q, want node %d and a renewed cookie", again, renewed, node)
	}
	s.wantVisit(renewed, node)
}

func TestSpareCookieCountsOnlyWhileTheMainOneIsAbsent(t *testing.T) {
	s := newSite(t, core.MissingSetCookie)
	s.route().Cookie.SameSite = core.SameSiteStrict
	s.begin("", "Sec-Fetch-Site: cross-site", "Sec-Fetch-Dest: document")
	first, main := s.finish()
	if main != "" || !s.x.flags.cookieWithheld {
		t.Fatalf("a link from another site got the main cookie %q, want only the spare", main)
	}
	spare := "Cookie: s-spare=" + string(s.x.Record.Key)
	for range 6 {
		s.begin("", spare)
		if node, set := s.finish(); node != first || set == "" {
			t.Fatalf("the spare led to node %d and the main cookie %q, want node %d and a cookie", node, set, first)
		}
	}
	other := (first + 1) % 3
	s.begin("", fmt.Sprintf("%s; s=%024x.%012x", spare, 1, s.pool.Nodes[other].Tag))
	if node, set := s.finish(); node != other || set != "" {
		t.Errorf("both cookies led to node %d and the new cookie %q, want the main one's node %d and none", node, set, other)
	}
}

// A proxy in front may remove the prefix of the cookie's path, so the path that Roost sees says nothing about the browser.
func TestRequestOutsideTheCookiesPathGetsTheMainCookie(t *testing.T) {
	s := newSite(t, core.MissingSetCookie)
	s.route().Cookie.Path = "/app"
	node, cookie := s.visit("")
	if cookie == "" {
		t.Fatal("a request for / got no main cookie, want one")
	}
	s.wantVisit(cookie, node)
}

func TestMainCookieReplacesTheSpare(t *testing.T) {
	for _, poolCookie := range []core.PoolCookie{0, 1} {
		s := newSite(t, core.MissingSetCookie)
		s.pool.Settings.PoolCookie = poolCookie
		s.route().Cookie = core.Cookie{SameSite: core.SameSiteStrict, MaxAge: 8 * time.Hour}
		s.begin("", "Sec-Fetch-Site: cross-site", "Sec-Fetch-Dest: document")
		first, _ := s.finish()
		s.begin("", "Cookie: s-spare="+string(s.x.Record.Key))
		text := lines("HTTP/1.1 200 OK", "Content-Length: 0")
		parse(t, h1.Response, text, &s.res)
		s.x.HandleResponse(&s.res, text, s.now)
		head := string(s.x.AppendResponse(nil, &s.res, text, s.now))
		const removal = "Set-Cookie: s-spare=; Max-Age=0; Path=/; HttpOnly; SameSite=Strict\r\n"
		if s.x.Attempt.Node != first || !strings.Contains(head, "Set-Cookie: s=") || !strings.Contains(head, removal) {
			t.Errorf("pool cookie %d: the spare led to node %d and the head\n%s\nwant node %d, the main cookie and %q", poolCookie, s.x.Attempt.Node, head, first, removal)
		}
	}
}
