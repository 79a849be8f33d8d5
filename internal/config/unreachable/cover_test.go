package unreachable

import (
	"fmt"
	"strings"
	"testing"

	"pgregory.net/rapid"

	"roost/internal/core"
	"roost/internal/traffic/route"
)

// patterns compiles the path of a match. An empty text stands for any path.
func patterns(t interface{ Fatal(...any) }, text string) []core.Pattern {
	var m core.Match
	if text == "" {
		return nil
	}
	if err := route.AddPattern(&m, text); err != nil {
		t.Fatal(err)
	}
	return m.Paths
}

// shadows reports whether route b is unreachable if it comes after route a.
func shadows(a, b *core.Route) bool {
	o := NewOrder([]*core.Route{a, b}, nil)
	taken := func(host string) bool { return len(o.Before(1, host)) > 0 }
	all := len(b.Match.Hosts) > 0
	for _, host := range b.Match.Hosts {
		all = all && taken(host)
	}
	return all || taken("")
}

func TestShadowedRouteIsNeverReached(t *testing.T) {
	segment := rapid.SampledFrom([]string{"a", "b", "", "{c}"})
	draw := func(t *rapid.T, name string) core.Match {
		var m core.Match
		if rapid.Bool().Draw(t, name+" has path") {
			parts := rapid.SliceOfN(segment, 1, 3).Draw(t, name)
			for i := range parts {
				parts[i] = strings.Replace(parts[i], "c", fmt.Sprintf("c%d", i), 1)
			}
			rest := rapid.SampledFrom([]string{"", "/{rest...}", "/*"}).Draw(t, name+" rest")
			m.Paths = patterns(t, "/"+strings.Join(parts, "/")+rest)
		}
		hosts := rapid.SampledFrom([]string{"h", "x.h", "*.h", "*.x.h"})
		if rapid.Bool().Draw(t, name+" has hosts") {
			m.Hosts = rapid.SliceOfN(hosts, 1, 3).Draw(t, name+" hosts")
		}
		m.Methods = rapid.SampledFrom([][]string{nil, nil, {"GET"}, {"HEAD"}, {"GET", "PUT"}}).Draw(t, name+" methods")
		m.Fields = rapid.SampledFrom([][]core.FieldMatch{nil, nil, {{Name: "f"}}, {{Name: "f", Exact: "1"}}}).Draw(t, name+" fields")
		return m
	}
	rapid.Check(t, func(t *rapid.T) {
		a := &core.Route{Match: draw(t, "a")}
		b := &core.Route{Match: draw(t, "b")}
		if !shadows(a, a) {
			t.Fatalf("match %+v does not cover itself", a.Match)
		}
		if !shadows(a, b) {
			return
		}
		r := &core.Request{
			Method: rapid.SampledFrom([]string{"GET", "HEAD", "PUT", "POST"}).Draw(t, "method"),
			Host:   rapid.SampledFrom([]string{"h", "x.h", "y.x.h", "z"}).Draw(t, "host"),
			Target: "/" + strings.Join(rapid.SliceOfN(rapid.SampledFrom([]string{"a", "b", "z", ""}), 0, 4).Draw(t, "target"), "/"),
		}
		if rapid.Bool().Draw(t, "field") {
			r.Present, r.Fields[0] = 1, rapid.SampledFrom([]string{"", "1"}).Draw(t, "value")
		}
		if route.Match(&core.ListenerView{Routes: []*core.Route{a, b}}, r) == b {
			t.Fatalf("Order reports that %+v shadows %+v, but %q matched the second route", a.Match, b.Match, r.Target)
		}
	})
}

func TestCoversDetectsShadowedPatterns(t *testing.T) {
	for _, c := range []struct {
		a, b string
		want bool
	}{
		{"", "/a", true}, {"/a", "", false}, {"/{x...}", "", false}, {"/{x...}", "/a/{y}", true}, {"/{x}", "/a", true},
		{"/{x}", "/", false}, {"/{x}/{y}", "/a/{r...}", false}, {"/a/{r...}", "/a/", true}, {"/a/{r...}", "/a", false}, {"/a", "/b", false},
		{"/a/*", "/a", true}, {"/a/*", "/a/{r...}", true}, {"/a/{r...}", "/a/*", false}, {"/*", "/{r...}", true}, {"/{r...}", "/*", true},
		{"/a/*", "/{x}", false}, {"/a", "/a/*", false},
	} {
		a := &core.Route{Match: core.Match{Paths: patterns(t, c.a)}}
		b := &core.Route{Match: core.Match{Paths: patterns(t, c.b)}}
		if got := shadows(a, b); got != c.want {
			t.Errorf("pattern %q shadows %q: got %v, want %v", c.a, c.b, got, c.want)
		}
	}
}

func TestCoversListsAndChoices(t *testing.T) {
	for _, c := range []struct {
		a, b string
		want bool
	}{{"/(a|b)/*", "/a/x /b", true}, {"/a /b", "/b", true}, {"/(a|b)", "/(b|c)", false}, {"/a", "/a /b", false}, {"/{x}", "/(a|b)", true}} {
		order := NewOrder([]*core.Route{routeFor(t, strings.Fields(c.a)...), routeFor(t, strings.Fields(c.b)...)}, nil)
		if got := len(order.Before(1, "")) > 0; got != c.want {
			t.Errorf("patterns %s cover %s: got %v, want %v", c.a, c.b, got, c.want)
		}
	}
}

func FuzzPatternCoversItself(f *testing.F) {
	for _, text := range []string{"/", "/a/*", "/(a|b)/{c}/{rest...}", "/a%2fb//"} {
		f.Add(text)
	}
	f.Fuzz(func(t *testing.T, text string) {
		rt := &core.Route{}
		if route.AddPattern(&rt.Match, text) == nil && !shadows(rt, rt) {
			t.Fatalf("pattern %q does not cover itself", text)
		}
	})
}
