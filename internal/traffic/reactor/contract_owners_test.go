package reactor_test

import (
	"slices"
	"testing"
	"time"

	"roost"
	. "roost/internal/traffic/enginetest"
	"roost/internal/traffic/route"
)

// RouteBy returns a route with a key in the words of a configuration. Who has none is refused.
func RouteBy(t testing.TB, key string) *roost.Route {
	t.Helper()
	k, err := route.ParseKey(key, route.Scope{})
	if err != nil {
		t.Fatal(err)
	}
	return &roost.Route{Name: "keyed", PoolID: "pool", Keys: []roost.KeyProgram{k}, OnMissing: roost.MissingReject}
}

// useOwners gives each key one owner, which so many connections a second may follow.
func useOwners(set *Setup, rate int) {
	set.Policy = roost.Policy{Homes: 1, WalkFloor: 1 << 20, Owner: roost.Available, HoldFor: time.Minute}
	set.Pool.Moves.Rate, set.Pace.Rate = rate, rate
}

// SetOwner publishes a table in which keys belong to a node, by number.
func (p *proxy) SetOwner(ref int, keys ...string) {
	p.turn(func(v *roost.PoolView) {
		table := v.Table
		table.Pages = slices.Clone(table.Pages)
		table.Digest[0]++
		for _, key := range keys {
			k := table.Hash.Sum([]byte(key))
			at := table.SlotOf(k) >> roost.PageBits
			page := *table.Pages[at]
			others := slices.DeleteFunc(slices.Clone(page.Exceptions), func(e roost.Exception) bool { return e.Key == k })
			page.SetExceptions(append(others, roost.Exception{Key: k, Cause: roost.MovedGroup, Homes: []roost.NodeRef{roost.NodeRef(ref)}}))
			table.Pages[at] = &page
		}
	})
}

// AgreeDead publishes that all balancers take a node, by number, for dead.
func (p *proxy) AgreeDead(ref int) {
	p.turn(func(v *roost.PoolView) {
		next := &roost.Liveness{Rev: 1, Dead: []uint64{1 << ref}}
		if was := v.Liveness; was != nil {
			next.Rev += was.Rev
			next.Dead[0] |= was.Dead[0]
		}
		v.Liveness, v.Nodes[ref].Verdict, v.Nodes[ref].Weight = next, roost.Dead, 0
	})
}
