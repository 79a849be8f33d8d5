package pick_test

import (
	"testing"

	"roost/internal/core"
	"roost/internal/core/mono"
	"roost/internal/traffic/pick"
)

func TestWhichRequestsWaitForAnOutageToEnd(t *testing.T) {
	for _, c := range []struct {
		queue, tries     int
		fallback         core.PoolID
		tried            core.Tried
		recentlyUp, want bool
	}{
		{queue: 1, tries: 1, recentlyUp: true, want: true},
		{queue: 0, tries: 2, recentlyUp: true},
		{queue: 1, tries: 2, recentlyUp: true, fallback: "spare"},
		{queue: 1, tries: 1, recentlyUp: true, tried: core.Tried{Attempts: 1}},
		{queue: 1, tries: 2, recentlyUp: true, tried: core.Tried{Attempts: 1}, want: true},
		{queue: 1, tries: 2},
		{queue: 1, tries: 2, tried: core.Tried{Kind: core.Generation}, want: true},
		{queue: 1, tries: 1, tried: core.Tried{Kind: core.Generation}},
	} {
		p := &core.PoolView{RecentlyUp: c.recentlyUp, Settings: core.PoolSettings{QueueLen: c.queue, MaxTries: c.tries, Fallback: c.fallback}}
		if got := pick.WaitsForOutage(p, &c.tried); got != c.want {
			t.Errorf("%+v: WaitsForOutage = %t", c, got)
		}
	}
}

func TestOnlyAnUnhealthyNodeThatRefusesAGenerationIsLoading(t *testing.T) {
	type attempt struct {
		p      *core.PoolView
		a      core.Attempt
		tried  core.Tried
		o      core.Outcome
		replay core.Replay
	}
	for name, change := range map[string]func(*attempt){
		"loading":          func(*attempt) {},
		"healthy":          func(x *attempt) { x.a.Why = core.WhyHome },
		"query":            func(x *attempt) { x.tried.Kind = core.Query },
		"500":              func(x *attempt) { x.o.Status = 500 },
		"past the head":    func(x *attempt) { x.o.Stage = core.StageDone },
		"response started": func(x *attempt) { x.o.ResponseStarted = true },
		"early data":       func(x *attempt) { x.replay.EarlyData = true },
		"body discarded":   func(x *attempt) { x.replay.Replayable = false },
		"no retry on 503":  func(x *attempt) { x.p.Settings.RetryOn503 = core.RetryNone },
		"no queue":         func(x *attempt) { x.p.Settings.QueueLen = 0 },
	} {
		p, k, o := conversations(t, 2)
		p.RecentlyUp = true
		p.Settings.RetryOn503 = core.RetryIdempotent
		kill(p, o...)
		x := attempt{p: p, tried: *generation(0), o: core.Outcome{Stage: core.StageHead, Status: 503}, replay: replays[post]}
		x.a = begin(t, p, k, &x.tried, o[0], core.WhyPanic)
		change(&x)
		step := pick.Finish(p, &x.a, &x.o, x.replay, &x.tried, now)
		held, want := x.a.Live.BackoffUntil.Load() > now, name == "loading"
		if (step == core.StepRetry) != want || held != want || (p.Live.Retries.Load() == 1) != want || !x.a.Ended {
			t.Errorf("%s: step %v, in backoff %t, %d retries, ended %t; want an ended attempt, with a retry and a backoff = %t", name, step, held, p.Live.Retries.Load(), x.a.Ended, want)
		}
	}
}

func TestGenerationRestsUntilABackoffEnds(t *testing.T) {
	for _, state := range []string{"up", "dead"} {
		p, k, o := conversations(t, 2)
		tried := generation(0)
		if pause := pick.Rest(tried); pause != 0 {
			t.Errorf("Rest before any attempt = %v, want 0", pause)
		}
		for _, ref := range o {
			setState(p, ref, state)
		}
		for range o {
			a, _ := pick.Begin(p, k, tried, 1, now)
			if step := pick.Finish(p, &a, &core.Outcome{Stage: core.StageConnect, Fault: core.FaultRefused}, replays[post], tried, now); step != core.StepRetry || !tried.Down {
				t.Fatalf("nodes %s: step %v and Down = %t after a refused connection, want a retry and true", state, step, tried.Down)
			}
		}
		refused(t, p, k, tried, core.RefusedEmpty)
		if pause := pick.Rest(tried); pause <= 0 {
			t.Errorf("nodes %s: Rest = %v, want a pause", state, pause)
		}
		refused(t, p, k, tried, core.RefusedEmpty)
		if _, got := pick.Begin(p, k, tried, 1, mono.Time(now+int64(pick.Backoff))); got != core.NotRefused {
			t.Errorf("nodes %s: refusal after the backoff = %v, want a node", state, got)
		}
	}
}
