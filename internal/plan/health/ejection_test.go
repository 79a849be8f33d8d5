package health_test

import (
	"testing"
	"time"

	"roost/internal/core"
	"roost/internal/core/mono"
	"roost/internal/plan/health"
)

var (
	silentConnect  = health.Passive{ConnectFail: 1}
	refusedConnect = health.Passive{ConnectFail: 1, Rejected: true}
	burstOfErrors  = health.Passive{Errors: 5, AtFault: true}
	goodResponse   = health.Passive{Good: 1}
)

// unprobed follows a node without probes in steps of a second. Its first ejection lasts 10 s.
type unprobed struct {
	health.Node
	cfg core.HealthSettings
	now mono.Time
}

func newUnprobed() *unprobed {
	return &unprobed{cfg: core.HealthSettings{Kind: core.HealthNone, Burst: 5, Eject: 10 * time.Second}, now: start}
}

// eject reports a failure, and returns the length of the ejection in seconds. If each is not nil, it is called once a second.
func (n *unprobed) eject(failure health.Passive, each func(second int)) (seconds int) {
	n.RequestsEnded(&n.cfg, n.now, failure)
	for n.State == core.Unhealthy {
		seconds++
		n.now = n.now.Add(time.Second)
		if each != nil {
			each(seconds)
		}
		n.Tick(&n.cfg, n.now)
	}
	return seconds
}

func TestServiceEndsALongEjectionEarly(t *testing.T) {
	const whole = 40 // the third ejection in a row
	for _, c := range []struct {
		name          string
		failure       health.Passive
		outcomes      health.Passive // of each second
		fifthSecond   *health.Passive
		noHealthyNode bool
		want          int
	}{
		{name: "after silence", failure: silentConnect, outcomes: goodResponse, want: 11},
		{name: "after a refused connection", failure: refusedConnect, outcomes: goodResponse, want: whole},
		{name: "after errors", failure: burstOfErrors, outcomes: goodResponse, want: whole},
		{name: "after errors, without a healthy node", failure: burstOfErrors, outcomes: goodResponse, noHealthyNode: true, want: 11},
		{name: "without requests", failure: silentConnect, want: whole},
		{name: "with only aborted responses", failure: silentConnect, outcomes: health.Passive{Good: 1, Aborted: 1}, want: whole},
		{name: "with an idle second", failure: silentConnect, outcomes: goodResponse, fifthSecond: &health.Passive{}, want: 11},
		{name: "with an error", failure: silentConnect, outcomes: goodResponse, fifthSecond: &health.Passive{Good: 1, Errors: 1}, want: 16},
	} {
		n := newUnprobed()
		n.eject(silentConnect, nil)
		n.eject(silentConnect, nil)
		got := n.eject(c.failure, func(second int) {
			outcomes := c.outcomes
			if second == 5 && c.fifthSecond != nil {
				outcomes = *c.fifthSecond
			}
			n.NoteService(&n.cfg, n.now, outcomes, c.noHealthyNode)
		})
		if got != c.want {
			t.Errorf("%s: the ejection lasts %d s, want %d s", c.name, got, c.want)
		}
	}
}

func TestServiceBeforeAnEjectionDoesNotShortenIt(t *testing.T) {
	n := newUnprobed()
	n.eject(silentConnect, nil)
	n.NoteService(&n.cfg, n.now, goodResponse, true)
	n.now = n.now.Add(30 * time.Second)
	got := n.eject(silentConnect, func(int) { n.NoteService(&n.cfg, n.now, goodResponse, true) })
	if got != 11 {
		t.Errorf("the ejection lasts %d s, want 11 s", got)
	}
}

func TestUnprobedNodeIsOnProbationUntilAGoodResponse(t *testing.T) {
	n := newUnprobed()
	n.eject(refusedConnect, nil)
	if !n.OnProbation {
		t.Error("OnProbation = false after the ejection, want true")
	}
	n.RequestsEnded(&n.cfg, n.now, goodResponse)
	if n.OnProbation {
		t.Error("OnProbation = true after a good response, want false")
	}
}

func TestPassingLastsUntilEnoughProbesHaveFailed(t *testing.T) {
	cfg := &core.HealthSettings{Rise: 2, Fall: 2}
	var n health.Node
	for i, step := range []struct{ ok, want bool }{
		{false, false},
		{true, false}, // the node needs two passes to return
		{true, true},
		{false, true}, // degraded
		{true, true},
		{false, true},
		{false, false},
	} {
		n.Probed(cfg, start, health.Probe{OK: step.ok})
		if n.Passing != step.want {
			t.Errorf("after probe %d: Passing = %t, want %t", i+1, n.Passing, step.want)
		}
	}
}

func TestExplanationOfAnEjectedNodeFollowsItsProbes(t *testing.T) {
	cfg := &core.HealthSettings{Rise: 1, Fall: 2, Burst: 5, Eject: 10 * time.Second}
	var n health.Node
	probe := func(after time.Duration, ok bool) {
		n.Probed(cfg, mono.Time(start).Add(after), health.Probe{OK: ok, Reason: "check timed out"})
	}
	for _, step := range []struct {
		name        string
		do          func()
		want        string
		wantPassing bool
	}{
		{"a passed probe", func() { probe(0, true) }, "", true},
		{"the ejection", func() { n.RequestsEnded(cfg, start, burstOfErrors) }, "5 errors in a row", true},
		{"a passed probe", func() { probe(time.Second, true) }, "passes its check, and waits to return after: 5 errors in a row", true},
		{"a failed probe", func() { probe(2*time.Second, false) }, "5 errors in a row", true},
		{"a failed probe after the ejection", func() { probe(10*time.Second, false) }, "check timed out", false},
		{"the return", func() { probe(11*time.Second, true) }, "", true},
	} {
		step.do()
		if got := n.Explain(); got != step.want || n.Passing != step.wantPassing {
			t.Errorf("after %s: Explain() = %q and Passing = %t, want %q and %t", step.name, got, n.Passing, step.want, step.wantPassing)
		}
	}
}

func TestNodeThatWasEjectedPassesAgainWhenItReturnsByATick(t *testing.T) {
	cfg := &core.HealthSettings{Rise: 1, Fall: 1, Burst: 5, Eject: 10 * time.Second}
	var n health.Node
	n.RequestsEnded(cfg, start, burstOfErrors)
	n.Probed(cfg, start, health.Probe{OK: true})
	if n.Passing {
		t.Error("Passing = true during the ejection of a node that has never been healthy, want false")
	}
	n.Tick(cfg, mono.Time(start).Add(cfg.Eject))
	if !n.Passing {
		t.Error("Passing = false after the return, want true")
	}
}
