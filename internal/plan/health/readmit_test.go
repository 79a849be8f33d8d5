package health

import (
	"testing"
	"time"

	"roost/internal/core"
	"roost/internal/core/mono"
)

func TestReadmissionNeitherDoublesNorResetsTheNextEjection(t *testing.T) {
	cfg := &core.HealthSettings{Kind: core.HealthNone, Burst: 5, Eject: 10 * time.Second, SlowStart: time.Minute}
	n := new(Node)
	now := mono.Time(time.Hour)
	fail := func(errors uint64) { n.RequestsEnded(cfg, now, Passive{Errors: errors, AtFault: true}) }
	timeOut := func() time.Duration {
		began := now
		for n.State == core.Unhealthy {
			now = now.Add(time.Second)
			n.Tick(cfg, now)
		}
		return now.Sub(began)
	}
	fail(5)
	timeOut()
	fail(5)
	n.Readmit(cfg, now)
	n.Tick(cfg, now)
	fail(4)
	if share := n.Share(cfg, now); share != fullShare {
		t.Errorf("Share() = %d after a readmission and four errors, want %d", share, fullShare)
	}
	fail(1)
	if got := timeOut(); got != 20*time.Second {
		t.Errorf("the ejection after a whole one and an interrupted one lasts %v, want 20s", got)
	}
}
