package pick_test

import (
	"testing"
	"time"

	"roost/internal/core"
	"roost/internal/core/mono"
	"roost/internal/traffic/pick"
	"roost/internal/traffic/pick/retry"
)

func TestRequestWaitsForTheSilentNodeOfItsSession(t *testing.T) {
	const own = 2
	replay := core.Replay{Idempotent: true, Replayable: true}
	for _, fault := range []core.Fault{core.FaultConnect, core.FaultResolve, core.FaultRelay} {
		p, _ := sessionPool(t, core.NewKeysAuto, equal(4)...)
		k := cookieOf(p, own, 1)
		r := &pick.Request{}
		for range 2 * core.MaxTries {
			a := begin(t, p, k, r, own, core.WhyCookie)
			if pick.HasAlternative(p, &a, k, true, replay, r, 1, now) {
				t.Fatalf("%v: HasAlternative() = true while the node keeps its sessions", fault)
			}
			if step := pick.Finish(p, &a, &core.Outcome{Stage: core.StageConnect, Fault: fault}, replay, r, now); step != core.StepRetry {
				t.Fatalf("%v: Finish() = %v, want a retry", fault, step)
			}
			refused(t, p, k, r, core.OwnerUndecided)
			a.Live.BackoffUntil.Store(now + 1)
			refused(t, p, k, r, core.OwnerUndecided)
			a.Live.BackoffUntil.Store(0)
		}
		a := begin(t, p, k, r, own, core.WhyCookie)
		kill(p, own)
		p.Seal()
		if !pick.HasAlternative(p, &a, k, true, replay, r, 1, now) {
			t.Errorf("%v: HasAlternative() = false after the node has lost its sessions", fault)
		}
	}
}

// refuse ends an attempt as if its node had rejected the connection, and expects a retry.
func refuse(t *testing.T, p *core.PoolView, a *core.Attempt, r *pick.Request, fault core.Fault) {
	t.Helper()
	r.PeerDialFailed = fault == core.FaultRelay
	if step := pick.Finish(p, a, &core.Outcome{Stage: core.StageConnect, Fault: fault}, replays[post], r, now); step != core.StepRetry {
		t.Fatalf("%v: Finish() = %v, want a retry", fault, step)
	}
}

// The control plane stays out of this test, as it does for a node that may sleep.
func TestRequestLeavesTheNodeOfItsSessionAfterRefusalsForTheWholeGrace(t *testing.T) {
	const own = 2
	for _, fault := range []core.Fault{core.FaultRefused, core.FaultTLS, core.FaultRelay} {
		p, _ := sessionPool(t, core.NewKeysAuto, equal(4)...)
		k := hashed(p, key("user"))
		pick.Bind(p, k.Hash, own, now)
		r := &pick.Request{}
		for waited := time.Duration(0); waited < core.RefusalGrace; waited += retry.RestTime {
			a := begin(t, p, k, r, own, core.WhyRemembered)
			refuse(t, p, &a, r, fault)
			r.NotePause(retry.RestTime - 1)
			refused(t, p, k, r, core.OwnerUndecided)
			r.NotePause(retry.RestTime)
		}
		a := begin(t, p, k, r, own, core.WhyRemembered)
		refuse(t, p, &a, r, fault)
		a, obstacle := pick.Begin(p, k, r, 1, now)
		if obstacle != core.NoObstacle || a.Node == own {
			t.Fatalf("%v: Begin() = node %d, obstacle %v; want another node than %d", fault, a.Node, obstacle, own)
		}
		pick.Accepted(p, &a, r, now)
		if got := visit(t, p, k, 0, now); got != a.Node {
			t.Errorf("%v: the session went from node %d to %d and then to %d, want one move", fault, own, a.Node, got)
		}
	}
}

func TestRefusedRequestLeavesAtOnceWhenItsNodeHasLostItsSessions(t *testing.T) {
	const own = 2
	p, _ := sessionPool(t, core.NewKeysAuto, equal(4)...)
	k := cookieOf(p, own, 1)
	r := &pick.Request{}
	a := begin(t, p, k, r, own, core.WhyCookie)
	refuse(t, p, &a, r, core.FaultRefused)
	kill(p, own)
	p.Seal()
	if a, obstacle := pick.Begin(p, k, r, 1, now); obstacle != core.NoObstacle || a.Node == own {
		t.Errorf("Begin() = node %d, obstacle %v; want another node than %d", a.Node, obstacle, own)
	}
}

// The first node that returns from a restart of the whole pool would otherwise get every waiting request.
func TestRefusalsDoNotCountWhileNoNodeIsInService(t *testing.T) {
	const own, other = 0, 1
	p, _ := sessionPool(t, core.NewKeysAuto, equal(2)...)
	p.Nodes[own].InGrace = true
	kill(p, own, other)
	p.Seal()
	k := cookieOf(p, own, 1)
	r := &pick.Request{}
	for range 2 * core.RefusalGrace / retry.RestTime {
		a := begin(t, p, k, r, own, core.WhyCookie)
		refuse(t, p, &a, r, core.FaultRefused)
		r.NotePause(retry.RestTime)
	}
}

func TestOnlySilenceLetsARequestReturnToTheNodeOfANewSession(t *testing.T) {
	silence := core.Outcome{Stage: core.StageConnect, Fault: core.FaultConnect}
	refusal := core.Outcome{Stage: core.StageConnect, Fault: core.FaultRefused}
	for _, c := range []struct {
		name     string
		failures []core.Outcome
		joins    bool
	}{
		{"silence", []core.Outcome{silence}, true},
		{"silence twice", []core.Outcome{silence, silence}, true},
		{"a refusal", []core.Outcome{refusal}, false},
		{"a refusal, then silence", []core.Outcome{refusal, silence}, false},
	} {
		p, _ := sessionPool(t, core.NewKeysAuto, equal(4)...)
		k := hashed(p, key("user"))
		r := &pick.Request{}
		var tried []core.NodeRef
		for _, failure := range c.failures {
			a, _ := pick.Begin(p, k, r, 1, now)
			tried = append(tried, a.Node)
			if step := pick.Finish(p, &a, &failure, replays[get], r, now); step != core.StepRetry {
				t.Fatalf("%s: Finish() = %v, want a retry", c.name, step)
			}
			a.Live.BackoffUntil.Store(0)
		}
		pick.Bind(p, k.Hash, tried[0], now) // a concurrent request has succeeded there
		a, obstacle := pick.Begin(p, k, r, 1, now)
		if obstacle != core.NoObstacle || (a.Node == tried[0]) != c.joins {
			t.Errorf("after %s at %v: Begin() = node %d, obstacle %v; want the first node again: %t", c.name, tried, a.Node, obstacle, c.joins)
		}
	}
}

// With probe: none or a long interval, nothing else would show that the node stays silent.
func TestSentRequestDialsAnewIfNoOtherTestsItsSilentNode(t *testing.T) {
	const own, other = 0, 1
	p, _ := sessionPool(t, core.NewKeysAuto, equal(2)...)
	k := cookieOf(p, own, 1)
	r := &pick.Request{}
	a := begin(t, p, k, r, own, core.WhyCookie)
	pick.CountUnacked(p, &a, now, now)
	p.Nodes[own].Health = core.Unhealthy
	p.Nodes[own].InGrace = true
	out(p, own)
	later := mono.Time(now).Add(pick.Backoff)
	if pick.HasAlternative(p, &a, k, true, replays[get], r, 1, later-1) {
		t.Error("HasAlternative() = true during the backoff")
	}
	if !pick.HasAlternative(p, &a, k, true, replays[get], r, 1, later) {
		t.Error("HasAlternative() = false after the backoff")
	}
	if pick.HasAlternative(p, &a, k, false, replays[get], r, 1, later) {
		t.Error("HasAlternative() = true for a dial, which has its own timeout")
	}
	out(p, other)
	if pick.HasAlternative(p, &a, k, true, replays[get], r, 1, later) {
		t.Error("HasAlternative() = true although no node could take the session")
	}
}
