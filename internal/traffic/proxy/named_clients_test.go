package proxy

import (
	"net/netip"
	"strings"
	"testing"

	"roost/internal/core"
	"roost/internal/testkit/budgettest"
	"roost/internal/traffic/route"
)

func networks(list string) core.Networks {
	var all []netip.Prefix
	for text := range strings.FieldsSeq(list) {
		all = append(all, netip.MustParsePrefix(text))
	}
	return core.NetworksOf(all...)
}

func TestAllowMustAdmitThePublicClientsThatAnUntrustedPeerNames(t *testing.T) {
	for _, c := range []struct{ peer, target, field, want string }{
		{"10.0.0.1", "/admin", "X-Other: 192.0.2.7", ""},
		{"10.0.0.1", "/admin", "X-Forwarded-For: 192.0.2.7", CodeUnlistedProxy},
		{"10.0.0.1", "/ADMIN/x", "X-Forwarded-For: 192.0.2.7", CodeUnlistedProxy},
		{"10.0.0.1", "/admin", "X-Forwarded-For: 203.0.113.1, 192.0.2.7:4711, 10.0.0.2", CodeUnlistedProxy},
		{"10.0.0.1", "/admin", "X-Real-IP: 2001:db8::7", CodeUnlistedProxy},
		{"10.0.0.1", "/admin", `Forwarded: proto=https;for="[2001:db8::7]:80"`, CodeUnlistedProxy},
		{"10.0.0.1", "/admin", "X-Forwarded-For: 203.0.113.1", ""},
		{"10.0.0.1", "/admin", "X-Forwarded-For: 192.168.0.7, 100.64.0.7, unknown", ""},
		{"10.0.0.1", "/", "X-Forwarded-For: 192.0.2.7", ""},
		{"192.0.2.7", "/admin", "X-Forwarded-For: 10.0.0.1", "address_forbidden"},
		{"198.51.100.1", "/admin", "X-Forwarded-For: 10.0.0.1, 198.51.100.2", ""},
		{"198.51.100.1", "/admin", "X-Forwarded-For: 192.0.2.7, 10.0.0.1", CodeUnlistedProxy},
		{"203.0.113.1", "/admin", "X-Forwarded-For: 192.0.2.7", ""},
		{"198.51.100.1", "/admin", "X-Forwarded-For: 192.0.2.7, 203.0.113.1", ""},
	} {
		admin := newRoute(t, "/admin/*", "")
		admin.Allow = networks("10.0.0.0/8 203.0.113.0/24")
		w := worldWith(t, admin)
		w.set().Trust = networks("198.51.100.0/24")
		w.peer.Addr = netip.MustParseAddr(c.peer)
		if got := w.accept(lines("GET "+c.target+" HTTP/1.1", "Host: h", c.field)); got.Code != c.want {
			t.Errorf("GET %s from %s with %s: reply %+v, want the code %q", c.target, c.peer, c.field, got, c.want)
		}
	}
}

func TestRequestThatNamesAStrangerStaysOnTheRouteOfItsPeer(t *testing.T) {
	for _, c := range []struct {
		name, peer string
		edit       func(*core.Route)
		status     int
	}{
		{"open", "10.0.0.1", func(*core.Route) {}, 403},
		{"open, for a public peer", "203.0.113.1", func(*core.Route) {}, 0},
		{"rate", "10.0.0.1", func(rt *core.Route) { withRate(rt, perMinute(9, false)) }, 403},
		{"block", "10.0.0.1", func(rt *core.Route) { rt.Reply = &core.Reply{Status: 404} }, 404},
		{"auth", "10.0.0.1", func(rt *core.Route) { rt.Auth = &core.Auth{Users: "users"} }, 403},
		{"allow for insiders", "10.0.0.1", func(rt *core.Route) { rt.Allow = networks("10.0.0.0/24") }, 403},
		{"allow for all", "10.0.0.1", func(rt *core.Route) { rt.Allow = networks("0.0.0.0/0 ::/0") }, 0},
	} {
		inner := newRoute(t, "/inner", "")
		inner.Match.Clients = networks("10.0.0.0/8 203.0.113.0/24")
		c.edit(inner)
		w := worldWith(t, inner)
		w.peer.Addr = netip.MustParseAddr(c.peer)
		reply := w.accept(lines("GET /inner HTTP/1.1", "Host: h", "X-Forwarded-For: 192.0.2.7"))
		if matches := w.x.Record.Route == inner; !matches || int(reply.Status) != c.status {
			t.Errorf("%s: route matches: %t, reply %+v; want a match, and status %d", c.name, matches, reply, c.status)
		}
	}
}

func TestCheckingNamedClientsAllocatesNothing(t *testing.T) {
	if budgettest.Delegate(t) {
		return
	}
	w := worldWith(t, withAllow(newRoute(t, "/*", "")))
	w.peer.Addr = netip.MustParseAddr("10.0.0.1")
	w.accept(lines("GET / HTTP/1.1", "Host: h", "X-Forwarded-For: unknown, 10.0.0.7", "Forwarded: for=_hidden"))
	if n := testing.AllocsPerRun(10, func() { route.Allows(w.x.Record.Route, &w.x.Request) }); n != 0 {
		t.Errorf("Allows makes %v allocations, want 0", n)
	}
}

func TestFieldsThatNameAnotherPathAreRemovedOnlyWhereAPathIsRestricted(t *testing.T) {
	text := lines("GET / HTTP/1.1", "Host: h", "X-Original-URL: /admin", "x_rewrite_url: /admin")
	if got := worldWith(t, withAllow(newRoute(t, "/admin/*", ""))).request(text); strings.Contains(got, "/admin") {
		t.Errorf("with a restriction, the node gets\n%swant neither field", got)
	}
	if got := worldWith(t, withRate(newRoute(t, "/*", ""), perMinute(9, false))).request(text); strings.Count(got, "/admin") != 2 {
		t.Errorf("with only a rate limit, the node gets\n%swant both fields", got)
	}
}
