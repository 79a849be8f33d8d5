package proxy

import (
	"fmt"
	"regexp"
	"strings"
	"testing"
	"time"

	"roost/internal/core"
	"roost/internal/traffic/pick"
	"roost/internal/traffic/pick/retry"
	"roost/internal/traffic/pick/sticky"
)

func TestSessionOutlastsARestartOfItsNode(t *testing.T) {
	eachKindOfSession(t, func(t *testing.T, s *site, node core.NodeRef, cookie string) {
		s.setNode(node, core.AdminUp, core.Unhealthy)
		s.pool.Nodes[node].InGrace = true
		s.pool.Liveness = &core.Liveness{Dead: []uint64{1 << node}}
		s.pool.Seal()
		s.wantVisit(cookie, node)
		s.begin(cookie)
		s.now = s.now.Add(2 * SessionWait) // as in a long poll
		s.x.End(core.StageHead, core.FaultReset, nil, s.now)
		s.choose()
		for range 4 {
			if step, r := s.x.End(core.StageConnect, core.FaultRefused, nil, s.now), s.choose(); step != core.StepRetry || !r.Parks() {
				t.Fatalf("after a refused connection: step %v and obstacle %v, want the request to wait", step, r)
			}
			s.now = s.now.Add(retry.RestTime)
			if r := s.choose(); r != core.NoObstacle {
				t.Fatalf("Choose after the rest = %v, want a node", r)
			}
		}
		if got, set := s.finish(); got != node || set != "" {
			t.Errorf("the request went to node %d and got the cookie %q, want node %d and no new cookie", got, set, node)
		}
	})
}

func TestSharedCookieKeepsItsValue(t *testing.T) {
	for _, foreign := range []bool{false, true} {
		s := newSite(t, core.MissingSetCookie)
		s.pool.Settings.PoolCookie = 0x1234abcd
		s.route().Cookie.MaxAge = time.Hour
		_, cookie := s.visit("")
		if foreign {
			cookie = cookie[:25] + "123456789abc"
		}
		node, first := s.visit(cookie)
		s.setNode(node, core.AdminUp, core.Unhealthy)
		moved, second := s.visit(cookie)
		if moved == node || (first != "" && first != cookie) || second != cookie {
			t.Fatalf("foreign %t: nodes %d and %d set the cookies %q and %q, want two nodes and no new value", foreign, node, moved, first, second)
		}
		s.setNode(node, core.AdminUp, core.Healthy)
		for range 3 {
			s.wantVisit(cookie, moved)
			s.now = s.now.Add(31 * time.Minute)
			if _, renewed := s.visit(cookie); renewed != cookie {
				t.Errorf("foreign %t: renewed cookie = %q, want %q", foreign, renewed, cookie)
			}
		}
	}
}

func TestConnectionStaysOnItsBusyHomeInAnImpliedCache(t *testing.T) {
	for _, keepsConnections := range []bool{true, false} {
		s := newSite(t, core.MissingClientIP)
		s.pool.Settings.Keeps = core.KeepsCache
		s.pool.Seal()
		s.route().KeepsConnections = keepsConnections
		s.snap.Listeners[0].Settings.Upgrades = []string{"websocket"}
		home, _ := s.visit("")
		s.pool.Nodes[home].Live.InFlight.Store(1000)
		s.pool.Live.InFlight.Store(1000)
		if node, _ := s.visit(""); node == home {
			t.Errorf("a request stayed on the busy node %d", home)
		}
		s.begin("", "Connection: Upgrade", "Upgrade: websocket")
		if stays := s.x.Attempt.Node == home; stays != keepsConnections {
			t.Errorf("with KeepsConnections: %t, a WebSocket stays at home: %t", keepsConnections, stays)
		}
		s.begin("", "Accept: text/event-stream")
		if stays := s.x.Attempt.Node == home; stays != keepsConnections {
			t.Errorf("with KeepsConnections: %t, an event stream stays at home: %t", keepsConnections, stays)
		}
	}
}

func TestCookieForFramesIsSetPartitionedAndPlain(t *testing.T) {
	s := newSite(t, core.MissingSetCookie)
	s.route().Cookie.SameSite = core.SameSiteNone
	_, cookie := s.visit("")
	const attributes = "; Path=/; HttpOnly; SameSite=None; Secure"
	want := `Set-Cookie: s="` + cookie + `"` + attributes + "; Partitioned\r\nSet-Cookie: s=" + cookie + attributes + "\r\n"
	if got := string(s.x.appendCookie(nil, 0)); !strings.HasSuffix(got, want) {
		t.Errorf("appendCookie = %q, want it to end in %q", got, want)
	}
}

func TestPlainCookiePrecedesItsPartitionedCopy(t *testing.T) {
	s := newSite(t, core.MissingSetCookie)
	a := string(sticky.AppendValue(nil, s.pool, 0, 1, int64(s.now)))
	b := string(sticky.AppendValue(nil, s.pool, 1, 1, int64(s.now)))
	for format, want := range map[string]core.NodeRef{
		`"%s"; s=%s`:   1,
		`%s; s="%s"`:   0,
		`"%s"; t=%s`:   0,
		`"%s"; s="%s"`: 0, // browsers send the cookie with the longest path first
		`%s; s=%s`:     0,
	} {
		s.wantVisit(fmt.Sprintf(format, a, b), want)
	}
}

// visitWithPoolCookie is like visit, but sends and returns the value of the pool's cookie.
func (s *site) visitWithPoolCookie(shared, own string) (node core.NodeRef, newOwn string) {
	s.t.Helper()
	node, set := s.visit(shared + "; roost-1234abcd=" + own)
	if set == "" {
		return node, ""
	}
	m := regexp.MustCompile(`Set-Cookie: roost-1234abcd=([^;]*)`).FindSubmatch(s.x.appendCookie(nil, 0))
	if set != shared || m == nil {
		s.t.Fatalf("the response set %q and %q, want the unchanged value %q and the pool's cookie", set, m, shared)
	}
	return node, string(m[1])
}

func TestPoolCookieCarriesAFailoverToAnotherBalancer(t *testing.T) {
	balancer := func() *site {
		s := newSite(t, core.MissingSetCookie)
		s.pool.Settings.PoolCookie = 0x1234abcd
		return s
	}
	first := balancer()
	second := balancer()
	third := balancer()
	failed, shared := first.visit("")
	second.wantVisit(shared, failed)
	first.setNode(failed, core.AdminUp, core.Unhealthy)
	first.now = first.now.Add(time.Minute)
	moved, own := first.visitWithPoolCookie(shared, "")
	first.setNode(failed, core.AdminUp, core.Healthy)
	third.route().OnMissing = core.MissingBalance // as in a route that inherits the key
	for i, s := range []*site{first, second, third} {
		for _, minute := range []time.Duration{2, 3} {
			s.now = noon.Add(minute * time.Minute)
			if node, set := s.visitWithPoolCookie(shared, own); node != moved || set != "" {
				t.Errorf("balancer %d chose node %d and set %q, want node %d and no cookie", i, node, set, moved)
			}
		}
		s.wantVisit(shared, moved) // a client or a CDN may drop the pool's cookie
	}

	// A peer moves the session back, and the client does not store the new cookie.
	pick.Bind(first.pool, first.pool.Table.Hash.Sum([]byte(shared)), failed, first.now)
	if node, set := first.visitWithPoolCookie(shared, own); node != failed || set == "" {
		t.Errorf("after a later move: node %d and the cookie %q, want node %d and a new cookie", node, set, failed)
	}

	later := string(sticky.AppendValue(nil, second.pool, failed, 1, int64(second.now)))
	if node, _ := second.visitWithPoolCookie(later, own); node != failed {
		t.Errorf("a new session with the pool's cookie of an earlier one reached node %d, want %d", node, failed)
	}
}

func TestPublicResponseGetsNoCookieOnlyOnARouteThatInheritsIt(t *testing.T) {
	for fields, isPublic := range map[string]bool{
		"Cache-Control: public, max-age=31536000":                true,
		"cache-control: Public":                                  true,
		"Cache-Control: max-age=600":                             true,
		"Cache-Control: no-transform|Cache-Control: s-maxage=60": true,
		"A: b":                                          false,
		"Cache-Control: max-age=0":                      false,
		"Cache-Control: no-cache":                       false,
		"Cache-Control: max-age=60, private":            false,
		"Cache-Control: public|Cache-Control: no-store": false,
		`Cache-Control: community="a, public"`:          false,
		"Cache-Control: public|Set-Cookie: cart=1":      false,
	} {
		for _, inherits := range []bool{false, true} {
			s := newSite(t, core.MissingSetCookie)
			s.route().InheritsCookie = inherits
			s.begin("")
			_, cookie := s.finish(strings.Split(fields, "|")...)
			isPrivate := strings.Contains(string(s.x.appendCookie([]byte(lines(strings.Split(fields, "|")...)), 0)), "Cache-Control: private")
			if want := !(inherits && isPublic); (cookie != "") != want || isPrivate != want {
				t.Errorf("%s, inherited: %t: the response has the cookie %q, and is private: %t; want both: %t", fields, inherits, cookie, isPrivate, want)
			}
		}
	}
}
