package route

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"pgregory.net/rapid"

	"roost/internal/core"
)

// The data path decides from the head whether to read the body, scans only some members, and may use
// the host index. None of that may change the route, or the routes that cover the request.
func TestOptimizedMatchFindsTheSameRestrictions(t *testing.T) {
	rapid.Check(t, func(rt *rapid.T) {
		pick := func(choices ...string) string { return rapid.SampledFrom(choices).Draw(rt, "choice") }
		var routes []*core.Route
		for i := range rapid.IntRange(1, 6).Draw(rt, "routes") {
			r := routeFor(t, pick("/a/*", "/x/*", "/{p}/*", "/a/b/*", "/*"))
			r.Name, r.PoolID, r.Match.Hosts = fmt.Sprint(i), core.PoolID(pick("p", "p", "q")), strings.Fields(pick("", "h", "other"))
			if member := pick("", "", "m", "n", "o"); member != "" {
				r.Match.JSON = []core.MemberMatch{{Path: member, Values: []string{"1"}}}
			}
			if text := pick("", "/*", "/a/*"); text != "" {
				r.Rewrite, _ = ParseRewrite(text, &r.Match)
			}
			switch pick("open", "allow", "rate", "auth", "respond") {
			case "auth":
				r.Auth = &core.Auth{Users: "file"}
			case "allow":
				restricted(r)
			case "rate":
				r.Rates = []core.Rate{{}}
			case "respond":
				r.PoolID = ""
				r.Rewrite = nil
				r.Reply = &core.Reply{Status: 403}
			}
			routes = append(routes, r)
		}
		plain := listenerWith(routes...)
		MarkRewrites(plain.Routes)
		indexed := *plain
		indexed.ByHost = indexHosts(plain.Routes, 0)
		scanOf := func(reset func(*BodyScan)) *BodyScan {
			scan := new(BodyScan)
			reset(scan)
			scan.Write([]byte(`{"m":1,"n":1,"o":2}`))
			scan.End()
			return scan
		}
		whole := scanOf(func(b *BodyScan) { b.ResetForMembers([]string{"m", "n", "o"}) })
		for _, target := range []string{"/a/b", "/A/b", "/x/a/b", "/x/A", "/x/a%2Fb", "/a%2Fb", "/x/../a", "/x/%252e%252e/a"} {
			r := request("POST", "h", target, nil)
			want := MatchBody(plain, r, false, whole)
			wantCovering := AppendCovering(nil, plain, r, false, whole)
			var body Members
			got, needsBody := MatchHead(&indexed, r, false)
			if needsBody {
				body = scanOf(func(b *BodyScan) { b.ResetForMatch(&indexed, r, false) })
				got = MatchBody(&indexed, r, false, body)
			}
			if Refuses(want, r) && Refuses(got, r) {
				continue // a client may be refused before its body selects the route
			}
			var covering []*core.Route
			if r.Covered {
				covering = AppendCovering(nil, &indexed, r, false, body)
			}
			if got != want || !slices.Equal(covering, wantCovering) {
				rt.Fatalf("%s: got route %s, covered by %d routes; want %s, covered by %d", target, got.Name, len(covering), want.Name, len(wantCovering))
			}
		}
	})
}

func TestRestrictionsAfterRewritesAgreeWithComparingAllRoutes(t *testing.T) {
	found := 0
	for seed := range uint64(300) {
		random := rand.New(rand.NewPCG(seed, 3))
		routes := make([]*core.Route, 12)
		for i := range routes {
			routes[i] = randomRoute(t, random)
		}
		for i, got := range RestrictionsAfterRewrites(routes) {
			var want []int
			for j := 0; routes[i].Rewrite != nil && j < len(routes); j++ {
				path, isWhole := fixedPath(routes[i].Rewrite)
				patterns := routes[j].Match.Paths
				if !isWhole {
					patterns = cutPatterns(patterns, strings.Count(path, "/")-1)
				}
				if appliesAfter(routes[i], routes[j], routes[j].Match.Paths, i < j) && resemblesAny(patterns, path, encodedPath) {
					want = append(want, j)
					found++
				}
			}
			if !slices.Equal(got, want) {
				t.Fatalf("seed %d: RestrictionsAfterRewrites for route %d = %+v, want %+v", seed, i, got, want)
			}
		}
	}
	if found == 0 {
		t.Error("no random rewrite leads to a restriction, want some for useful coverage")
	}
}
