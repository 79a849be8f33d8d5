package control

import (
	"cmp"
	"slices"

	"roost/internal/core"
	"roost/internal/core/sourcekind"
)

// newestListings removes the listings that another balancer's listing of the same registry
// supersedes. A balancer that is stopped, or has lost contact with the registry, thus keeps no
// deleted node in a pool.
func newestListings(all []core.Listing) []core.Listing {
	type source struct {
		pool        core.PoolID
		kind, scope string
	}
	newest := map[source]core.Listing{}
	lastChange := map[source]uint64{} // in any scope
	for _, l := range all {
		if l.Scope == "" {
			continue
		}
		key := source{l.Pool, l.Source.Kind, l.Scope}
		anyScope := source{pool: l.Pool, kind: l.Source.Kind}
		if other, ok := newest[key]; !ok || compareListings(&l, &other) > 0 {
			newest[key] = l
		}
		lastChange[anyScope] = max(lastChange[anyScope], l.Source.Rev)
	}
	return slices.DeleteFunc(all, func(l core.Listing) bool {
		if l.Scope != "" {
			return newest[source{l.Pool, l.Source.Kind, l.Scope}].Source.From != l.Source.From
		}
		// A listing in the files listings or sources may lack its scope.
		return sourcekind.IsCentral(l.Source.Kind) && l.Source.Rev < lastChange[source{pool: l.Pool, kind: l.Source.Kind}]
	})
}

// compareListings orders the listings of one scope, oldest first. The registry's version comes
// first, because the balancers' clocks may differ, and a balancer may receive an event late.
func compareListings(a, b *core.Listing) int {
	return cmp.Or(cmp.Compare(a.Version, b.Version), cmp.Compare(a.Source.Rev, b.Source.Rev), cmp.Compare(a.Source.From, b.Source.From))
}
