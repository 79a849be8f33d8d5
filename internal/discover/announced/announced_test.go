package announced

import (
	"log/slog"
	"testing"

	"roost/internal/config"
)

func TestUpdateTakesEffectOnlyWhenCommitted(t *testing.T) {
	cfg, diags := config.Parse("roost.yaml", []byte(`pools: { api: { nodes: [ "127.0.0.1:9001" ] } }`))
	if diags.Failed() {
		t.Fatal(diags)
	}
	s := New(slog.New(slog.DiscardHandler))
	update := s.Extend(cfg)
	if !update.Changed || len(update.Config.Pools) != 1 {
		t.Fatalf("Extend = %+v, want a change with one pool", update)
	}
	if _, ok := s.Refresh(); ok || s.Config() == update.Config {
		t.Error("the update took effect before Commit")
	}

	s.Commit(update)
	if s.Config() != update.Config {
		t.Error("Config does not return the committed configuration")
	}
	if again, ok := s.Refresh(); !ok || again.Changed || again.Config != update.Config {
		t.Errorf("Refresh without new announcements = %+v, %v; want no change", again, ok)
	}
	if !s.Extend(cfg).Changed {
		t.Error("reloading the same configuration does not reach control")
	}
}
