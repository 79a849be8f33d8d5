package view

import (
	"cmp"
	"slices"
	"unicode/utf8"

	"roost/internal/admin/api"
	"roost/internal/core"
	"roost/internal/traffic/route"
)

const maxPins = 100

// pins returns the first pins of the screen's pool, and the number of all.
func (s *scene) pins() (listed []api.ViewPin, count int) {
	if s.pool.Table == nil {
		return nil, 0
	}
	var all []*core.Exception
	for _, page := range s.pool.Table.Pages {
		for i := range page.Exceptions {
			if ex := &page.Exceptions[i]; ex.Cause == core.Pin {
				all = append(all, ex)
			}
		}
	}
	slices.SortFunc(all, func(a, b *core.Exception) int { return cmp.Compare(a.Name, b.Name) })
	hides := s.hider(s.pool.ID)
	for _, ex := range all[:min(len(all), maxPins)] {
		pin := api.ViewPin{Key: ex.Name, Homes: []core.NodeID{}}
		if hides(ex.Name) || !utf8.ValidString(ex.Name) {
			pin.Key = maskedName(ex.Key)
			pin.Masked = true
		}
		for _, ref := range ex.Homes[:min(len(ex.Homes), maxHomes)] {
			pin.Homes = append(pin.Homes, s.pool.Table.Roster[ref].ID)
		}
		listed = append(listed, pin)
	}
	return listed, len(all)
}

// hider returns a function that reports whether a key of a pool must not be shown, when its route is unknown. By default
// that holds if any route to the pool takes it for a secret, and if no route is left to tell.
func (s *scene) hider(pool core.PoolID) func(key string) bool {
	if s.showKeys != core.ShowKeysAuto {
		return func(string) bool { return s.showKeys == core.ShowKeysNone }
	}
	var routes []*core.Route
	for i := range s.snapshot.Listeners {
		for _, r := range s.snapshot.Listeners[i].Routes {
			if r.Reply == nil && (r.PoolID == pool || s.snapshot.Pools[r.Pool].Settings.Fallback == pool) {
				routes = append(routes, r)
			}
		}
	}
	return func(key string) bool {
		return pool == "" || routes == nil || slices.ContainsFunc(routes, func(r *core.Route) bool { return route.IsSecretKey(r, key) })
	}
}
