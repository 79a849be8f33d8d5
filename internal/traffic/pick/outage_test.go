package pick_test

import (
	"testing"

	"roost/internal/core"
	"roost/internal/core/mono"
	"roost/internal/traffic/pick"
)

func TestLoadingNodeGetsABackoff(t *testing.T) {
	for status, loading := range map[uint16]bool{503: true, 500: false} {
		p, k, o := conversations(t, 2)
		p.Settings.RetryOn503 = core.RetryIdempotent
		kill(p, o...)
		r := generation(0)
		a := begin(t, p, k, r, o[0], core.WhyLastResort)
		step := pick.Finish(p, &a, &core.Outcome{Stage: core.StageHead, Status: status}, replays[post], r, now)
		if inBackoff := p.Nodes[o[0]].InBackoff(now); (step == core.StepRetry) != loading || inBackoff != loading {
			t.Errorf("status %d: step %v, in backoff %t; want a retry and a backoff: %t", status, step, inBackoff, loading)
		}
	}
}

func TestGenerationRestsUntilABackoffEnds(t *testing.T) {
	for _, state := range []string{"up", "dead"} {
		p, k, o := conversations(t, 2)
		tried := generation(0)
		if pause := tried.History.Rest(); pause != 0 {
			t.Errorf("Rest before any attempt = %v, want 0", pause)
		}
		for _, ref := range o {
			setState(p, ref, state)
		}
		for range o {
			a, _ := pick.Begin(p, k, tried, 1, now)
			if step := pick.Finish(p, &a, &core.Outcome{Stage: core.StageConnect, Fault: core.FaultRefused}, replays[post], tried, now); step != core.StepRetry || !tried.History.IsOutage(p, core.AllNodesTried) {
				t.Fatalf("nodes %s: step %v and IsOutage = %t after a refused connection, want a retry and true", state, step, tried.History.IsOutage(p, core.AllNodesTried))
			}
		}
		refused(t, p, k, tried, core.PoolEmpty)
		if pause := tried.History.Rest(); pause <= 0 {
			t.Errorf("nodes %s: Rest = %v, want a pause", state, pause)
		}
		refused(t, p, k, tried, core.PoolEmpty)
		if _, got := pick.Begin(p, k, tried, 1, mono.Time(now+int64(pick.Backoff))); got != core.NoObstacle {
			t.Errorf("nodes %s: refusal after the backoff = %v, want a node", state, got)
		}
	}
}
