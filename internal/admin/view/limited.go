package view

import (
	"cmp"
	"fmt"
	"maps"
	"slices"

	"roost/internal/admin/api"
	"roost/internal/core"
	"roost/internal/format/human"
	"roost/internal/traffic/observe/hitrate"
	"roost/internal/traffic/rate"
	"roost/internal/traffic/route"
)

const maxLimited = 20

// refusalMeter holds the refusals by rate limits in each of the last ticks, oldest first.
type refusalMeter [windowTicks][]rate.Refusal

// advance drops the oldest tick, and adds the refusals since the last call. source may be nil.
func (m *refusalMeter) advance(source func(func(rate.Refusal))) {
	copy(m[:], m[1:])
	last := &m[len(m)-1]
	*last = nil
	if source != nil {
		source(func(r rate.Refusal) { *last = append(*last, r) })
	}
}

// limited lists the keys and clients with the most refusals. The screen of a pool has only those of
// the routes that lead to the pool.
func (s *scene) limited() (list []api.Limited) {
	sums := map[uint64]rate.Refusal{}
	for _, tick := range s.refusals {
		for _, r := range tick {
			if s.screen.Overview || (s.pool.ID != "" && r.Route.PoolID == s.pool.ID) {
				r.Count += sums[r.Bucket].Count
				sums[r.Bucket] = r
			}
		}
	}
	most := slices.SortedFunc(maps.Values(sums), func(a, b rate.Refusal) int { return cmp.Or(b.Count-a.Count, cmp.Compare(a.Bucket, b.Bucket)) })
	for _, r := range most[:min(len(most), maxLimited)] {
		l := api.Limited{By: "client", Route: r.Route.Name, Limit: rate.Text(r.Rate), Refused: r.Count}
		if r.IsKey {
			l.By = "key"
		}
		l.Name, l.Masked = limitedName(&r, s.showKeys)
		l.Text = fmt.Sprintf("%s %s is over %s on route %s: %s refused in the last %d s.", capital(l.By), l.Name, l.Limit, l.Route, human.Thousands(l.Refused), windowTicks)
		list = append(list, l)
	}
	return list
}

func limitedName(r *rate.Refusal, show core.ShowKeys) (name string, masked bool) {
	switch {
	case r.IsKey:
		return keyName(&hitrate.BusyKey{Name: r.Key, Cut: r.Cut, Hash: r.Hash, Secret: route.IsSecretKey(r.Route, r.Key)}, show)
	case show == core.ShowKeysNone: // the address may be the route's key
		return "(hidden)", true
	}
	return rate.NetworkText(r.Client), false
}
