package view

import (
	"testing"

	"roost/internal/core"
)

func TestPoolScreenShowsTheKeysOfItsRoutes(t *testing.T) {
	inWorld(t, 2, 1, func(t *testing.T, w *world) {
		user := []core.KeyProgram{{Text: "header:X-User"}}
		routes := []*core.Route{
			{Name: "a", PoolID: "p0", Keys: user},
			{Name: "b", PoolID: "p0", Keys: []core.KeyProgram{{Text: "hushhush/{path}"}}, OnMissing: core.MissingClientIP},
			{Name: "c", PoolID: "p0", Keys: user},
			{Name: "d", PoolID: "p0"},
			{Name: "e", PoolID: "p1", SendToAll: true},
		}
		settings := core.ListenerSettings{Variables: core.Variables{{Name: "SALT", Value: core.Secret("hushhush"), Setting: "routes[1].key"}}}
		w.current.Load().Listeners = []core.ListenerView{{Name: "web", Routes: routes, Settings: settings}, {Name: "tls", Routes: routes, Settings: settings}}
		for pool, want := range map[core.PoolID]string{
			"p0": "Routes a, c: key header:X-User. Route b: key ${SALT}/{path} or client_ip. Route d: no key.",
			"p1": "Route e: sent to all nodes.",
		} {
			if got := w.look(pool).RouteKeys; got != want {
				t.Errorf("keys of the routes of %s:\n got %s\nwant %s", pool, got, want)
			}
		}
	})
}
