package route

import (
	"fmt"
	"math/rand/v2"
	"net/netip"
	"strings"
	"testing"

	"roost/internal/core"
)

func TestValueIndexAgreesWithLinearSearch(t *testing.T) {
	var body BodyScan
	body.ResetForMembers([]string{"m", "o"})
	body.Write([]byte(`{"m":1,"o":2}`))
	body.End()
	const names = 5 // header names, and as many parameter names; together more than maxIndexedFields
	long := strings.Repeat("v", maxIndexedValue)
	for seed := range uint64(500) {
		random := rand.New(rand.NewPCG(seed, 0))
		condition := func() core.FieldMatch {
			slot := random.IntN(names)
			exact := oneOf(random, "", "a", "a", "a b", long, long+"v")
			return core.FieldMatch{Slot: slot, Name: fmt.Sprint("p", slot), Exact: exact, Absent: exact == "" && random.IntN(2) == 0}
		}
		plain := &core.ListenerView{Settings: core.ListenerSettings{Restricted: true}}
		for range oneOf(random, 5, 20, 100) {
			rt := randomRoute(t, random)
			for range oneOf(random, 0, 0, 1, 2) {
				rt.Match.Fields = append(rt.Match.Fields, condition())
			}
			for range oneOf(random, 0, 1, 1, 2) {
				rt.Match.Query = append(rt.Match.Query, condition())
			}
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
		for range 30 {
			target := randomPath(random) + "?"
			for range random.IntN(8) {
				target += oneOf(random, "p", "%70") + fmt.Sprint(random.IntN(names)) +
					oneOf(random, "", "=", "=a", "=%61", "=A", "=a+b", "=a%20b", "=%", "="+long, "=%76"+long[1:], "="+long+"v") + "&"
			}
			r := request("POST", oneOf(random, "a.h", "B.h:80", "other"), target, nil)
			r.Client = netip.MustParseAddr(oneOf(random, "10.0.0.1", "192.0.2.7"))
			for range random.IntN(8) {
				slot := random.IntN(names)
				r.Fields[slot] = oneOf(random, "", "a", "a", "A", "a b", long, long+"v")
				r.Present |= 1 << slot
			}
			beforeRedirect := random.IntN(5) == 0
			got := searchResults(&indexed, *r, beforeRedirect, &body)
			want := searchResults(plain, *r, beforeRedirect, &body)
			if got != want {
				t.Fatalf("seed %d, %s%s with %q: the index finds\n%s\nwant, as in a linear search:\n%s", seed, r.Host, r.Target, r.Fields, got, want)
			}
		}
	}
}

func TestValueIndexSkipsTheRoutesOfOtherValues(t *testing.T) {
	lv := &core.ListenerView{}
	for i := range 1000 {
		tenant := []core.FieldMatch{{Slot: 3, Name: "tenant", Exact: fmt.Sprint("t", i)}}
		lv.Routes = append(lv.Routes, &core.Route{Match: core.Match{Fields: tenant}}, &core.Route{Match: core.Match{Query: tenant}})
	}
	if IndexValues(lv.Routes[:2*fewValues]) != nil {
		t.Errorf("IndexValues built an index for only %d values, want nil", fewValues)
	}
	lv.ByValue = IndexValues(lv.Routes)
	r := &core.Request{Target: "/?page=2&tenant=t%3700", Present: 1 << 3}
	r.Fields[3] = "t900"
	var rt *core.Route
	if n := testing.AllocsPerRun(10, func() { rt = Match(lv, r) }); n != 0 || rt != lv.Routes[1401] {
		t.Errorf("Match = %+v with %v allocations, want route 1401 with 0", rt, n)
	}
	var places []uint32
	for _, c := range new(matcher).candidates(lv, r, 0) {
		places = append(places, c.place)
	}
	if got := fmt.Sprint(places); got != "[1401 1800]" {
		t.Errorf("candidate routes = %.100s, want [1401 1800]", got)
	}
}
