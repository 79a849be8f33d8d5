package explain_test

import (
	"slices"
	"testing"

	"roost/internal/admin/api"
	"roost/internal/admin/explain"
	"roost/internal/core"
)

func TestConfigNotesNameTheLimitsOfAnExplanation(t *testing.T) {
	cfg := &core.Config{
		Listeners: []core.Listener{{Name: "web"}, {Name: "shop", Service: "shop"}, {Name: "front", ServedBy: core.Nginx}},
		Pools:     []core.Pool{{ID: "api", Sources: []core.NodeSource{{Scheme: "docker", Name: "app=api"}}}},
	}
	for _, c := range []struct {
		given api.Explanation
		want  []string
	}{
		{api.Explanation{Listener: "web", Pool: "api", Live: true}, nil},
		{api.Explanation{Listener: "web", Pool: "api"}, []string{"nodes from docker:app=api are not included; only a running balancer discovers them"}},
		{api.Explanation{Listener: "shop", Notes: []string{"no route matches"}},
			[]string{"the program of service shop accepts this listener's connections, so no route applies"}},
		{api.Explanation{Listener: "front", Notes: []string{"earlier"}},
			[]string{"earlier", "nginx serves this listener and may choose another node; this is the node that Roost would choose"}},
	} {
		explain.AddConfigNotes(&c.given, cfg)
		if !slices.Equal(c.given.Notes, c.want) {
			t.Errorf("listener %s: got %q, want %q", c.given.Listener, c.given.Notes, c.want)
		}
	}
}
