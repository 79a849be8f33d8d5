package proxy

import (
	"fmt"
	"math/rand/v2"
	"net/netip"
	"net/url"
	"path"
	"regexp"
	"strings"
	"testing"
	"unsafe"

	"roost/internal/core"
	"roost/internal/testkit/budgettest"
	"roost/internal/traffic/rate"
	"roost/internal/traffic/route"
)

// newRoute returns a route to the world's pool. pattern and rewrite may be empty.
func newRoute(t testing.TB, pattern, rewrite string) *core.Route {
	rt := &core.Route{Name: pattern, PoolID: "p"}
	var err error
	if pattern != "" {
		err = route.AddPattern(&rt.Match, pattern)
	}
	if err == nil && rewrite != "" {
		rt.Rewrite, err = route.ParseRewrite(rewrite, &rt.Match)
	}
	if err != nil {
		t.Fatal(err)
	}
	return rt
}

func withAllow(rt *core.Route) *core.Route {
	rt.Allow = []netip.Prefix{netip.MustParsePrefix("10.0.0.0/8")}
	return rt
}

func withRespond(rt *core.Route) *core.Route {
	rt.PoolID = ""
	rt.Reply = &core.Reply{Status: 410}
	return rt
}

func withRate(rt *core.Route, limits ...core.Rate) *core.Route {
	rt.Rates = limits
	return rt
}

func inOtherPool(rt *core.Route) *core.Route {
	rt.PoolID = "other"
	return rt
}

// worldWith returns a world with the given routes, followed by one for all other requests.
func worldWith(t testing.TB, routes ...*core.Route) *world {
	w := newWorld(t)
	w.limit()
	w.x.Env.Scratch.Text = func(b []byte) string { return unsafe.String(unsafe.SliceData(b), len(b)) }
	w.setRoutes(routes...)
	return w
}

func (w *world) setRoutes(routes ...*core.Route) {
	routes = append(routes, newRoute(w.t, "", ""))
	rate.Compile(routes)
	route.MarkRewrites(routes)
	route.MarkPathFields(routes, routes)
	w.snap.Listeners[0].Routes, w.set().Restricted = routes, true
}

func (w *world) get(target string) LocalReply {
	return w.accept(lines("GET "+target+" HTTP/1.1", "Host: h"))
}

func TestComparingInputsAndDecodingSlashesDoNotAllocate(t *testing.T) {
	if budgettest.Delegate(t) {
		return
	}
	exception := newRoute(t, "/{name}", "")
	if err := route.AddPattern(&exception.Match, "/{scope}/{name}"); err != nil {
		t.Fatal(err)
	}
	exception.Match.Query = []core.FieldMatch{{Name: "action", Exact: "view"}}
	w := worldWith(t, exception, withAllow(newRoute(t, "", "")))
	w.set().Inputs = route.IndexInputs(w.snap.Listeners[0].Routes)
	for target, want := range map[string]string{"/@a%2Fb?action=view&a=1&a=2": "", "/a?action=view&action=delete": "value_ambiguous"} {
		if got := w.get(target).Code; got != want {
			t.Fatalf("GET %s: reply %q, want %q", target, got, want)
		}
		if allocs := testing.AllocsPerRun(100, func() { w.x.Accept(w.snap, &w.peer, w.x.head, w.x.text, 1, 1) }); allocs > 0 {
			t.Errorf("GET %s allocates %v times, want 0", target, allocs)
		}
	}
}

func TestAllowRateAndRespondCoverTheSameSpellings(t *testing.T) {
	params := regexp.MustCompile(`;[^/]*`)
	readings := []func(string) string{ // ways in which a node may normalize a path, in any order
		func(p string) string { decoded, _ := url.PathUnescape(p); return decoded },
		func(p string) string { return strings.ReplaceAll(p, `\`, "/") },
		func(p string) string { return params.ReplaceAllString(p, "") },
		func(p string) string { before, _, _ := strings.Cut(p, "?"); return before },
		func(p string) string { return strings.TrimSuffix(p, "/") },
		strings.ToLower,
		path.Clean,
	}
	patterns := [][2]string{{"/a", `^/a$`}, {"/a/", `^/a/$`}, {"/a/*", `^/a(/|$)`}, {"/a/b", `^/a/b$`}, {"/(a|b)/{x}/b", `^/[ab]/[^/]+/b$`}}
	neighbors := [][2]string{{"/x/*", ""}, {"/x/*", "/*"}, {"/x/{one}", "/{one}"}, {"/x/{one}/*", "/{one}/*"}}
	pieces := []string{"/", "/", "/a", "/a", "/b", "/x", "/A", "/%61", ".", "/..", "/.", "%2F", "%252F", `\`, ";p", "%3B", "%3F", "%20", "/%252e%252e"}
	const seed = 1
	rnd := rand.New(rand.NewPCG(seed, 0))
	allow := worldWith(t)
	respond := worldWith(t)
	limit := worldWith(t)
	covered := 0
	rewritten := 0
	for round := range 200 {
		pattern, neighbor := patterns[rnd.IntN(len(patterns))], neighbors[rnd.IntN(len(neighbors))]
		isRestricted := regexp.MustCompile(pattern[1])
		neighborFirst := rnd.IntN(2) == 0
		install := func(w *world, restricted *core.Route) {
			routes := []*core.Route{restricted, newRoute(t, neighbor[0], neighbor[1])}
			if neighborFirst {
				routes[0], routes[1] = routes[1], routes[0]
			}
			w.setRoutes(routes...)
		}
		limited := withRate(newRoute(t, pattern[0], ""), perMinute(1, false))
		install(allow, withAllow(newRoute(t, pattern[0], "")))
		install(respond, withRespond(newRoute(t, pattern[0], "")))
		install(limit, limited)
		limit.x.Rates.Limiter.Take(limited, false, rate.Client(limit.peer.Addr), 0) // empties the bucket
		for range 200 {
			target := []string{"/", "/a", "/x/", "/x/a"}[rnd.IntN(4)]
			for range rnd.IntN(5) {
				target += pieces[rnd.IntN(len(pieces))]
			}
			about := fmt.Sprintf("seed %d, round %d: %s with %s and %q (first: %t)", seed, round, target, pattern[0], neighbor, neighborFirst)
			got := [3]uint16{allow.get(target).Status, respond.get(target).Status, limit.get(target).Status}
			if got == [3]uint16{403, 410, 429} {
				covered++
				if limit.x.Record.Route.Rewrite != nil {
					rewritten++
				}
				continue
			}
			if got[0] != got[1] || got[0] != got[2] {
				t.Fatalf("%s: statuses with allow, respond and rate = %v, want [403 410 429] or three equal ones", about, got)
			}
			if got[0] != 0 {
				continue
			}
			seen := string(allow.x.appendTarget(nil))
			for range 6 {
				seen = readings[rnd.IntN(len(readings))](seen)
				if isRestricted.MatchString(seen) {
					t.Fatalf("%s: request was forwarded, want it refused because a node may read its path as %s", about, seen)
				}
			}
		}
	}
	if covered < 1000 || rewritten < 100 {
		t.Errorf("%d random requests were restricted and %d of them rewritten, want at least 1000 and 100 for useful coverage", covered, rewritten)
	}
}

func TestRestrictionsAfterARewrite(t *testing.T) {
	at := func(pattern string) *core.Route { return newRoute(t, pattern, "") }
	push := func() *core.Route { return newRoute(t, "/push/*", "/*") }
	for name, c := range map[string]struct {
		routes []*core.Route
		target string
		want   uint16
	}{
		"same pool":                   {[]*core.Route{withAllow(at("/admin/*")), push()}, "/push/admin/x", 403},
		"other pool":                  {[]*core.Route{withAllow(at("/admin/*")), inOtherPool(push())}, "/push/admin/x", 0},
		"respond before another pool": {[]*core.Route{withRespond(at("/admin/*")), inOtherPool(push())}, "/push/admin/x", 0},
		"earlier exception":           {[]*core.Route{at("/admin/public/*"), withAllow(at("/admin/*")), push()}, "/push/admin/public/x", 0},
		"exception in another pool":   {[]*core.Route{inOtherPool(at("/admin/x")), withAllow(at("/admin/*")), push()}, "/push/admin/x", 403},
		"restriction of all paths":    {[]*core.Route{withAllow(at("/admin")), push(), withRespond(at("/*")), withAllow(at(""))}, "/push/x", 0},
		"earlier fixed rewrite":       {[]*core.Route{newRoute(t, "/up", "/admin/up"), withAllow(at("/admin/*"))}, "/up", 0},
		"earlier fixed prefix":        {[]*core.Route{newRoute(t, "/pub/*", "/admin/pub/*"), withAllow(at("/admin/*"))}, "/pub/x", 0},
		"later fixed rewrite":         {[]*core.Route{withAllow(at("/admin/*")), newRoute(t, "/up", "/admin/up")}, "/up", 403},
	} {
		if got := worldWith(t, c.routes...).get(c.target).Status; got != c.want {
			t.Errorf("%s: GET %s: status %d, want %d (0 means forwarded)", name, c.target, got, c.want)
		}
	}
}

func TestRestrictionAfterARewriteReadsTheBody(t *testing.T) {
	for body, want := range map[string]string{`{"model":"big"}`: "/v1/*", `{"model":"small"}`: "/ai/*"} {
		big := withAllow(newRoute(t, "/v1/*", ""))
		big.Match.JSON = []core.MemberMatch{{Path: "model", Values: []string{"big"}}}
		lv := &worldWith(t, big, newRoute(t, "/ai/*", "/v1/*")).snap.Listeners[0]
		r := &core.Request{Method: "POST", Target: "/ai/chat"}
		if _, needsBody := route.MatchHead(lv, r, false); !needsBody {
			t.Fatal("MatchHead: needsBody = false, want true")
		}
		var scan route.BodyScan
		scan.ResetForMatch(lv, r, false)
		scan.Write([]byte(body))
		scan.End()
		if got := route.MatchBody(lv, r, false, &scan).Name; got != want {
			t.Errorf("MatchBody(%s) = route %s, want %s", body, got, want)
		}
	}
}

func TestOtherSpellingsShareABucketAndKeepTheirRoute(t *testing.T) {
	w := worldWith(t, withRate(newRoute(t, "/login", ""), perMinute(2, false)))
	if reply := w.get("/login/"); reply.Status != 0 || w.x.Record.Route.Rates != nil {
		t.Errorf("GET /login/: reply %+v from route %q, want it forwarded by the route without a rate limit", reply, w.x.Record.Route.Name)
	}
	if got, want := w.statuses("192.0.2.7 /login", "192.0.2.7 //login", "192.0.2.7 /logins", "::1 //login"), "[0 429 0 0]"; got != want {
		t.Errorf("statuses for spellings of /login = %s, want %s (0 means forwarded)", got, want)
	}
}

func TestOtherSpellingsCountByKeyUnlessItIsInThePath(t *testing.T) {
	for from, want := range map[core.KeySource]string{core.FromQuery: "[0 429 0 0]", core.FromPath: "[0 0 429 429]"} {
		limited := withRate(newRoute(t, "/api", ""), perMinute(1, true))
		limited.Keys = []core.KeyProgram{{Ops: []core.KeyOp{{From: from, Name: "org"}}}}
		if got := worldWith(t, limited).statuses("::1 /api?org=a", "192.0.2.1 //api?org=a", "192.0.2.1 /api/?org=b", "192.0.2.1 /API?org=c"); got != want {
			t.Errorf("key from %v: statuses = %s, want %s (0 means forwarded)", from, got, want)
		}
	}
}

func TestRequestRefusedByOneOfSeveralRoutesCountsAgainstNone(t *testing.T) {
	w := worldWith(t, withRate(newRoute(t, "/a", ""), perMinute(1, false)), withRate(newRoute(t, "/b", ""), perMinute(1, false)),
		withRate(newRoute(t, "", ""), perMinute(1, false)))
	if got, want := w.statuses("::1 /b", "::1 /a/../b", "::1 /a", "::1 /c"), "[0 429 0 0]"; got != want {
		t.Errorf("statuses for /b, /a/../b, /a and /c = %s, want %s (0 means forwarded)", got, want)
	}
}

func TestRefusalAfterARewriteLogsNoCapturedSecret(t *testing.T) {
	w := worldWith(t, withAllow(newRoute(t, "/admin", "")), newRoute(t, "/t/{token}/*", "/*"))
	if reply := w.get("/t/hush/admin"); reply.Status != 403 || w.x.Record.Target != "" {
		t.Errorf("GET /t/hush/admin: reply %+v, Record.Target = %q; want 403 and no target", reply, w.x.Record.Target)
	}
}

func TestRemovedPrefixIsRedirectedToItsSlash(t *testing.T) {
	w := worldWith(t, newRoute(t, "/code/*", "/*"), newRoute(t, "/v1/*", "/v2/*"), newRoute(t, "/{user}/lab/*", "/*"))
	for request, want := range map[string]string{
		"GET /code": "/code/", "HEAD /%63ode?a=/": "/%63ode/?a=/", "GET /ann/lab": "/ann/lab/",
		"GET /code/": "", "GET /code/x": "", "POST /code": "", "GET /v1": "", `GET /\evil.example/lab`: "",
	} {
		reply := w.accept(lines(request+" HTTP/1.1", "Host: h"))
		if want == "" {
			if reply.Status != 0 {
				t.Errorf("%s: local reply %+v, want the request forwarded", request, reply)
			}
		} else if got := string(w.x.AppendReply(nil, reply, noon)); reply.Status != 307 || !strings.Contains(got, "Location: "+want+"\r\n") {
			t.Errorf("%s: reply = %q, want a 307 to %s", request, got, want)
		}
	}
}

func TestCheckingOtherRoutesAllocatesNothing(t *testing.T) {
	if budgettest.Delegate(t) {
		return
	}
	w := worldWith(t, withRate(newRoute(t, "/login", ""), perMinute(1000, false)), newRoute(t, "/push/*", "/*"))
	for _, target := range []string{"/other", "//login", "/push/other", "/push/login"} {
		text := lines("GET "+target+" HTTP/1.1", "Host: h")
		w.accept(text)
		if n := testing.AllocsPerRun(100, func() { w.x.Accept(w.snap, &w.peer, &w.req, text, noon, noon) }); n != 0 {
			t.Errorf("Accept of %s: %v allocations, want 0", target, n)
		}
	}
}
