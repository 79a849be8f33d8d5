package pick_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"roost/internal/core"
	"roost/internal/core/mono"
	"roost/internal/testkit/budgettest"
	"roost/internal/traffic/pick"
)

const (
	get     = iota // idempotent, and the body can be replayed
	post           // not idempotent, but the body can be replayed
	upload         // idempotent, but the body cannot be replayed
	early          // a get in TLS early data
	heldPut        // the same as post
)

var replays = []core.Replay{
	get:     {Idempotent: true, Replayable: true},
	post:    {Replayable: true},
	upload:  {Idempotent: true},
	early:   {Idempotent: true, Replayable: true, EarlyData: true},
	heldPut: {Replayable: true},
}

func TestNextStepForEachOutcome(t *testing.T) {
	const done, again, fail = core.StepDone, core.StepRetry, core.StepFail
	busy := core.Outcome{Stage: core.StageHead, Status: 503, Busy: true, Sent: true}
	for _, c := range []struct {
		name    string
		request int
		o       core.Outcome
		want    core.Step
		charged bool
	}{
		{"answered", get, core.Outcome{Stage: core.StageDone, Status: 200, Sent: true, ResponseStarted: true}, done, false},
		{"answered with 500", get, core.Outcome{Stage: core.StageDone, Status: 500, Sent: true, ResponseStarted: true}, done, false},

		{"refused", post, core.Outcome{Stage: core.StageConnect, Fault: core.FaultRefused}, again, false},
		{"unreachable", upload, core.Outcome{Stage: core.StageConnect, Fault: core.FaultConnect}, again, false},
		{"not resolved", post, core.Outcome{Stage: core.StageConnect, Fault: core.FaultResolve}, again, false},
		{"forbidden address", post, core.Outcome{Stage: core.StageConnect, Fault: core.FaultForbidden}, again, false},
		{"refused, early data", early, core.Outcome{Stage: core.StageConnect, Fault: core.FaultRefused}, fail, false},
		{"no descriptors left", get, core.Outcome{Stage: core.StageConnect, Fault: core.FaultLocal}, fail, false},
		{"client gone while connecting", get, core.Outcome{Stage: core.StageConnect, Fault: core.FaultClientGone}, fail, false},

		{"stale, unsent", post, core.Outcome{Stage: core.StageSend, Fault: core.FaultReset, Reused: true}, again, false},
		{"stale, get", get, core.Outcome{Stage: core.StageHead, Fault: core.FaultReset, Reused: true, Sent: true}, again, false},
		{"stale, post", post, core.Outcome{Stage: core.StageHead, Fault: core.FaultReset, Reused: true, Sent: true}, fail, false},
		{"stale, body gone", upload, core.Outcome{Stage: core.StageSend, Fault: core.FaultReset, Reused: true, Sent: true}, fail, false},
		{"stale, early data", early, core.Outcome{Stage: core.StageHead, Fault: core.FaultReset, Reused: true, Sent: true}, fail, false},

		{"reset, unsent", post, core.Outcome{Stage: core.StageSend, Fault: core.FaultReset}, again, true},
		{"reset, get", get, core.Outcome{Stage: core.StageHead, Fault: core.FaultReset, Sent: true}, again, true},
		{"reset, post", post, core.Outcome{Stage: core.StageHead, Fault: core.FaultReset, Sent: true}, fail, false},
		{"reset, body gone", upload, core.Outcome{Stage: core.StageSend, Fault: core.FaultReset, Sent: true}, fail, false},
		{"timeout, get", get, core.Outcome{Stage: core.StageHead, Fault: core.FaultTimeout, Sent: true, Reused: true}, fail, false}, // the node is still working on the request
		{"timeout, post", heldPut, core.Outcome{Stage: core.StageHead, Fault: core.FaultTimeout, Sent: true}, fail, false},
		{"unacknowledged, get", get, core.Outcome{Stage: core.StageHead, Fault: core.FaultConnect, Sent: true}, again, false},
		{"unacknowledged, post", post, core.Outcome{Stage: core.StageHead, Fault: core.FaultConnect, Sent: true}, fail, false},
		{"unacknowledged, body gone", upload, core.Outcome{Stage: core.StageHead, Fault: core.FaultConnect, Sent: true}, fail, false},
		{"relay unacknowledged, get", get, core.Outcome{Stage: core.StageHead, Fault: core.FaultRelay, Sent: true}, again, false},
		{"protocol error, get", get, core.Outcome{Stage: core.StageHead, Fault: core.FaultProtocol, Sent: true}, fail, false},
		{"head too large", get, core.Outcome{Stage: core.StageHead, Fault: core.FaultTooLarge, Sent: true}, fail, false},
		{"protocol error before anything was sent", post, core.Outcome{Stage: core.StageSend, Fault: core.FaultProtocol}, again, true},

		{"reset in the body", get, core.Outcome{Stage: core.StageBody, Status: 200, Fault: core.FaultReset, Sent: true, ResponseStarted: true}, fail, false},
		{"reset after a 1xx", get, core.Outcome{Stage: core.StageHead, Fault: core.FaultReset, Sent: true, ResponseStarted: true}, fail, false},
		{"client gone", get, core.Outcome{Stage: core.StageHead, Fault: core.FaultClientGone, Sent: true}, fail, false},
		{"client slow", get, core.Outcome{Stage: core.StageSend, Fault: core.FaultClientSlow, Sent: true}, fail, false},
		{"client's framing", get, core.Outcome{Stage: core.StageSend, Fault: core.FaultClientFrames, Sent: true}, fail, false},

		{"busy, get", get, busy, again, false},
		{"busy, post", post, busy, again, false}, // the node did not start the request
		{"busy, body gone", upload, busy, done, false},
		{"busy, early data", early, busy, done, false},
		{"503 that is not busy", get, core.Outcome{Stage: core.StageHead, Status: 503, Sent: true}, done, false},
	} {
		p := pool(t, shared, 1, 1, 1)
		k := key("k")
		p.Settings.RetryOn503 = core.RetryAll
		var tried pick.Request
		a, _ := pick.Begin(p, k, &tried, 1, now)
		p.Live.Budget.Tenths.Store(0)
		if got := pick.Finish(p, &a, &c.o, replays[c.request], &tried, now); got != c.want {
			t.Errorf("%s: Finish = %v, want %v", c.name, got, c.want)
		}
		if charged := p.Live.Budget.Tenths.Load() == -10; charged != c.charged {
			t.Errorf("%s: retry budget charged = %v, want %v", c.name, charged, c.charged)
		}
		if retries := p.Live.Retries.Load(); (retries == 1) != (c.want == again) {
			t.Errorf("%s: Retries = %d for the step %v, want 1 only for a retry", c.name, retries, c.want)
		}
		if !a.Ended || p.Live.InFlight.Load() != 0 || a.Live.InFlight.Load() != 0 {
			t.Errorf("%s: after Finish, Ended = %t with %d in flight in the pool and %d at the node; want true, 0, 0", c.name, a.Ended, p.Live.InFlight.Load(), a.Live.InFlight.Load())
		}
	}
}

func TestRequestThatBrokeTwoNodesIsNotRetriedOnAThird(t *testing.T) {
	p := pool(t, shared, 1, 1, 1, 1)
	p.Settings.MaxTries = core.MaxTries
	var tried pick.Request
	for i, c := range []struct {
		o    core.Outcome
		want core.Step
	}{
		{core.Outcome{Stage: core.StageConnect, Fault: core.FaultRefused}, core.StepRetry},
		{core.Outcome{Stage: core.StageHead, Fault: core.FaultReset, Sent: true}, core.StepRetry}, // the node may have been restarted
		{core.Outcome{Stage: core.StageHead, Fault: core.FaultReset, Sent: true}, core.StepFail},
	} {
		a, _ := pick.Begin(p, key("k"), &tried, 1, now)
		if got := pick.Finish(p, &a, &c.o, replays[get], &tried, now); got != c.want {
			t.Errorf("attempt %d: Finish = %v, want %v", i+1, got, c.want)
		}
	}
}

// Each case lists the outcomes of a request's attempts, each with the place of its node in the key's
// order. Only the last attempt is final.
func TestHistoryDecidesRetries(t *testing.T) {
	outcomes := map[string]core.Outcome{
		"stale":   {Stage: core.StageHead, Fault: core.FaultReset, Sent: true, Reused: true},
		"drop":    {Stage: core.StageHead, Fault: core.FaultReset, Sent: true},
		"unsent":  {Stage: core.StageSend, Fault: core.FaultReset},
		"down":    {Stage: core.StageConnect, Fault: core.FaultRefused},
		"silent":  {Stage: core.StageConnect, Fault: core.FaultConnect},
		"timeout": {Stage: core.StageHead, Fault: core.FaultTimeout, Sent: true},
	}
	for _, c := range []struct {
		attempts       string
		tries          int
		session, waits bool
	}{
		{attempts: "stale:0", tries: 1},
		{attempts: "silent:0", tries: 1},
		{attempts: "silent:0 silent:1 silent:2 silent:3", tries: 2},
		{attempts: "stale:0 drop:0 drop:1", tries: 4},
		{attempts: "stale:0 down:0 drop:1", tries: 4},
		{attempts: "stale:0 down:0 down:1 down:2", tries: 3},
		{attempts: "drop:0 stale:1", tries: 4},
		{attempts: "unsent:0 drop:1 drop:2", tries: 4},
		{attempts: "unsent:0 unsent:1", tries: 2},
		{attempts: "drop:0 drop:0", tries: 4, session: true},
		{attempts: "stale:0 drop:0 drop:0", tries: 4, session: true},
		{attempts: "stale:0 down:0 drop:1", tries: 4, session: true},
		{attempts: "unsent:0 unsent:0 unsent:0", tries: 3, session: true},
		{attempts: "down:0 down:1 drop:2 drop:3", tries: 2, waits: true},
		{attempts: "drop:0 down:1 rest drop:0", tries: 4, waits: true},
		{attempts: "timeout:0 down:1 rest timeout:0", tries: 2, waits: true},
	} {
		p := pool(t, shared, equal(5)...)
		k := key("k")
		o := order(p, k)
		k.Stays = c.session
		p.RecentlyUp = c.waits
		p.Settings.QueueLen = 1
		p.Settings.MaxTries = c.tries
		p.Settings.RetryOnTimeout = true
		var tried pick.Request
		broke := false
		made := 0
		attempts := strings.Fields(c.attempts)
		for i, attempt := range attempts {
			if attempt == "rest" {
				if first, second := tried.History.Rest(), tried.History.Rest(); first != 250*time.Millisecond || second != 0 {
					t.Errorf("%+v: Rest = %v and then %v, want 250ms and 0", c, first, second)
				}
				continue
			}
			name, place, _ := strings.Cut(attempt, ":")
			a, _ := pick.Begin(p, k, &tried, 1, now)
			if want := o[place[0]-'0']; a.Node != want || a.Fresh != broke || int(a.Try) != made {
				t.Fatalf("%+v, step %d: node %d, Fresh = %t, Try = %d; want %d, %t, %d", c, i, a.Node, a.Fresh, a.Try, want, broke, made)
			}
			outcome := outcomes[name]
			if step := pick.Finish(p, &a, &outcome, replays[get], &tried, now); (step == core.StepFail) != (i == len(attempts)-1) {
				t.Fatalf("%+v, step %d: Finish = %v, want StepFail only at the end", c, i, step)
			}
			broke = broke || outcome.Fault == core.FaultReset
			made++
		}
		if want := strings.Contains(c.attempts, "down") || strings.Contains(c.attempts, "silent"); tried.History.IsOutage(p, core.AllNodesTried) != want {
			t.Errorf("%+v: IsOutage = %t, want %t", c, tried.History.IsOutage(p, core.AllNodesTried), want)
		}
	}
}

func TestRequestForAllNodesIsRepeatedOnceAtEach(t *testing.T) {
	p := pool(t, shared, 1, 1)
	stale := core.Outcome{Stage: core.StageHead, Fault: core.FaultReset, Reused: true, Sent: true}
	var tried pick.Request
	for i := range 4 {
		a := pick.BeginAt(p, core.NodeRef(i/2), &tried)
		second := i%2 == 1
		if repeat := pick.FinishAt(p, &a, &stale, true, &tried, now); repeat == second || a.Fresh != second || int(a.Try) != i {
			t.Errorf("attempt %d: repeat = %t, Fresh = %t, Try = %d; want %t, %t, %d", i, repeat, a.Fresh, a.Try, !second, second, i)
		}
	}
}

func TestBusyResponseIsForwardedWithoutAnotherNode(t *testing.T) {
	for name, change := range map[string]func(p *core.PoolView){
		"RetryNone":      func(p *core.PoolView) { p.Settings.RetryOn503 = core.RetryNone },
		"one node":       func(p *core.PoolView) { out(p, 0, 1) },
		"exclusive pool": func(p *core.PoolView) { p.Table.Policy.Owner = core.Available },
		"no budget left, and all refuse": func(p *core.PoolView) {
			for i := range 100 {
				callWithRetries(p, key(fmt.Sprint(i)), now, func(core.NodeRef) bool { return true })
			}
			p.Live.Budget.Tenths.Store(-core.RetryCredit)
		},
		"one try": func(p *core.PoolView) { p.Settings.MaxTries = 1 },
	} {
		p := pool(t, shared, 1, 1, 1)
		p.Settings.RetryOn503 = core.RetryAll
		change(p)
		p.Seal()
		var tried pick.Request
		a, obstacle := pick.Begin(p, key("k"), &tried, 1, now)
		if obstacle != core.NoObstacle {
			t.Fatalf("%s: Begin refused with %v, want a node", name, obstacle)
		}
		o := core.Outcome{Stage: core.StageHead, Status: 503, Busy: true, Sent: true}
		if got := pick.Finish(p, &a, &o, replays[get], &tried, now); got != core.StepDone {
			t.Errorf("%s: Finish of a busy response = %v, want StepDone", name, got)
		}
	}
}

func TestTriesAreLimitedByMaxTries(t *testing.T) {
	refused := core.Outcome{Stage: core.StageConnect, Fault: core.FaultRefused}
	for setting, want := range map[int]int{0: 1, 1: 1, 2: 2, 3: 3, 4: 4, 100: core.MaxTries} {
		p := pool(t, shared, equal(20)...)
		p.Settings.MaxTries = setting
		var tried pick.Request
		got := 0
		for step := core.StepRetry; step == core.StepRetry; got++ {
			a, obstacle := pick.Begin(p, key("k"), &tried, 1, now)
			if obstacle != core.NoObstacle {
				t.Fatalf("MaxTries = %d: Begin refused with %v, want a node", setting, obstacle)
			}
			step = pick.Finish(p, &a, &refused, replays[get], &tried, now)
		}
		if got != want {
			t.Errorf("MaxTries = %d: %d attempts, want %d", setting, got, want)
		}
	}
}

func TestRetriesStayWithinBudget(t *testing.T) {
	p := pool(t, shared, equal(20)...)
	reset := core.Outcome{Stage: core.StageHead, Fault: core.FaultReset, Sent: true}
	const requests = 10_000
	for range requests {
		var tried pick.Request
		for step := core.StepRetry; step == core.StepRetry; {
			a, _ := pick.Begin(p, key("k"), &tried, 1, now)
			step = pick.Finish(p, &a, &reset, replays[get], &tried, now)
		}
	}
	if got, most := p.Live.Retries.Load(), uint64(requests/10+10); got > most || got < most-20 {
		t.Errorf("%d retries for %d failing requests, want %d to %d", got, requests, most-20, most)
	}
}

func TestStaleConnectionIsTriedAgainAtTheSameNodeOnce(t *testing.T) {
	p := pool(t, shared, equal(5)...)
	k := key("k")
	stale := core.Outcome{Stage: core.StageHead, Fault: core.FaultReset, Reused: true, Sent: true}
	o := order(p, k)
	var tried pick.Request
	a := begin(t, p, k, &tried, o[0], core.WhyHome)
	if a.Fresh {
		t.Error("first attempt: Fresh = true, want false so that it can reuse a connection")
	}
	pick.Finish(p, &a, &stale, replays[get], &tried, now)
	a = begin(t, p, k, &tried, o[0], core.WhyRetry)
	if !a.Fresh || a.Try != 1 {
		t.Errorf("second attempt: Fresh = %v, Try = %d; want true, 1", a.Fresh, a.Try)
	}
	if l := p.Nodes[o[0]].Live; l.Broken.Load() != 0 || l.Requests.Load() != 0 || l.BackoffUntil.Load() != 0 {
		t.Errorf("after a stale connection: Broken = %d, Requests = %d, BackoffUntil = %d; want all 0", l.Broken.Load(), l.Requests.Load(), l.BackoffUntil.Load())
	}
	// A second stale connection sends the request to the next node, and that retry is charged to the budget.
	if step := pick.Finish(p, &a, &stale, replays[get], &tried, now); step != core.StepRetry {
		t.Fatalf("Finish after a second stale connection = %v, want StepRetry", step)
	}
	begin(t, p, k, &tried, o[1], core.WhyRetry)
	if got := p.Live.Budget.Tenths.Load(); got != 1-10 {
		t.Errorf("retry budget = %d tenths, want -9 (one request and one charged retry)", got)
	}

	// The owner of a key is retried in the same way.
	p = pool(t, owned, equal(5)...)
	tried = pick.Request{}
	a = begin(t, p, k, &tried, o[0], core.WhyHome)
	pick.Finish(p, &a, &stale, replays[get], &tried, now)
	begin(t, p, k, &tried, o[0], core.WhyRetry)
}

func TestFailedConnectionPutsNodeInBackoff(t *testing.T) {
	p := pool(t, shared, equal(5)...)
	k := key("k")
	o := order(p, k)
	var tried pick.Request
	a := begin(t, p, k, &tried, o[0], core.WhyHome)
	refused := core.Outcome{Stage: core.StageConnect, Fault: core.FaultRefused}
	pick.Finish(p, &a, &refused, replays[get], &tried, now)
	begin(t, p, k, &pick.Request{}, o[1], core.WhyNextHome)
	for after, want := range map[time.Duration]core.NodeRef{pick.Backoff - 1: o[1], pick.Backoff: o[0]} {
		if a, _ := pick.Begin(p, k, &pick.Request{}, 1, mono.Time(now+int64(after))); a.Node != want {
			t.Errorf("Begin %v after a refused connection chose node %d, want %d", after, a.Node, want)
		}
	}
}

func TestOutcomesUpdateNodeCounters(t *testing.T) {
	type tally struct{ requests, connect, broken, errors uint64 }
	for name, c := range map[string]struct {
		o    core.Outcome
		want tally
	}{
		"good":                        {core.Outcome{Stage: core.StageDone, Status: 200}, tally{1, 0, 0, 0}},
		"not found":                   {core.Outcome{Stage: core.StageDone, Status: 404}, tally{1, 0, 0, 0}},
		"error":                       {core.Outcome{Stage: core.StageDone, Status: 500}, tally{1, 0, 0, 1}},
		"denied by the node":          {core.Outcome{Stage: core.StageDone, Status: 999}, tally{1, 0, 0, 0}},
		"busy":                        {core.Outcome{Stage: core.StageHead, Status: 503, Busy: true}, tally{1, 0, 0, 0}},
		"refused":                     {core.Outcome{Fault: core.FaultRefused}, tally{1, 1, 0, 0}},
		"broken":                      {core.Outcome{Stage: core.StageHead, Fault: core.FaultReset}, tally{1, 0, 1, 0}},
		"protocol error":              {core.Outcome{Stage: core.StageHead, Fault: core.FaultProtocol}, tally{1, 0, 1, 0}},
		"timeout":                     {core.Outcome{Stage: core.StageHead, Fault: core.FaultTimeout, Reused: true}, tally{1, 0, 1, 0}},
		"unacknowledged":              {core.Outcome{Stage: core.StageHead, Fault: core.FaultConnect, Sent: true}, tally{1, 1, 0, 0}},
		"relay unacknowledged":        {core.Outcome{Stage: core.StageHead, Fault: core.FaultRelay, Sent: true}, tally{}},
		"stale":                       {core.Outcome{Stage: core.StageHead, Fault: core.FaultReset, Reused: true}, tally{}},
		"client gone before the head": {core.Outcome{Stage: core.StageHead, Fault: core.FaultClientGone}, tally{}},
		"client gone after the head":  {core.Outcome{Stage: core.StageBody, Status: 200, Fault: core.FaultClientGone}, tally{1, 0, 0, 0}},
		"out of descriptors":          {core.Outcome{Fault: core.FaultLocal}, tally{}},
		"reset in a body":             {core.Outcome{Stage: core.StageBody, Status: 200, Fault: core.FaultReset}, tally{1, 0, 0, 0}},
		"error and client gone":       {core.Outcome{Stage: core.StageBody, Status: 502, Fault: core.FaultClientGone}, tally{1, 0, 0, 1}},
	} {
		p := pool(t, shared, 1)
		c.o.Nanos = 5
		c.o.Load = core.Load{Has: true, Pressure: 65535}
		a, _ := pick.Begin(p, nil, &pick.Request{}, 1, now)
		pick.Finish(p, &a, &c.o, replays[post], &pick.Request{}, now)
		l := a.Live
		if got := (tally{l.Requests.Load(), l.ConnectFail.Load(), l.Broken.Load(), l.Errors.Load()}); got != c.want {
			t.Errorf("%s: node counters = %+v, want %+v", name, got, c.want)
		}
		if got := l.Nanos.Load(); (got == 5) != (c.o.Status != 0) {
			t.Errorf("%s: Nanos = %d with status %d, want 5 only if there was a response", name, got, c.o.Status)
		}
		if l.Pressure(now) != 1 {
			t.Errorf("%s: Pressure = %v, want 1 as the node reported", name, l.Pressure(now))
		}
		if inBackoff := l.BackoffUntil.Load() > now; inBackoff != (c.want.connect > 0) {
			t.Errorf("%s: node in backoff = %v, want %v", name, inBackoff, !inBackoff)
		}
	}
}

func TestUnacknowledgedRequestIsRetriedOnlyIfAnotherNodeExists(t *testing.T) {
	path := &core.RelayPath{Member: "lb2"}
	unacked := core.Outcome{Stage: core.StageHead, Fault: core.FaultConnect, Sent: true}
	type change = func(p *core.PoolView, at, other core.NodeRef)
	for _, c := range []struct {
		name    string
		request int
		policy  core.Policy
		nodes   int
		change  change
		want    bool
	}{
		{"another node", get, shared, 2, nil, true},
		{"a post", post, shared, 2, nil, false},
		{"body cannot be replayed", upload, shared, 2, nil, false},
		{"early data", early, shared, 2, nil, false},
		{"one try", get, shared, 2, func(p *core.PoolView, _, _ core.NodeRef) { p.Settings.MaxTries = 1 }, false},
		{"one node", get, shared, 1, nil, false},
		{"one node, and another path to it", get, shared, 1, func(p *core.PoolView, at, _ core.NodeRef) { p.Nodes[at].Via = path }, true},
		{"another path to a node that the request fills", get, shared, 1, func(p *core.PoolView, at, _ core.NodeRef) {
			p.Settings.MaxInFlight = 1
			p.Nodes[at].Via = path
		}, true},
		{"the other node is out", get, shared, 2, func(p *core.PoolView, _, other core.NodeRef) { out(p, other) }, false},
		{"the other node is in backoff", get, shared, 2, func(p *core.PoolView, _, other core.NodeRef) { p.Nodes[other].Live.BackoffUntil.Store(now + 1) }, false},
		{"the other node is full", get, shared, 2, func(p *core.PoolView, _, other core.NodeRef) { p.Settings.MaxInFlight = 1; load(p, other, 1) }, false},
		{"exclusive pool", get, owned, 2, nil, false},
		{"the owner is agreed to be dead", get, owned, 2, func(p *core.PoolView, at, _ core.NodeRef) { kill(p, at) }, true},
		{"all owners are agreed to be dead", get, owned, 2, func(p *core.PoolView, at, other core.NodeRef) { kill(p, at, other) }, false},
		{"another path to the owner", get, owned, 2, func(p *core.PoolView, at, _ core.NodeRef) { p.Nodes[at].Via = path }, true},
	} {
		p := pool(t, c.policy, equal(c.nodes)...)
		k := key("k")
		var tried pick.Request
		a, _ := pick.Begin(p, k, &tried, 1, now)
		if c.change != nil {
			c.change(p, a.Node, 1-a.Node)
			p.Seal()
		}
		got := pick.HasAlternative(p, &a, k, true, replays[c.request], &tried, 1, now)
		if got != c.want {
			t.Errorf("%s: HasAlternative = %v, want %v", c.name, got, c.want)
		}
		if got {
			step := pick.Finish(p, &a, &unacked, replays[c.request], &tried, now)
			if b, obstacle := pick.Begin(p, k, &tried, 1, now); step != core.StepRetry || obstacle != core.NoObstacle || (b.Node == a.Node && b.Via == a.Via) {
				t.Errorf("%s: Finish = %v, then Begin = node %d, refusal %v; want a retry that avoids node %d or takes another path", c.name, step, b.Node, obstacle, a.Node)
			}
		}
	}
}

// If a request finds that the last directly reachable node is unreachable too, it goes to a node that a peer can reach.
func TestRelayedNodeIsTriedBeforeFailing(t *testing.T) {
	p := pool(t, shared, equal(3)...)
	k := key("k")
	o := order(p, k)
	out(p, o[0], o[1])
	p.Nodes[o[1]].Via = &core.RelayPath{Member: "lb2"}
	var tried pick.Request
	a := begin(t, p, k, &tried, o[2], core.WhyNextHome)
	slow := core.Outcome{Stage: core.StageConnect, Fault: core.FaultConnect}
	if step := pick.Finish(p, &a, &slow, replays[get], &tried, now); step != core.StepRetry {
		t.Fatalf("Finish after a connect timeout = %v, want StepRetry", step)
	}
	if a := begin(t, p, k, &tried, o[1], core.WhyRetry); a.Via == nil {
		t.Error("the retry has Via = nil, want the path through the peer")
	}
}

// A balancer that is cut off from all nodes may try several before it detects that. Those attempts must not count toward MaxTries.
func TestUnreachableHostsDoNotUseUpTries(t *testing.T) {
	p := pool(t, shared, equal(10)...)
	k := key("k")
	p.Settings.MaxTries = 3
	unacked := core.Outcome{Stage: core.StageHead, Fault: core.FaultConnect, Sent: true}
	var tried pick.Request
	seen := map[core.NodeRef]bool{}
	for range 10 {
		a, obstacle := pick.Begin(p, k, &tried, 1, now)
		if obstacle != core.NoObstacle || seen[a.Node] {
			t.Fatalf("Begin after %d unreachable nodes = node %d, refusal %v; want an untried node", len(seen), a.Node, obstacle)
		}
		seen[a.Node] = true
		if got, want := pick.HasAlternative(p, &a, k, true, replays[get], &tried, 1, now), len(seen) < 10; got != want {
			t.Fatalf("HasAlternative after %d of 10 nodes = %v, want %v", len(seen), got, want)
		}
		if step := pick.Finish(p, &a, &unacked, replays[get], &tried, now); step != core.StepRetry {
			t.Fatalf("Finish after %d unreachable nodes = %v, want StepRetry", len(seen), step)
		}
	}
}

func TestUnacknowledgedAttemptCountsAgainstNode(t *testing.T) {
	for name, c := range map[string]struct {
		back mono.Time
		via  *core.RelayPath
		want uint64
	}{
		"direct attempt":                         {0, nil, 1},
		"node recovered after the attempt began": {now + 1, nil, 0},
		"attempt relayed by a peer":              {0, &core.RelayPath{Member: "lb2"}, 0},
	} {
		p := pool(t, shared, 1)
		p.Nodes[0].Via = c.via
		a, _ := pick.Begin(p, nil, &pick.Request{}, 1, now)
		a.Live.RecoveredAt.Store(c.back)
		pick.CountUnacked(p, &a, now, now+2)
		if got := a.Live.ConnectFail.Load(); got != c.want || (a.Live.BackoffUntil.Load() > now+2) != (got > 0) || a.Live.InFlight.Load() != 1 {
			t.Errorf("%s: ConnectFail = %d, BackoffUntil = %d, InFlight = %d; want %d, a backoff only after a failure, and 1", name, got, a.Live.BackoffUntil.Load(), a.Live.InFlight.Load(), c.want)
		}
	}
}

// An event stream that ends because its client left, or because it timed out, does not show that the node is alive.
func TestOnlyCompleteResponseCountsAsNodeActivity(t *testing.T) {
	for name, c := range map[string]struct {
		o      core.Outcome
		active bool
	}{
		"complete response":       {core.Outcome{Stage: core.StageDone, Status: 200}, true},
		"raw connection":          {core.Outcome{Stage: core.StageDone}, false}, // the kernel accepts it for a hung program
		"busy":                    {core.Outcome{Stage: core.StageHead, Status: 503, Busy: true}, true},
		"the client left":         {core.Outcome{Stage: core.StageBody, Status: 200, Fault: core.FaultClientGone, ResponseStarted: true}, false},
		"timeout in the body":     {core.Outcome{Stage: core.StageBody, Status: 200, Fault: core.FaultTimeout, ResponseStarted: true}, false},
		"timeout before the head": {core.Outcome{Stage: core.StageHead, Fault: core.FaultTimeout}, false},
		"connect failed":          {core.Outcome{Stage: core.StageConnect, Fault: core.FaultConnect}, false},
	} {
		p := pool(t, shared, 1)
		tried := pick.Request{}
		a, _ := pick.Begin(p, nil, &tried, 1, now)
		pick.Finish(p, &a, &c.o, replays[get], &tried, now)
		if active := a.Live.LastData.Load() != 0; active != c.active {
			t.Errorf("%s: LastData was set = %v, want %v", name, active, c.active)
		}
	}
}

func TestSteadyPathAllocatesNothing(t *testing.T) {
	if budgettest.Delegate(t) {
		return
	}
	p := bench(t, 100)
	k := &core.Key{Bytes: []byte("/r/shop/checkout/confirm/order")}
	for name, request := range requests(p, k) {
		if n := testing.AllocsPerRun(200, request); n != 0 {
			t.Errorf("%s request: %v allocations, want 0", name, n)
		}
	}
}

// bench returns a pool whose table has a thousand exceptions.
func bench(t testing.TB, nodes int) *core.PoolView {
	p := pool(t, shared, equal(nodes)...)
	pages := slices.Clone(p.Table.Pages)
	for i := range 1000 {
		hash := p.Table.Hash.Sum([]byte{byte(i), byte(i >> 8)})
		at := p.Table.SlotOf(hash) >> core.PageBits
		page := *pages[at]
		pin := core.Exception{Key: hash, Cause: core.Pin, Homes: []core.NodeRef{1, 2, 3}}
		page.SetExceptions(append(slices.Clone(page.Exceptions), pin))
		pages[at] = &page
	}
	table := *p.Table
	table.Pages = pages
	p.Table = &table
	return p
}

// requests returns, for each kind of request, a function that calls Begin and Finish once.
func requests(p *core.PoolView, k *core.Key) map[string]func() {
	ok := core.Outcome{Stage: core.StageDone, Status: 200, Sent: true, ResponseStarted: true, Nanos: 1000}
	one := func(k *core.Key) {
		var tried pick.Request
		a, obstacle := pick.Begin(p, k, &tried, 0x9e3779b97f4a7c15, now)
		if obstacle != core.NoObstacle || pick.Finish(p, &a, &ok, core.Replay{}, &tried, now) != core.StepDone {
			panic("Begin refused, or Finish did not return StepDone")
		}
	}
	pinned := &core.Key{Bytes: []byte{7, 0}}
	hot := key("hot")
	for range 64 {
		pick.Begin(p, hot, &pick.Request{}, 1, now)
	}
	return map[string]func(){
		"keyed":    func() { k.Hash = 0; one(k) },
		"pinned":   func() { pinned.Hash = 0; one(pinned) },
		"hot":      func() { hot.Hash = 0; one(hot) },
		"balanced": func() { one(nil) },
	}
}

// BenchmarkRequest has a budget of 150 ns.
func BenchmarkRequest(b *testing.B) {
	p := bench(b, 1000)
	k := &core.Key{Bytes: []byte("/r/shop/checkout/confirm/order")}
	all := requests(p, k)
	for _, name := range []string{"keyed", "pinned", "hot", "balanced"} {
		request := all[name]
		b.Run(name, func(b *testing.B) {
			b.ReportAllocs()
			for b.Loop() {
				request()
			}
		})
	}
}

// BenchmarkRequestOfManyKeys uses so many keys that rows and counters miss the fastest CPU caches.
func BenchmarkRequestOfManyKeys(b *testing.B) {
	p := bench(b, 1000)
	ok := core.Outcome{Stage: core.StageDone, Status: 200, Sent: true, ResponseStarted: true, Nanos: 1000}
	bytes := []byte("/r/shop/checkout/confirm/order")
	b.ReportAllocs()
	i := 0
	for b.Loop() {
		i++
		bytes[0] = byte(i)
		bytes[1] = byte(i >> 8)
		bytes[2] = byte(i >> 16)
		k := core.Key{Bytes: bytes}
		var tried pick.Request
		a, _ := pick.Begin(p, &k, &tried, 1, now)
		pick.Finish(p, &a, &ok, core.Replay{}, &tried, now)
	}
}

func TestAttemptStartedBeforeRecoveryDoesNotCountAgainstNode(t *testing.T) {
	for name, o := range map[string]core.Outcome{
		"timeout": {Stage: core.StageHead, Fault: core.FaultTimeout},
		"refused": {Fault: core.FaultRefused},
		"error":   {Stage: core.StageDone, Status: 500},
	} {
		for began, counts := range map[mono.Time]bool{now - 2: false, now: true} {
			p := pool(t, shared, 1)
			a, _ := pick.Begin(p, nil, &pick.Request{}, 1, began)
			a.Live.RecoveredAt.Store(now - 1)
			o.Nanos = int64(mono.Time(now + 5).Sub(began))
			pick.Finish(p, &a, &o, replays[post], &pick.Request{}, now+5)
			if got := a.Live.ConnectFail.Load() + a.Live.Broken.Load() + a.Live.Errors.Load(); (got == 1) != counts {
				t.Errorf("%s, begun %d ns after the node recovered: %d failures counted, want counted = %t", name, began-now+1, got, counts)
			}
			if good := a.Live.Requests.Load() - a.Live.Aborted.Load(); !counts && good != 0 {
				t.Errorf("%s, begun before the node recovered: %d good responses counted, want 0", name, good)
			}
			if a.Live.InFlight.Load() != 0 {
				t.Errorf("%s: InFlight = %d after Finish, want 0", name, a.Live.InFlight.Load())
			}
		}
	}
}

// Package health needs the keys of failed requests, because an error may be caused by the key rather than by the node.
func TestNodeThatWasTriedDirectlyIsRetriedThroughAPeer(t *testing.T) {
	p := pool(t, shared, equal(2)...)
	k := key("k")
	o := order(p, k)
	var tried pick.Request
	begin(t, p, k, &tried, o[0], core.WhyHome)
	second := begin(t, p, k, &tried, o[1], core.WhyRetry)
	out(p, o[1]) // the node is removed while the request waits for it
	replay := core.Replay{Idempotent: true, Replayable: true}
	if pick.HasAlternative(p, &second, k, true, replay, &tried, 1, now) {
		t.Fatal("HasAlternative = true with both nodes tried and no relay, want false")
	}
	p.Nodes[o[0]].Via = &core.RelayPath{Member: "peer"}
	if !pick.HasAlternative(p, &second, k, true, replay, &tried, 1, now) {
		t.Fatal("HasAlternative = false, want true because a peer now reaches the first node")
	}
	begin(t, p, k, &tried, o[0], core.WhyRetry)
	refused(t, p, k, &tried, core.AllNodesTried)
}

func TestRequestTakesARelayAfterTwoUnreachableNodes(t *testing.T) {
	p := pool(t, shared, equal(5)...)
	k := key("k")
	o := order(p, k)
	var tried pick.Request
	unacked := func(a core.Attempt) {
		pick.Finish(p, &a, &core.Outcome{Stage: core.StageHead, Fault: core.FaultConnect}, core.Replay{Replayable: true}, &tried, now)
	}
	unacked(begin(t, p, k, &tried, o[0], core.WhyHome))
	out(p, o[0])
	p.Nodes[o[0]].Via = &core.RelayPath{Member: "peer"}
	unacked(begin(t, p, k, &tried, o[1], core.WhyRetry))
	begin(t, p, k, &tried, o[0], core.WhyRetry)
}
