package unreachable

import (
	"fmt"
	"math/rand/v2"
	"net/netip"
	"slices"
	"strings"
	"testing"

	"roost/internal/core"
	"roost/internal/traffic/route"
)

func randomConditions(random *rand.Rand) []core.FieldMatch {
	return oneOf(random, nil, nil, nil, []core.FieldMatch{{Name: "f"}}, []core.FieldMatch{{Name: "f", Exact: "1"}},
		[]core.FieldMatch{{Name: "f", Absent: true}}, []core.FieldMatch{{Name: "g"}, {Name: "f", Exact: "1"}})
}

func TestOrderAgreesWithComparingAllRoutes(t *testing.T) {
	found := 0
	for seed := range uint64(100) {
		random := rand.New(rand.NewPCG(seed, 2))
		routes := make([]*core.Route, 100)
		for i := range routes {
			routes[i] = randomRoute(t, random)
			m := &routes[i].Match
			m.Hosts = strings.Fields(oneOf(random, "", "", "a.h", "*.h", "a.h b.h", "x.a.h *.b.h other"))
			m.Methods = strings.Fields(oneOf(random, "", "", "", "GET", "HEAD", "PUT GET", "PUT POST"))
			m.Fields = randomConditions(random)
			m.Query = randomConditions(random)
			if m.JSON != nil {
				m.JSON[0] = core.MemberMatch{Path: "m", Values: strings.Fields(oneOf(random, "", "1", "2", "1 2")), Any: random.IntN(4) == 0}
				m.JSON[0].Absent = random.IntN(3) == 0 || (len(m.JSON[0].Values) == 0 && !m.JSON[0].Any)
			}
		}
		kinds := make([]int, len(routes))
		for i := range kinds {
			kinds[i] = random.IntN(3)
		}
		order := NewOrder(routes, kinds)
		for i, rt := range routes {
			from := random.IntN(len(routes))
			host := oneOf(random, "", "a.h", "x.b.h", "*.b.h", "other")
			var want []int
			var first *core.Route
			for j, other := range routes {
				if !Covers(&other.Match, &rt.Match) {
					continue
				}
				if j >= from && (host == "") == (len(other.Match.Hosts) == 0) && matchesHosts(other.Match.Hosts, host) {
					want = append(want, j)
				}
				if first == nil && (len(other.Match.Hosts) == 0 || (len(rt.Match.Hosts) > 0 && matchesHosts(other.Match.Hosts, rt.Match.Hosts[0]))) {
					first = other
				}
			}
			got := order.From(from, host, &rt.Match)
			hasKind := map[int]bool{}
			required := slices.DeleteFunc(slices.Clone(want), func(j int) bool {
				isOptional := hasKind[kinds[j]] && !slices.Contains(got, j)
				hasKind[kinds[j]] = true
				return isOptional
			})
			if !slices.Equal(got, required) {
				t.Fatalf("seed %d: route %d is covered for host %q by %v, want %v", seed, i, host, got, required)
			}
			if got := order.First(&rt.Match); got != first {
				t.Fatalf("seed %d: route %d is first covered by %+v, want %+v", seed, i, got, first)
			}
			found += len(want)
		}
	}
	if found < 1000 {
		t.Errorf("only %d random routes cover another, want at least 1000 for useful coverage", found)
	}
}

func TestRivalsIncludeEveryPatternThatTakesPathsFromARestriction(t *testing.T) {
	for seed := range uint64(40) {
		random := rand.New(rand.NewPCG(seed, 3))
		var rivals Rivals
		var earlier []*core.Route
		for i := range 40 {
			rt := routeFor(t, oneOf(random, randomPattern, randomRegexp)(random))
			p := &rt.Match.Paths[0]
			found := map[int]bool{}
			for rival := range rivals.Of(&rt.Match, p, "") {
				found[rival.Route] = true
			}
			for j, other := range earlier {
				q := &other.Match.Paths[0]
				// Relate may take an expression that is narrower than a pattern for one that crosses it.
				crosses := Relate(q, p) == Crossing && (q.Regexp == nil || p.Regexp != nil)
				if !found[j] && (crosses || Relate(q, p) == Wider) {
					t.Fatalf("seed %d: %s is missing among the rivals of %s", seed, q.Text, p.Text)
				}
			}
			rivals.Add(i, rt)
			earlier = append(earlier, rt)
		}
	}
}

func TestOrderComparesARouteWithFewOthers(t *testing.T) {
	paths := func(format string) func(int) core.Match {
		return func(i int) core.Match {
			return routeFor(t, strings.Fields(strings.ReplaceAll(format, "N", fmt.Sprint(i)))...).Match
		}
	}
	valueOf := func(name string, i int) []core.FieldMatch {
		return []core.FieldMatch{{Name: name, Exact: fmt.Sprint(i)}}
	}
	for name, shape := range map[string]func(int) core.Match{
		"capture":    paths("/{lang}/pN"),
		"choice":     paths("/(en|de)/(all|pN)/*"),
		"list":       paths("/common /aN /b/N"),
		"expression": paths(`~^/api/v\d+/sN/`),
		"any case":   paths(`~(?i)^/sN(/|$)`),
		"suffix":     paths(`~\.(eN|fN)$`),
		"header":     func(i int) core.Match { return core.Match{Fields: valueOf("f", i)} },
		"query name": func(i int) core.Match { return core.Match{Query: valueOf(fmt.Sprint(i), 1)} },
		"method":     func(i int) core.Match { return core.Match{Methods: []string{"GET", fmt.Sprint("M", i)}} },
		"json":       func(i int) core.Match { return core.Match{JSON: []core.MemberMatch{modelIs("common", fmt.Sprint(i))}} },
		"client": func(i int) core.Match {
			return core.Match{Clients: networksOf(fmt.Sprintf("10.%d.%d.0/24", i/256, i%256))}
		},
		"client list": func(i int) core.Match {
			return core.Match{Clients: networksOf(fmt.Sprintf("10.0.0.0/8 2001:db8:%d::/48", i))}
		},
		"binary path": func(i int) core.Match { return paths(strings.ReplaceAll(fmt.Sprintf("%011b", i), "", "/"))(i) },
		"grid": func(i int) core.Match {
			return core.Match{Hosts: []string{fmt.Sprint("h", i%10)}, Fields: valueOf("f", i/10%10), Query: valueOf("q", i/100)}
		},
		"two lists": func(i int) core.Match {
			m := paths("/pN /pN/")(i / 50)
			m.Hosts = []string{fmt.Sprint("h", i%50), fmt.Sprint("www.h", i%50)}
			return m
		},
		"two long lists": func(i int) core.Match {
			m := paths("/aN /bN /cN /dN /eN /fN")(i)
			m.Hosts = []string{"example.com", "example.org", fmt.Sprint("h", i)}
			return m
		},
	} {
		routes := make([]*core.Route, 2000)
		for i := range routes {
			routes[i] = &core.Route{Match: shape(i)}
		}
		order := NewOrder(routes, nil)
		searches := 0
		compared := 0
		for i, rt := range routes {
			for _, host := range append([]string{""}, rt.Match.Hosts...) {
				searches++
				for _, list := range order.appendLists(nil, 0, order.offered(CoveringHosts(host), &rt.Match, order.pathFeatures[i])) {
					compared += len(list)
				}
			}
		}
		if compared < len(routes) || compared > searches { // a search may find the route itself
			t.Errorf("%s: %d comparisons in %d searches, want %d to %d", name, compared, searches, len(routes), searches)
		}
	}
}

func TestOrderStopsAtTheFirstDuplicateOfEachKind(t *testing.T) {
	routes := slices.Repeat([]*core.Route{routeFor(t, "/a")}, 6)
	order := NewOrder(routes, []int{0, 0, 1, 0, 1, 1})
	if got := order.Before(5, ""); !slices.Equal(got, []int{0, 2}) {
		t.Errorf("Order.Before(5) = %v, want [0 2]", got)
	}
}

func randomRoute(t *testing.T, random *rand.Rand) *core.Route {
	var texts []string
	for range oneOf(random, 0, 1, 1, 1, 1, 1, 1, 1, 2, 6) {
		texts = append(texts, oneOf(random, randomPattern, randomPattern, randomPattern, randomRegexp)(random))
	}
	rt := routeFor(t, texts...)
	rt.Match.Clients = networksOf(oneOf(random, "", "", "", "", "10.0.0.0/8", "10.0.0.0/24 192.0.2.7/32", "192.0.2.0/24 ::/0", "0.0.0.0/0"))
	if member := oneOf(random, "", "", "", "", "m", "o"); member != "" {
		rt.Match.JSON = []core.MemberMatch{{Path: member, Values: []string{"1"}}}
	}
	return rt
}

func randomPattern(random *rand.Rand) string {
	var text string
	for i := range random.IntN(4) {
		capture := fmt.Sprintf("{c%d}", i)
		text += "/" + oneOf(random, "a", "a", "b", "b", "c", "A", "", capture, capture, "(a|b)", "(c|a%2Fb|a)", "a%2Fb", "a.", "a;b", ";", "...", "%2561", "é")
	}
	if text == "" {
		return oneOf(random, "/", "/*", "/{rest...}")
	}
	return text + oneOf(random, "", "", "", "/", "/*", "/{rest...}")
}

func randomRegexp(random *rand.Rand) string {
	text := "~" + oneOf(random, "^/", "^/", "(?i)^/", "/", "")
	for range 1 + random.IntN(3) {
		text += oneOf(random, "a", "a/", "b/", "A/", "[^/]+/", "[ab]", ".*")
	}
	return text + oneOf(random, "", "", "$", "(/|$)")
}

func oneOf[T any](random *rand.Rand, choices ...T) T { return choices[random.IntN(len(choices))] }

// routeFor returns a route that is named after its patterns.
func routeFor(t testing.TB, patterns ...string) *core.Route {
	t.Helper()
	rt := &core.Route{Name: strings.Join(patterns, " ")}
	for _, p := range patterns {
		add := route.AddPattern
		if strings.HasPrefix(p, "~") {
			add = route.AddRegexp
		}
		if err := add(&rt.Match, strings.TrimPrefix(p, "~")); err != nil {
			t.Fatal(err)
		}
	}
	return rt
}

func modelIs(values ...string) core.MemberMatch {
	return core.MemberMatch{Path: "model", Values: values}
}

func networksOf(list string) core.Networks {
	var networks []netip.Prefix
	for text := range strings.FieldsSeq(list) {
		networks = append(networks, netip.MustParsePrefix(text))
	}
	return core.NetworksOf(networks...)
}

func matchesHosts(hosts []string, host string) bool {
	lv := &core.ListenerView{Routes: []*core.Route{{Match: core.Match{Hosts: hosts}}}}
	return route.Match(lv, &core.Request{Host: host, Target: "/"}) != nil
}
