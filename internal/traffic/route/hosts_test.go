package route

import (
	"fmt"
	"strings"
	"testing"

	"pgregory.net/rapid"

	"roost/internal/core"
	"roost/internal/testkit/budgettest"
)

// For any routes, the index must find the same route and captures as a linear search.
func TestHostIndexAgreesWithLinearScan(t *testing.T) {
	label := rapid.SampledFrom([]string{"a", "b", "c", "xn--a", "1"})
	name := rapid.Map(rapid.SliceOfN(label, 1, 10), func(l []string) string { return strings.Join(l, ".") })
	common := rapid.SampledFrom([]string{"a", "b.a", "c.b.a", "::1", "10.0.0.1"})
	host := rapid.OneOf(common, common, name)
	pattern := rapid.Custom(func(t *rapid.T) string {
		return rapid.SampledFrom([]string{"", "", "*."}).Draw(t, "star") + host.Draw(t, "host")
	})
	paths := rapid.SampledFrom([]string{"", "", "", "/*", "/{x}", "/{x}/{y...}", "/a", "/a/*", "/a/{z}"})
	route := rapid.Custom(func(t *rapid.T) *core.Route {
		m := core.Match{Hosts: rapid.SliceOfN(pattern, 0, 4).Draw(t, "hosts"), Paths: patterns(t, paths.Draw(t, "path"))}
		m.Methods = rapid.SampledFrom([][]string{nil, nil, nil, {"GET"}, {"PUT", "POST"}}).Draw(t, "methods")
		m.Fields = rapid.SampledFrom([][]core.FieldMatch{nil, nil, nil, {{Name: "f"}}, {{Name: "f", Exact: "1"}}}).Draw(t, "fields")
		return &core.Route{Match: m}
	})
	odd := rapid.SampledFrom([]string{"", ".", ".a", "*.a", "*a", "a..", "a.a.", "[::1]:80", "[::1", "::1", strings.Repeat("a.", 200) + "a", strings.Repeat("x", 254) + ".a"})
	rapid.Check(t, func(t *rapid.T) {
		routes := rapid.SliceOfN(route, 0, 12).Draw(t, "routes")
		walked := &core.ListenerView{Routes: routes}
		indexed := &core.ListenerView{Routes: routes, ByHost: indexHosts(routes, 0)}
		for range 8 {
			r := core.Request{Method: rapid.SampledFrom([]string{"GET", "HEAD", "PUT"}).Draw(t, "method")}
			r.Host = rapid.OneOf(host, host, rapid.Map(host, strings.ToUpper), odd).Draw(t, "host") + rapid.SampledFrom([]string{"", "", ".", ":80"}).Draw(t, "end")
			r.Target = rapid.SampledFrom([]string{"/", "/a", "/a/b", "/b/c/d", "/a/../b", "*"}).Draw(t, "target")
			if rapid.Bool().Draw(t, "field") {
				r.Present, r.Fields[0] = 1, rapid.SampledFrom([]string{"", "1"}).Draw(t, "value")
			}
			r.Captures[5] = "left over"
			same := r
			want := Match(walked, &r)
			got := Match(indexed, &same)
			if got != want || same != r {
				t.Fatalf("Match(%s %s%s) with the index = %+v and request %+v, want %+v and %+v as in a linear search", r.Method, r.Host, r.Target, got, same, want, r)
			}
		}
	})
}

// The index cannot hold patterns that ParseHost never returns, or too many nested wildcards. Those are compared directly.
func TestUnindexableHostsStillMatch(t *testing.T) {
	var nested core.Match
	for i := range 2 * maxNested {
		nested.Hosts = append(nested.Hosts, "*."+strings.Repeat("a.", i)+"a")
	}
	long := strings.Repeat("x", 300)
	routes := []*core.Route{{Match: core.Match{Hosts: []string{"*foo"}}}, {Match: core.Match{Hosts: []string{"Upper"}}}, {Match: core.Match{Hosts: []string{long}}},
		{Match: core.Match{Methods: []string{"PUT"}}}, {Match: nested}}
	lv := &core.ListenerView{Routes: routes, ByHost: indexHosts(routes, 0)}
	for host, want := range map[string]int{"xfoo": 0, "upper": 1, long: 2, "b": -1, "b.a": 4, strings.Repeat("a.", 3*maxNested) + "a": 4, "a": -1} {
		got := Match(lv, &core.Request{Method: "GET", Host: host})
		if (want < 0 && got != nil) || (want >= 0 && got != routes[want]) {
			t.Errorf("Match for the host %s = %+v, want route %d (-1 means none)", host, got, want)
		}
	}
	if got := Match(lv, &core.Request{Method: "PUT", Host: "any"}); got != routes[3] {
		t.Errorf("Match of a PUT for any host = %+v, want the route without hosts", got)
	}
}

// applications returns routes for n applications with two hosts each, between a route for all hosts and a wildcard route.
func applications(n int) []*core.Route {
	path, err := ParsePattern("/.well-known/acme-challenge/{token}")
	if err != nil {
		panic(err)
	}
	routes := []*core.Route{{Match: core.Match{Paths: []core.Pattern{{Text: "/.well-known/acme-challenge/{token}", Segments: path}}}}}
	for i := range n {
		host := fmt.Sprintf("app%d.example.com", i)
		routes = append(routes, &core.Route{Match: core.Match{Hosts: []string{host, "www." + host}}})
	}
	return append(routes, &core.Route{Match: core.Match{Hosts: []string{"*.example.com"}}})
}

func TestFindingAHostAllocatesNothing(t *testing.T) {
	if budgettest.Delegate(t) {
		return
	}
	routes := applications(300)
	lv := &core.ListenerView{Routes: routes, ByHost: IndexHosts(routes)}
	for _, host := range []string{"app299.example.com", "WWW.App1.Example.com:443", "other.example.com", "example.org", strings.Repeat("a.", 1000) + "example.com"} {
		r := &core.Request{Method: "GET", Host: host, Target: "/index.html"}
		if n := testing.AllocsPerRun(100, func() { Match(lv, r) }); n != 0 {
			t.Errorf("Match for the host %s: %v allocations, want 0", host, n)
		}
	}
}

// BenchmarkMatchHosts has a budget of 150 ns.
func BenchmarkMatchHosts(b *testing.B) {
	for _, n := range []int{1, 3, 7, 14, 300, 10_000} {
		routes := applications(n)
		for how, index := range map[string]*core.HostIndex{"walk": nil, "index": indexHosts(routes, 0)} {
			b.Run(fmt.Sprintf("%s/%d", how, n), func(b *testing.B) {
				lv := &core.ListenerView{Routes: routes, ByHost: index}
				r := &core.Request{Method: "GET", Target: "/index.html"}
				hosts := make([]string, 64)
				for i := range hosts {
					hosts[i] = fmt.Sprintf("app%d.example.com", i*7919%n)
				}
				b.ReportAllocs()
				for i := 0; b.Loop(); i++ {
					r.Host = hosts[i%len(hosts)]
					if Match(lv, r) == nil {
						b.Fatalf("Match for the host %s = nil, want a route", r.Host)
					}
				}
			})
		}
	}
}
