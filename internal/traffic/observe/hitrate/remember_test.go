package hitrate_test

import (
	"testing"
	"time"

	"roost/internal/core"
	"roost/internal/core/keymemory"
	"roost/internal/traffic/observe/hitrate"
)

func TestRememberedKeysCountAsHomeOnTheirNode(t *testing.T) {
	const keys = 100
	w := newWorld(t, 4, keys)
	w.change(func(p *core.PoolView) {
		p.Settings.Keeps = core.KeepsConversations
		p.Settings.Remember = time.Hour
		p.Seal()
		keymemory.Configure(p.Live, time.Hour, false, 0)
	})
	busy := func(n int64) {
		for _, node := range w.pool().Nodes[:3] {
			node.Live.InFlight.Add(n)
		}
	}
	busy(1)
	if got := w.round(keys); got[3] != keys {
		t.Fatalf("keys by node = %v, want all %d on the idle node 3", got, keys)
	}
	busy(-1)
	w.pass(time.Minute)
	w.round(keys)
	w.wantCounts(hitrate.Counts{First: keys, Home: keys})
	if moves := w.report().Moves; len(moves) > 0 {
		t.Errorf("Report.Moves = %+v, want none", moves)
	}

	w.kill(3)
	w.round(keys)
	w.wantCounts(hitrate.Counts{Gone: keys})
	w.pass(time.Minute)
	w.round(keys)
	w.wantCounts(hitrate.Counts{Home: keys})
	if moves := w.report().Moves; len(moves) != 1 || moves[0].Cause != hitrate.Failed {
		t.Errorf("Report.Moves after the node failed = %+v, want one with the cause Failed", moves)
	}
}
