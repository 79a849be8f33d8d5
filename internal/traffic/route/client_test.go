package route

import (
	"fmt"
	"math/rand/v2"
	"net/netip"
	"slices"
	"strings"
	"testing"

	"roost/internal/core"
)

const (
	officeClient = "10.1.2.3"
	publicClient = "192.0.2.7"
)

func networksOf(list string) core.Networks {
	var networks []netip.Prefix
	for text := range strings.FieldsSeq(list) {
		networks = append(networks, netip.MustParsePrefix(text))
	}
	return core.NetworksOf(networks...)
}

func officeRoute(t *testing.T, patterns ...string) *core.Route {
	rt := routeFor(t, patterns...)
	rt.Name = "office"
	rt.Match.Clients = networksOf("10.1.0.0/16")
	return rt
}

func requestFrom(client, target string) *core.Request {
	r := request("GET", "h", target, nil)
	r.Client, _ = netip.ParseAddr(client) // the zero value stands for a client on a unix socket
	return r
}

func TestUnlistedClientsFallThroughToLaterRoutes(t *testing.T) {
	rt := &core.Route{Name: "listed", Match: core.Match{Clients: networksOf("10.0.0.0/8 fe80::/10")}}
	for client, want := range map[string]string{
		"10.0.0.1": "listed", "::ffff:10.0.0.1": "listed", "fe80::1%eth0": "listed", "11.0.0.0": "last", "::10.0.0.1": "last", "": "last",
	} {
		for _, index := range []*core.ValueIndex{nil, indexValues(listenerWith(rt).Routes, 0)} {
			lv := listenerWith(rt)
			lv.ByValue = index
			if got := Match(lv, requestFrom(client, "/")).Name; got != want {
				t.Errorf("Match for the client %q = route %s, want %s (indexed: %t)", client, got, want, index != nil)
			}
		}
	}
}

func TestBlockedClientIsRefusedForOtherSpellingsAndRewrites(t *testing.T) {
	blocked := officeRoute(t, "/admin/*")
	blocked.Reply = &core.Reply{Status: 403}
	app := routeFor(t, "/app/*")
	app.Rewrite, _ = ParseRewrite("/*", &app.Match)
	lv := listenerWith(routeFor(t, "/{page}"), blocked, app)
	MarkRewrites(lv.Routes)
	for _, target := range []string{"/admin/x", "//ADMIN/x", "/x/../admin/x", "/admin%2Fx", "/app/admin/x"} {
		if Match(lv, requestFrom(officeClient, target)) != blocked || Match(lv, requestFrom(publicClient, target)) == blocked {
			t.Errorf("%s must match the blocking route for the client %s, and not for %s", target, officeClient, publicClient)
		}
	}
}

func TestEarlierClientRouteExemptsFromRestriction(t *testing.T) {
	const spellings = "/admin/x /ADMIN/x //admin/x /admin%2Fx /x/../admin /admin/a/..%2Fb /app/admin/x /app/ADMIN/x"
	for name, restrict := range map[string]func(*core.Route){
		"allow":   func(rt *core.Route) { rt.Allow = networksOf("172.16.0.0/12") },
		"auth":    func(rt *core.Route) { rt.Auth = &core.Auth{} },
		"rate":    func(rt *core.Route) { rt.Rates = []core.Rate{{}} },
		"respond": func(rt *core.Route) { rt.Reply = &core.Reply{Status: 403} },
	} {
		closed := routeFor(t, "/admin/*", "/metrics")
		app := routeFor(t, "/app/*")
		restrict(closed)
		app.Rewrite, _ = ParseRewrite("/*", &app.Match)
		office := officeRoute(t, "/login", "/admin/*")
		lv := listenerWith(routeFor(t, "/{page}/"), office, closed, app)
		MarkRewrites(lv.Routes)
		check := func(client, targets string, want bool) {
			t.Helper()
			for target := range strings.FieldsSeq(targets) {
				r := requestFrom(client, target)
				if got := Match(lv, r) == closed || slices.Contains(AppendCovering(nil, lv, r, false, nil), closed); got != want {
					t.Errorf("%s: %s from %s: restricted = %t, want %t", name, target, client, got, want)
				}
			}
		}
		check(officeClient, spellings+" /admin%2Fx/", false)
		check(publicClient, spellings+" /admin%2Fx/", true)
		check(officeClient, "/metrics /METRICS /admin/../metrics /admin/..%2Fmetrics /login/../metrics /app/metrics", true)

		office.PoolID = "staging" // the office still has no access to /admin in the first pool
		check(officeClient, strings.TrimPrefix(spellings, "/admin/x"), true)
	}
}

func TestOtherSpellingsCountOnlyAgainstTheLimitOfTheClient(t *testing.T) {
	office := officeRoute(t, "/login")
	public := routeFor(t, "/login")
	office.Rates = []core.Rate{{Count: 100}}
	public.Rates = []core.Rate{{Count: 5}}
	lv := listenerWith(office, public)
	for client, want := range map[string]*core.Route{officeClient: office, publicClient: public} {
		if got := AppendCovering(nil, lv, requestFrom(client, "/login/"), false, nil); !slices.Equal(got, []*core.Route{want}) {
			t.Errorf("client %s: AppendCovering returned %d routes, want only the route %s", client, len(got), want.Name)
		}
	}
}

func TestBodyIsHeldOnlyForClientsOfJSONRoute(t *testing.T) {
	office := officeRoute(t)
	office.Match.JSON = []core.MemberMatch{modelIs("big")}
	for client, want := range map[string]bool{officeClient: true, publicClient: false} {
		if _, got := MatchHead(listenerWith(office), requestFrom(client, "/"), false); got != want {
			t.Errorf("MatchHead for the client %s: needsBody = %t, want %t", client, got, want)
		}
	}
}

func TestClientIndexAgreesWithLinearSearch(t *testing.T) {
	tooWide := 0
	for seed := range uint64(200) {
		random := rand.New(rand.NewPCG(seed, 3))
		address := func() netip.Addr {
			if random.IntN(4) == 0 {
				return netip.AddrFrom16([16]byte{0x20, 15: byte(random.IntN(256))})
			}
			return netip.AddrFrom4([4]byte{10, 0, 0, byte(random.IntN(256))})
		}
		plain := &core.ListenerView{Settings: core.ListenerSettings{Restricted: true}}
		for range oneOf(random, 5, 20, 200) {
			var networks []netip.Prefix
			for range oneOf(random, 0, 1, 1, 1, 1, 4) {
				a := address()
				networks = append(networks, netip.PrefixFrom(a, a.BitLen()-random.IntN(10)))
			}
			rt := randomRoute(t, random)
			rt.Match.JSON = nil
			rt.Match.Clients = core.NetworksOf(networks...)
			rt.Match.Query = oneOf(random, nil, nil, []core.FieldMatch{{Name: "q", Exact: oneOf(random, "a", "b")}})
			plain.Routes = append(plain.Routes, rt)
		}
		MarkRewrites(plain.Routes)
		indexed := *plain
		indexed.ByValue = indexValues(plain.Routes, random.IntN(3))
		if seed&1 == 0 {
			indexed.ByHost = indexHosts(plain.Routes, 0)
		}
		if seed&2 == 0 {
			indexed.ByPath = indexPaths(plain.Routes)
		}
		if x := indexed.ByValue; x != nil && slices.ContainsFunc(x.Indexes[x.AnyClient.From:x.AnyClient.To], func(i uint32) bool { return plain.Routes[i].Match.Clients != nil }) {
			tooWide++
		}
		for range 40 {
			r := request("POST", oneOf(random, "a.h", "B.h:80", "other"), randomPath(random)+oneOf(random, "", "?q=a"), nil)
			r.Client = oneOf(random, address(), address(), netip.AddrFrom16(address().As16()), netip.Addr{})
			beforeRedirect := random.IntN(5) == 0
			if got, want := searchResults(&indexed, *r, beforeRedirect, nil), searchResults(plain, *r, beforeRedirect, nil); got != want {
				t.Fatalf("seed %d, %s%s from %s: the index finds\n%s\nwant, as in a linear search:\n%s", seed, r.Host, r.Target, r.Client, got, want)
			}
		}
	}
	if tooWide == 0 {
		t.Error("no random listener had more nested networks than the index has layers, want some for useful coverage")
	}
}

// listenerWithClients returns n routes for one network each, a route for a network around them, and one for
// all other clients.
func listenerWithClients(n int) *core.ListenerView {
	var routes []*core.Route
	for i := range n {
		routes = append(routes, &core.Route{Match: core.Match{Clients: networksOf(fmt.Sprintf("10.%d.%d.0/24", i/256, i%256))}})
	}
	lv := listenerWith(append(routes, &core.Route{Match: core.Match{Clients: networksOf("10.0.0.0/8")}})...)
	lv.ByValue = IndexValues(lv.Routes)
	return lv
}

func TestClientIndexSkipsTheRoutesOfOtherNetworks(t *testing.T) {
	if listenerWithClients(fewValues-1).ByValue != nil {
		t.Errorf("IndexValues built an index for only %d routes, want nil", fewValues)
	}
	lv := listenerWithClients(5000)
	for client, want := range map[string]string{"10.16.1.9": "[4097 5000 5001]", "10.200.0.1": "[5000 5001]", publicClient: "[5001]"} {
		r := requestFrom(client, "/")
		if n := testing.AllocsPerRun(10, func() { Match(lv, r) }); n != 0 {
			t.Errorf("Match for the client %s: %v allocations, want 0", client, n)
		}
		var places []uint32
		for _, c := range new(matcher).candidates(lv, r, 0) {
			places = append(places, c.place)
		}
		if got := fmt.Sprint(places); got != want {
			t.Errorf("candidate routes for the client %s = %.100s, want %s", client, got, want)
		}
	}
}

func BenchmarkMatchClients(b *testing.B) {
	for _, n := range []int{1, 7, 100, 9998} {
		b.Run(fmt.Sprint(n), func(b *testing.B) {
			lv := listenerWithClients(n)
			r := requestFrom(publicClient, "/")
			for b.Loop() {
				Match(lv, r)
			}
		})
	}
}
