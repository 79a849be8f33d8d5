package proxy

import (
	"testing"

	"roost/internal/core"
	"roost/internal/traffic/protocol/h1"
)

func TestShortWaitIsPressureOnlyWithAutoConcurrency(t *testing.T) {
	for _, c := range []struct {
		wait        string
		concurrency core.Concurrency
		want        uint16
	}{
		{"5ms", core.AutoConcurrency, 0},
		{"300ms", core.AutoConcurrency, queueWaitPressure},
		{"2s", core.AutoConcurrency, pressure(1).Pressure},
		{"300ms", 8, 0},
		{"300ms", 0, 0},
	} {
		var r report
		r.add(h1.FXLBWait, c.wait)
		var p core.PoolView
		p.Settings.Concurrency = c.concurrency
		if got := r.loadIn(&p); !got.Has || got.Pressure != c.want {
			t.Errorf("a wait of %s with concurrency %v gives %+v, want the pressure %d", c.wait, c.concurrency, got, c.want)
		}
	}
}
