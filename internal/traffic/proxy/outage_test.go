package proxy

import (
	"strings"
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
				for ref := range s.pool.Nodes { // all have lost their sessions
					s.setNode(core.NodeRef(ref), core.AdminUp, core.Unhealthy)
				}
				round := func(r core.Obstacle) core.Obstacle {
					for r == core.NoObstacle && s.x.End(core.StageConnect, test.fault, nil, s.now) == core.StepRetry {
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
				s.now = s.now.Add(rest)
				if left, _ := s.x.Enqueued(round(s.choose()), s.now); rest == 0 || left != core.NodeWait-rest {
					t.Errorf("timeout after a rest of %v = %v, want the remainder of %v", rest, left, core.NodeWait)
				}
				if r := s.choose(); r != core.NoObstacle || s.x.Attempt.Node != node {
					t.Errorf("Choose after the wait = %v, node %d; want the session's node %d", r, s.x.Attempt.Node, node)
				}
			})
		})
	}
}

// When all nodes stop at once, a request meets refused and broken connections in any order. It must
// fail only if two nodes broke it, because it may then be the cause.
func TestRequestThatOneStoppingNodeBrokeWaitsOutTheOutage(t *testing.T) {
	for attempts, waits := range map[string]bool{
		"reset refused refused":         true,
		"refused reset refused":         true,
		"refused refused reset":         true,
		"stale refused refused refused": true,
		"refused refused stale refused": true,
		"refused refused stale reset":   true,
		"refused stale reset refused":   true,
		"refused reset reset":           false,
		"stale refused stale":           false,
		"stale refused refused reset":   false,
		"reset stale":                   false,
	} {
		t.Run(attempts, func(t *testing.T) {
			s := newSite(t, core.MissingBalance)
			s.pool.Settings.Keeps = core.KeepsCache
			s.pool.Settings.Remember = 0
			s.pool.Seal()
			s.pool.Settings.MaxTries = 3
			s.pool.Settings.QueueLen = 1
			s.pool.RecentlyUp = true
			step := core.StepRetry
			r := s.begin("key")
			for i, outcome := range strings.Fields(attempts) {
				if step != core.StepRetry || r != core.NoObstacle {
					t.Fatalf("attempt %d was not made: step %v, refusal %v", i+1, step, r)
				}
				s.x.Replayable = true
				s.x.Reused = outcome == "stale"
				s.x.Sent = outcome != "refused"
				if s.x.Sent {
					step = s.x.End(core.StageHead, core.FaultReset, nil, s.now)
				} else {
					step = s.x.End(core.StageConnect, core.FaultRefused, nil, s.now)
				}
				if step == core.StepRetry {
					r = s.choose()
				}
			}
			if s.x.MayQueue(r) != waits || (step == core.StepFail) == waits {
				t.Errorf("step %v, refusal %v; want waiting = %t, and failure otherwise", step, r, waits)
			}
		})
	}
}
