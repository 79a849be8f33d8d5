package proxy

import (
	"testing"

	"roost/internal/core"
)

func TestUnsentRequestWaitsOutAShortOutage(t *testing.T) {
	for name, test := range map[string]struct {
		change func(*core.PoolView)
		fault  core.Fault
		waits  bool
	}{
		"restart":         {func(*core.PoolView) {}, core.FaultRefused, true},
		"bad certificate": {func(*core.PoolView) {}, core.FaultTLS, false},
		"long outage":     {func(p *core.PoolView) { p.RecentlyUp = false }, core.FaultRefused, false},
		"fallback":        {func(p *core.PoolView) { p.Settings.Fallback = "other" }, core.FaultRefused, false},
		"no retries":      {func(p *core.PoolView) { p.Settings.MaxTries = 1 }, core.FaultRefused, false},
		"no queue":        {func(p *core.PoolView) { p.Settings.QueueLen = 0 }, core.FaultRefused, false},
	} {
		t.Run(name, func(t *testing.T) {
			eachKindOfSession(t, func(t *testing.T, s *site, node core.NodeRef, cookie string) {
				s.pool.RecentlyUp = true
				s.pool.Settings.QueueLen = 1
				s.pool.Settings.QueueTimeout = core.NodeWait
				test.change(s.pool)
				round := func(r core.Refusal) core.Refusal {
					for r == core.NotRefused && s.x.End(core.StageConnect, test.fault, nil, s.now) == core.StepRetry {
						r = s.choose()
					}
					return r
				}
				r := round(s.begin(cookie))
				if got := s.x.MayQueue(r); got != test.waits {
					t.Fatalf("MayQueue(%v) = %v, want %v", r, got, test.waits)
				}
				if !test.waits {
					return
				}
				_, rest := s.x.Enqueued(r, s.now)
				s.now += int64(rest)
				if left, _ := s.x.Enqueued(round(s.choose()), s.now); rest == 0 || left != core.NodeWait-rest {
					t.Errorf("timeout after a rest of %v = %v, want the remainder of %v", rest, left, core.NodeWait)
				}
				if r := s.choose(); r != core.NotRefused || s.x.Attempt.Node != node {
					t.Errorf("Choose after the wait = %v, node %d; want the session's node %d", r, s.x.Attempt.Node, node)
				}
			})
		})
	}
}
