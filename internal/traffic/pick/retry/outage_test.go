package retry_test

import (
	"strings"
	"testing"

	"roost/internal/core"
	"roost/internal/traffic/pick/retry"
)

func TestWhichRequestsWaitForAnOutageToEnd(t *testing.T) {
	for _, c := range []struct {
		queue, tries, attempts   int
		fallback                 core.PoolID
		kind                     core.RequestKind
		recentlyUp, waits, rests bool
	}{
		{queue: 1, tries: 1, recentlyUp: true, waits: true},
		{queue: 0, tries: 2, recentlyUp: true},
		{queue: 1, tries: 2, recentlyUp: true, fallback: "spare"},
		{queue: 1, tries: 1, recentlyUp: true, attempts: 1},
		{queue: 1, tries: 2, recentlyUp: true, attempts: 3, waits: true},
		{queue: 1, tries: 2, recentlyUp: true, attempts: 4, waits: true, rests: true},
		{queue: 1, tries: 2, attempts: 4},
		{queue: 1, tries: 2, kind: core.Generation, waits: true},
		{queue: 1, tries: 1, kind: core.Generation},
	} {
		p := &core.PoolView{RecentlyUp: c.recentlyUp, Settings: core.PoolSettings{QueueLen: c.queue, MaxTries: c.tries, Fallback: c.fallback}}
		var h retry.History
		for ref := range c.attempts {
			h.Add(core.NodeRef(ref), nil)
		}
		if waits, rests := h.WaitsForOutage(p, c.kind), h.MustRest(p, c.kind); waits != c.waits || rests != c.rests {
			t.Errorf("%+v: WaitsForOutage = %t, MustRest = %t", c, waits, rests)
		}
	}
}

func TestWhichRefusalsAreDueToAnOutage(t *testing.T) {
	for _, c := range []struct {
		obstacle       core.Obstacle
		attempts       string
		active         int
		minority, want bool
	}{
		{obstacle: core.PoolEmpty, want: true},
		{obstacle: core.PoolFull, attempts: "refused"},
		{obstacle: core.AllNodesTried, attempts: "refused tls", active: 1, want: true},
		{obstacle: core.AllNodesTried, attempts: "drop", want: true},
		{obstacle: core.AllNodesTried, attempts: "drop", active: 1},
		{obstacle: core.AllNodesTried, attempts: "tls"},
		{obstacle: core.OwnerUnreachable, want: true},
		{obstacle: core.OwnerUnreachable, minority: true},
		{obstacle: core.OwnerUnreachable, attempts: "refused", want: true},
		{obstacle: core.OwnerUnreachable, attempts: "refused", active: 1},
		{obstacle: core.OwnerUnreachable, attempts: "tls"},
	} {
		r := newRequest(t, "")
		for i, outcome := range strings.Fields(c.attempts) {
			r.attempt(core.NodeRef(i), outcome)
		}
		if got := r.IsOutage(&core.PoolView{ActiveNodes: c.active, Minority: c.minority}, c.obstacle); got != c.want {
			t.Errorf("%+v: IsOutage = %t", c, got)
		}
	}
}

func TestOnlyAnUnhealthyNodeThatRefusesAGenerationIsLoading(t *testing.T) {
	for name, change := range map[string]func(*retry.Facts){
		"loading":         func(*retry.Facts) {},
		"healthy":         func(f *retry.Facts) { f.Attempt.Why = core.WhyHome },
		"query":           func(f *retry.Facts) { f.Kind = core.Query },
		"500":             func(f *retry.Facts) { f.Outcome.Status = 500 },
		"broken":          func(f *retry.Facts) { f.Outcome.Fault = core.FaultProtocol },
		"past the head":   func(f *retry.Facts) { f.Outcome.Stage = core.StageDone },
		"early data":      func(f *retry.Facts) { f.Replay.EarlyData = true },
		"body discarded":  func(f *retry.Facts) { f.Replay.Replayable = false },
		"no retry on 503": func(f *retry.Facts) { f.Pool.Settings.RetryOn503 = core.RetryNone },
		"no queue":        func(f *retry.Facts) { f.Pool.Settings.QueueLen = 0 },
	} {
		r := newRequest(t, "keeps: conversations")
		r.Kind = core.Generation
		r.Attempt = &core.Attempt{Why: core.WhyLastResort}
		r.Outcome = new(outcomes["503"])
		change(&r.Facts)
		waits := r.WaitsForLoadingNode(&r.Facts)
		want := name == "loading"
		if _, reason := r.Next(&r.Facts); waits != want || (reason == retry.NodeLoading) != want {
			t.Errorf("%s: WaitsForLoadingNode = %t, and the reason is %d; want a loading node: %t", name, waits, reason, want)
		}
	}
}

func TestWhichFailuresAreSilence(t *testing.T) {
	for _, c := range []struct {
		name        string
		outcome     core.Outcome
		peerRefused bool
		noAddress   bool
		want        bool
	}{
		{name: "unanswered connect", outcome: core.Outcome{Stage: core.StageConnect, Fault: core.FaultConnect}, want: true},
		{name: "unacknowledged request", outcome: core.Outcome{Stage: core.StageHead, Fault: core.FaultConnect}, want: true},
		{name: "failed lookup", outcome: core.Outcome{Stage: core.StageConnect, Fault: core.FaultResolve}, want: true},
		{name: "silent relay", outcome: core.Outcome{Stage: core.StageConnect, Fault: core.FaultRelay}, want: true},
		{name: "relay that the node has refused", outcome: core.Outcome{Stage: core.StageConnect, Fault: core.FaultRelay}, peerRefused: true},
		{name: "refused connection", outcome: core.Outcome{Stage: core.StageConnect, Fault: core.FaultRefused}},
		{name: "silence in the body", outcome: core.Outcome{Stage: core.StageBody, Fault: core.FaultConnect}},
		{name: "node without the route's port", outcome: core.Outcome{Stage: core.StageConnect, Fault: core.FaultConnect}, noAddress: true},
	} {
		f := retry.Facts{Attempt: &core.Attempt{Addr: "n1:80"}, Outcome: &c.outcome, PeerRefused: c.peerRefused}
		if c.noAddress {
			f.Attempt.Addr = ""
		}
		if got := f.MetSilence(); got != c.want {
			t.Errorf("%s: MetSilence() = %t, want %t", c.name, got, c.want)
		}
	}
}
