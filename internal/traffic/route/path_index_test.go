package route

import (
	"fmt"
	"math/rand/v2"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"unsafe"

	"roost/internal/core"
	"roost/internal/testkit/budgettest"
)

func oneOf[T any](random *rand.Rand, choices ...T) T { return choices[random.IntN(len(choices))] }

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

// randomPath returns a path that is made of the names in random patterns, often in an unusual spelling.
func randomPath(random *rand.Rand) string {
	path := ""
	unusual := random.IntN(2) == 0
	for i := range 1 + random.IntN(oneOf(random, 3, 3, 5, 20)) {
		separator := "/"
		name := oneOf(random, "a", "a", "b", "b", "c", "x")
		if unusual && random.IntN(2) == 0 {
			name = oneOf(random, "A", "", "a.", "a%20", "b%C2", "a%A0", "...", "..", ".", "%252e", "%61", "%2561", "%C3%A9", "é", "a;b", ";", "%", "a.x", "b%2Ex.", "a.b.c", "c..x")
		}
		if unusual && i > 0 && random.IntN(3) == 0 {
			separator = oneOf(random, "//", "%2F", "%252F", `\`, ";", "%3F", "%00")
		}
		path += separator + name
	}
	return path
}

func randomRoute(t *testing.T, random *rand.Rand) *core.Route {
	var texts []string
	for range oneOf(random, 0, 1, 1, 1, 1, 1, 1, 1, 2, 6) {
		texts = append(texts, randomPattern(random))
	}
	rt := routeFor(t, texts...)
	rt.PoolID = oneOf[core.PoolID](random, "p", "p", "q")
	rt.NamesListener = random.IntN(3) == 0
	rt.Match.Hosts = strings.Fields(oneOf(random, "", "", "a.h", "b.h", "*.h", "a.h *.h"))
	rt.Match.Methods = strings.Fields(oneOf(random, "", "", "POST", "GET"))
	rt.Match.Clients = networksOf(oneOf(random, "", "", "", "", "10.0.0.0/8", "10.0.0.0/24 192.0.2.7/32", "192.0.2.0/24 ::/0", "0.0.0.0/0"))
	if member := oneOf(random, "", "", "", "", "m", "o"); member != "" {
		rt.Match.JSON = []core.MemberMatch{{Path: member, Values: []string{"1"}}}
	}
	if text := oneOf(random, "", "", "/*", "/a/*", "/a/b", "/A;b/*", "/b/{c0}"); text != "" {
		rt.Rewrite, _ = ParseRewrite(text, &rt.Match) // nil if the patterns lack the star or the capture
	}
	switch oneOf(random, "open", "open", "allow", "rate", "auth", "respond") {
	case "auth":
		rt.Auth = &core.Auth{Users: "file"}
	case "allow":
		restricted(rt)
	case "rate":
		rt.Rates = []core.Rate{{}}
	case "respond":
		rt.PoolID = ""
		rt.Rewrite = nil
		rt.Reply = &core.Reply{Status: oneOf[uint16](random, 200, 410, 410)}
	}
	if random.IntN(2) == 0 {
		ExtendCover(rt)
	}
	return rt
}

// searchResults describes the results of all kinds of search for a request.
func searchResults(lv *core.ListenerView, r core.Request, beforeRedirect bool, body Members) string {
	var b strings.Builder
	describe := func(rt *core.Route) {
		fmt.Fprintf(&b, "route %d, pattern %d, captures %q, covered %t\n", slices.Index(lv.Routes, rt), r.Pattern, r.Captures, r.Covered)
	}
	rt, needsBody := MatchHead(lv, &r, beforeRedirect)
	describe(rt)
	describe(MatchBody(lv, &r, beforeRedirect, body))
	for _, rt := range AppendCovering(nil, lv, &r, beforeRedirect, body) {
		fmt.Fprintf(&b, "covered by %d\n", slices.Index(lv.Routes, rt))
	}
	var scan BodyScan
	scan.ResetForMatch(lv, &r, beforeRedirect)
	fmt.Fprintf(&b, "needs body %t, members %q", needsBody, scan.MemberPaths())
	return b.String()
}

func TestPathIndexAgreesWithLinearSearch(t *testing.T) {
	var body BodyScan
	body.ResetForMembers([]string{"m", "o"})
	body.Write([]byte(`{"m":1,"o":2}`))
	body.End()
	for seed := range uint64(1000) {
		random := rand.New(rand.NewPCG(seed, 0))
		plain := &core.ListenerView{Settings: core.ListenerSettings{Restricted: true}}
		for range oneOf(random, 2, 5, 12, 60) {
			plain.Routes = append(plain.Routes, randomRoute(t, random))
		}
		MarkRewrites(plain.Routes)
		indexed := *plain
		indexed.ByPath = indexPaths(plain.Routes)
		if seed%2 == 0 {
			indexed.ByHost = indexHosts(plain.Routes, 0)
		}
		for range 30 {
			r := request("POST", oneOf(random, "a.h", "B.h:80", "other"), randomPath(random), nil)
			r.Client = netip.MustParseAddr(oneOf(random, "10.0.0.1", "192.0.2.7"))
			beforeRedirect := random.IntN(5) == 0
			got := searchResults(&indexed, *r, beforeRedirect, &body)
			want := searchResults(plain, *r, beforeRedirect, &body)
			if got != want {
				t.Fatalf("seed %d, %s%s: the index finds\n%s\nwant, as in a linear search:\n%s", seed, r.Host, r.Target, got, want)
			}
		}
	}
}

// In TestPathIndexAgreesWithLinearSearch the first match hides most other candidates, so this test checks all of them.
func TestPathIndexFindsEveryMatchingOrResemblingPattern(t *testing.T) {
	overflows := 0
	for seed := range uint64(50) {
		random := rand.New(rand.NewPCG(seed, 1))
		routes := []*core.Route{routeFor(t, strings.Repeat("/(a|b|c|x)", 5))} // exceeds extraSteps
		for range 200 {
			rt := routeFor(t, randomPattern(random))
			if random.IntN(2) == 0 {
				coverExtension(rt.Match.Paths[0].Segments)
			}
			routes = append(routes, rt)
		}
		x := indexPaths(routes)
		for range 200 {
			r := core.Request{Path: normalize(randomPath(random))}
			var paths pathCandidates
			paths.find(x, r.Path, classify(r.Path) == dottedPath)
			if paths.overflow != nil && paths.moreVisited != nil {
				overflows++
			}
			for i, rt := range routes {
				c, ok := paths.seek(uint32(i))
				if (!ok || c.place != uint32(i)) && (Resembles(&rt.Match, r.Path) || matchesPaths(&rt.Match, withAllPatterns(i, rt), &r)) {
					t.Fatalf("seed %d: the index does not find the pattern %s for the path %s", seed, rt.Name, r.Path)
				}
			}
		}
	}
	if overflows == 0 {
		t.Error("no random path overflowed the arrays of pathCandidates, want some for useful coverage")
	}
}

func TestSecretCapturesAreFoundWithAPathIndex(t *testing.T) {
	lv := listenerWith(routeFor(t, "/hook/{name}"), routeFor(t, "/other", "/hook/{token}"), routeFor(t, "/page/{name}"))
	lv.ByPath = indexPaths(lv.Routes)
	for path, want := range map[string]bool{"/hook/x": true, "/hook/..": true, "/hook": false, "/page/x": false} {
		if got := CapturesSecret(lv, path); got != want {
			t.Errorf("CapturesSecret(%s) = %t, want %t", path, got, want)
		}
	}
}

// pathShape describes a site with many paths. In its formats, %d stands for the number of a path.
type pathShape struct {
	name, pattern, hit string
	perRoute           int
	edit               func(*core.Route)
}

func pathShapes() []pathShape {
	reply := func(status uint16) func(*core.Route) {
		return func(rt *core.Route) { rt.Reply = &core.Reply{Status: status} }
	}
	allow := func(rt *core.Route) { restricted(rt) }
	rate := func(rt *core.Route) { rt.Rates = []core.Rate{{}} }
	rewrite := func(rt *core.Route) { rt.Rewrite, _ = ParseRewrite("/internal/x", &rt.Match) }
	return []pathShape{
		{"redirect", "/shop/item/old-%d", "/shop/item/old-%d", 1, reply(301)},
		{"gone", "/shop/item/old-%d", "/shop/item/old-%d", 1, reply(410)},
		{"allow", "/shop/old-%d/*", "/shop/old-%d/a/b", 1, allow},
		{"rate", "/shop/old-%d/{id}", "/shop/old-%d/17", 1, rate},
		{"rewrite", "/shop/old-%d", "/shop/old-%d", 1, rewrite},
		{"capture", "/{lang}/old-%d", "/en/old-%d", 1, reply(410)},
		{"choice", "/(en|de|fr)/(shop|old-%d)/x%[1]d", "/de/old-%d/x%[1]d", 1, reply(410)},
		{"list", "/shop/item/old-%d", "/shop/item/old-%d", 256, reply(410)},
	}
}

// listener returns a listener with n paths of the shape. The routes around them make requests take
// the searches in checkLaterRoutes and closesOtherPool too.
func (shape pathShape) listener(t testing.TB, n int) *core.ListenerView {
	closed := routeFor(t, "/internal/*")
	closed.Reply = &core.Reply{Status: 404}
	rewriter := routeFor(t, "/v1/*")
	rewriter.Rewrite, _ = ParseRewrite("/*", &rewriter.Match)
	routes := []*core.Route{routeFor(t, "/{page}"), closed, rewriter}
	for from := 0; from < n; from += shape.perRoute {
		var texts []string
		for i := from; i < min(from+shape.perRoute, n); i++ {
			texts = append(texts, fmt.Sprintf(shape.pattern, i))
		}
		rt := routeFor(t, texts...)
		rt.Match.Hosts = []string{"shop.example.com"}
		shape.edit(rt)
		routes = append(routes, rt)
	}
	lv := listenerWith(routes...)
	MarkRewrites(lv.Routes)
	lv.ByHost = IndexHosts(lv.Routes)
	lv.ByPath = IndexPaths(lv.Routes)
	return lv
}

// requests returns named requests for a listener with n paths of the shape.
func (shape pathShape) requests(n int) [][2]string {
	hit := fmt.Sprintf(shape.hit, n-1)
	return [][2]string{
		{"hit", hit}, {"miss", "/shop/item/17"}, {"upper", strings.ToUpper(hit)}, {"dotted", "/x/.." + hit}, {"parameter", "/;p" + hit},
		{"encoded", "/" + strings.ReplaceAll(hit[1:], "/", "%2F")}, {"rewritten", "/v1" + hit}, {"closed", "/v1/internal/x"},
		{"repeated", "/." + strings.Repeat(hit, 20)},
	}
}

func shopRequest(target string) *core.Request {
	r := request("GET", "shop.example.com", target, nil)
	r.Scratch = &core.Scratch{Text: func(b []byte) string { return unsafe.String(unsafe.SliceData(b), len(b)) }}
	return r
}

// The test replaces the routes that a search must not read with nil, so that reading one panics.
func TestPathIndexSkipsTheRoutesOfOtherPaths(t *testing.T) {
	const n = 2000
	for _, shape := range pathShapes() {
		lv := shape.listener(t, n)
		plain := core.ListenerView{Routes: slices.Clone(lv.Routes), Settings: lv.Settings}
		clear(lv.Routes[3 : len(lv.Routes)-2])
		for _, named := range shape.requests(n) {
			r := shopRequest(named[1])
			if got, want := Match(lv, r), Match(&plain, r); got != want {
				t.Errorf("%s: Match(%s) = route %s, want %s", shape.name, r.Target, got.Name, want.Name)
			}
			CapturesSecret(lv, r.Path)
			patterns := 0
			for rt, c := range new(matcher).candidates(lv, r, 0) {
				patterns += len(c.patterns(&rt.Match))
			}
			if patterns > 2 {
				t.Errorf("%s: %s is compared with %d patterns, want at most 2", shape.name, r.Target, patterns)
			}
		}
	}
}

func TestFindingAPathAllocatesNothing(t *testing.T) {
	if budgettest.Delegate(t) {
		return
	}
	for _, shape := range pathShapes() {
		lv := shape.listener(t, 300)
		for _, named := range shape.requests(300) {
			r := shopRequest(named[1])
			if n := testing.AllocsPerRun(10, func() { Match(lv, r) }); n != 0 {
				t.Errorf("%s: Match of the request %q: %v allocations, want 0", shape.name, named[0], n)
			}
		}
	}
}

func TestOnlyHostsWithManyPathsGetAPathIndex(t *testing.T) {
	var routes []*core.Route
	for i := range 100 {
		routes = append(routes, routeFor(t, "/a", "/b"))
		routes[i].Match.Hosts = []string{fmt.Sprint("h", i)}
	}
	if IndexPaths(routes) != nil {
		t.Error("IndexPaths built an index for hosts with two paths each, want nil")
	}
	if IndexPaths(append(routes, routeFor(t, slices.Repeat([]string{"/c"}, fewPaths)...))) == nil {
		t.Error("IndexPaths = nil with a long list of paths, want an index")
	}
}

func BenchmarkMatchPaths(b *testing.B) {
	for _, shape := range pathShapes() {
		for _, n := range []int{10, 20, 10_000} {
			lv := shape.listener(b, n)
			for _, named := range shape.requests(n) {
				b.Run(fmt.Sprintf("%s/%s/%d", shape.name, named[0], n), func(b *testing.B) {
					r := shopRequest(named[1])
					b.ReportAllocs()
					for b.Loop() {
						Match(lv, r)
					}
				})
			}
		}
	}
}
