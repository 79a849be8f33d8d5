package route

import (
	"math/rand/v2"
	"net/netip"
	"slices"
	"testing"

	"roost/internal/core"
)

// Wherever a route with allow would refuse a client, the same route with auth instead must authenticate the client.
func TestAuthCoversTheSameRequestsAsAllow(t *testing.T) {
	auth := &core.Auth{Users: "file"}
	covered := 0
	for seed := range uint64(1000) {
		random := rand.New(rand.NewPCG(seed, 4))
		withAllow := &core.ListenerView{Settings: core.ListenerSettings{Restricted: true}}
		withAuth := &core.ListenerView{Settings: withAllow.Settings}
		for range oneOf(random, 2, 5, 12) {
			rt := randomRoute(t, random)
			rt.Auth = nil
			twin := *rt
			if rt.Allow != nil {
				twin.Allow = nil
				twin.Auth = auth
			}
			withAllow.Routes = append(withAllow.Routes, rt)
			withAuth.Routes = append(withAuth.Routes, &twin)
		}
		MarkRewrites(withAllow.Routes)
		MarkRewrites(withAuth.Routes)
		for range 30 {
			r := request("POST", "a.h", randomPath(random), nil)
			r.Client = netip.MustParseAddr("192.0.2.7")
			beforeRedirect := random.IntN(5) == 0
			refusing := MatchBody(withAllow, r, beforeRedirect, nil)
			own := MatchBody(withAuth, r, beforeRedirect, nil)
			if own == nil || refusesAll(own) {
				continue
			}
			authenticated := own.Auth != nil
			if !authenticated && r.Covered {
				authenticated = slices.ContainsFunc(AppendCovering(nil, withAuth, r, beforeRedirect, nil), func(rt *core.Route) bool { return rt.Auth != nil })
				covered++
			}
			if want := refusing == nil || refusing.Allow != nil; authenticated != want {
				t.Fatalf("seed %d, %s: authenticated = %t, want %t because the listener with allow matches %+v", seed, r.Target, authenticated, want, refusing)
			}
		}
	}
	if covered == 0 {
		t.Error("no random request was covered by another route, want some for useful coverage")
	}
}

func TestRedirectToHTTPSPrecedesTheAuthOfRoutesThatDoNotNameTheListener(t *testing.T) {
	admin := routeFor(t, "/admin/*")
	named := routeFor(t, "/*")
	admin.Auth = &core.Auth{Users: "file"}
	named.NamesListener = true
	for target, want := range map[string]*core.Route{"/x": named, "/admin/x": nil, "/ADMIN/x": nil} {
		if got := MatchBeforeRedirect(listenerWith(admin, named), request("GET", "h", target, nil)); got != want {
			t.Errorf("MatchBeforeRedirect(%s) = %+v, want %+v", target, got, want)
		}
	}
}

func TestCoveringLimitIgnoresAKeyThatAuthSupplies(t *testing.T) {
	key, err := ParseKey("header:X-Org", Scope{})
	if err != nil {
		t.Fatal(err)
	}
	rt := &core.Route{Keys: []core.KeyProgram{key}, Rates: []core.Rate{{ByKey: true}}, Auth: &core.Auth{PoolID: "login", Copy: []string{"X-Org"}}}
	r := &core.Request{Fields: [core.MaxRouteFields]string{"another tenant"}, Present: 1}
	if got, ok := CoveringKey(rt, r, nil, 0); ok {
		t.Errorf("CoveringKey = %q, which the client supplied; want no key", got)
	}
}
