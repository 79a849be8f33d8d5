package engine_test

import (
	"slices"
	"testing"
	"time"

	"roost/internal/core"
	. "roost/internal/traffic/engine/enginetest"
	"roost/internal/traffic/route"
)

// RouteBy returns a route with the given key, in configuration syntax. It rejects requests without the key.
func RouteBy(t testing.TB, key string) *core.Route {
	t.Helper()
	k, err := route.ParseKey(key, route.Scope{})
	if err != nil {
		t.Fatal(err)
	}
	return &core.Route{Name: "keyed", PoolID: "pool", Keys: []core.KeyProgram{k}, OnMissing: core.MissingReject}
}

// useOwners gives each key one owner, and lets rate connections per second move to a new owner.
func useOwners(set *Setup, rate int) {
	set.Policy = core.Policy{Homes: 1, WalkFloor: 1 << 20, Owner: core.Available, HoldFor: time.Minute}
	set.Pool.Moves.Rate = rate
	set.Pace.Rate = int32(rate)
}

// SetOwner publishes a table in which the keys belong to node ref.
func (p *proxy) SetOwner(ref int, keys ...string) {
	p.turn(func(v *core.PoolView) {
		table := v.Table
		table.Pages = slices.Clone(table.Pages)
		table.Digest[0]++
		for _, key := range keys {
			k := table.Hash.Sum([]byte(key))
			at := table.SlotOf(k) >> core.PageBits
			page := *table.Pages[at]
			others := slices.DeleteFunc(slices.Clone(page.Exceptions), func(e core.Exception) bool { return e.Key == k })
			page.SetExceptions(append(others, core.Exception{Key: k, Cause: core.MovedGroup, Homes: []core.NodeRef{core.NodeRef(ref)}}))
			table.Pages[at] = &page
		}
	})
}

// AgreeDead publishes a snapshot in which the cluster has declared node ref dead.
func (p *proxy) AgreeDead(ref int) {
	p.turn(func(v *core.PoolView) {
		next := &core.Liveness{Rev: 1, Dead: []uint64{1 << ref}}
		if was := v.Liveness; was != nil {
			next.Rev += was.Rev
			next.Dead[0] |= was.Dead[0]
		}
		v.Liveness = next
		v.Nodes[ref].Health = core.Unhealthy
		v.Nodes[ref].EffectiveWeight = 0
	})
}
