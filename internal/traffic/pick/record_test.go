package pick_test

import (
	"slices"
	"testing"

	"roost/internal/core"
	"roost/internal/core/keyload"
	"roost/internal/core/keymemory"
	"roost/internal/traffic/pick"
)

func TestMissingPortIsNotCountedAgainstItsNode(t *testing.T) {
	for _, c := range []struct {
		port, addr string
		want       uint64
	}{{"admin", "", 0}, {"admin", "n000:81", 1}, {"", "", 1}} {
		p := pool(t, shared, 1)
		var tried pick.Request
		a := begin(t, p, key("k"), &tried, 0, core.WhyHome)
		a.Port = c.port
		a.Addr = c.addr
		pick.Finish(p, &a, &core.Outcome{Stage: core.StageConnect, Fault: core.FaultResolve}, replays[get], &tried, now)
		if got := a.Live.ConnectFail.Load(); got != c.want || tried.History.IsOutage(p, core.AllNodesTried) != (c.addr != "") {
			t.Errorf("%+v: %d failed connects, and IsOutage = %t; want an outage only with an address", c, got, tried.History.IsOutage(p, core.AllNodesTried))
		}
	}
}

func TestClientThatLeavesCountsOnlyWhileItAwaitsTheCurrentProcess(t *testing.T) {
	for name, o := range map[string]core.Outcome{
		"while sending":       {Stage: core.StageSend, Fault: core.FaultClientGone},
		"before the recovery": {Stage: core.StageHead, Fault: core.FaultClientGone, Nanos: 2},
	} {
		p := pool(t, shared, 1)
		p.Nodes[0].Live.RecoveredAt.Store(now - 1)
		if got := sampled(t, p, key("k"), o); got != nil {
			t.Errorf("%s: samples = %+v, want none", name, got)
		}
	}
}

func TestCallIsPendingUntilItsHeadArrives(t *testing.T) {
	p := pool(t, shared, 1, 1)
	k := key("stream")
	a := begin(t, p, k, &pick.Request{}, order(p, k)[0], core.WhyHome)
	tag := keyload.Tag(a.Key)
	sent := &a.Live.Samples.Sent[tag%core.SentSlots]
	if got := sent.Load(); got != uint32(tag) {
		t.Errorf("pending key after Begin = %d, want %d", got, tag)
	}
	begin(t, p, k, &pick.Request{}, a.Node, core.WhyHome)
	pick.CallBegan(&a, 0)
	if standing := p.Live.Keys.Get(tag).Standing; sent.Load() != 0 || standing != keyload.Answered || !a.Live.Samples.Empty() {
		t.Errorf("after CallBegan: pending key %d, standing %d, no samples %t; want none, Answered, true", sent.Load(), standing, a.Live.Samples.Empty())
	}
}

func TestOnlyAnErrorMarksAKeyAsFailing(t *testing.T) {
	for name, o := range map[string]core.Outcome{
		"error":       {Stage: core.StageDone, Status: 500},
		"refusal":     {Stage: core.StageHead, Status: 503, Busy: true},
		"client left": {Stage: core.StageHead, Fault: core.FaultClientGone},
	} {
		p := pool(t, shared, 1, 1)
		a := hang(p, key("k"), 2)[0]
		pick.Finish(p, &a, &o, core.Replay{}, &pick.Request{}, now)
		if got := p.Live.Keys.Get(keyload.Tag(a.Key)).Standing == keyload.Failing; got != (name == "error") {
			t.Errorf("%s: the key is failing = %t", name, got)
		}
	}
}

func TestWhichResponsesCostAConversationItsNode(t *testing.T) {
	for _, c := range []struct {
		why          core.Why
		kind         core.RequestKind
		status       uint16
		moved, loses bool
	}{
		{why: core.WhyLeastBusy, status: 404, loses: true},
		{why: core.WhyRemembered, status: 429, loses: true},
		{why: core.WhyRemembered, status: 404},
		{why: core.WhyHot, status: 404},
		{why: core.WhyLastResort, status: 404},
		{why: core.WhyRemembered, status: 429, kind: core.Query},
		{why: core.WhyRemembered, status: 429, moved: true},
	} {
		p, k, o := remembering(t)
		tried := pick.Request{}
		a := begin(t, p, k, &tried, o[0], core.WhyLeastBusy)
		a.Why = c.why
		tried.Kind = c.kind
		if c.moved {
			pick.Bind(p, k.Hash, o[1], now)
		}
		pick.Responded(p, &a, &tried, c.status, false, now)
		m, _ := keymemory.Of(p)
		if got := m.Get(k.Hash, now).Node; (got == core.NoNode) != c.loses {
			t.Errorf("%+v: the conversation has node %d", c, got)
		}
	}
}

func TestQueryDoesNotPlaceAConversation(t *testing.T) {
	p, k, o := remembering(t)
	begin(t, p, k, &pick.Request{Kind: core.Query}, o[0], core.WhyLeastBusy)
	if m, _ := keymemory.Of(p); m.Get(k.Hash, now).Found {
		t.Error("the key is remembered after a query, want it unknown")
	}
}

func TestBusyResponseOfASessionOrAFailingKeyIsNotRetried(t *testing.T) {
	busy := core.Outcome{Stage: core.StageHead, Status: 503, Busy: true, Sent: true}
	for _, c := range []struct {
		homes            uint8
		session, failing bool
		want             core.Step
	}{
		{homes: 1, want: core.StepRetry},
		{homes: 1, session: true, want: core.StepDone},
		{homes: 1, failing: true, want: core.StepDone},
		{homes: 2, failing: true, want: core.StepRetry},
	} {
		p := pool(t, core.Policy{Homes: c.homes, WalkFloor: core.DefaultWalkFloor}, equal(4)...)
		k := key("k")
		p.Settings.RetryOn503 = core.RetryAll
		earlier := hang(p, k, 2)[0]
		if c.failing {
			pick.Finish(p, &earlier, &core.Outcome{Stage: core.StageDone, Status: 500}, core.Replay{}, &pick.Request{}, now)
		}
		k.Stays = c.session
		var tried pick.Request
		a := begin(t, p, k, &tried, earlier.Node, core.WhyHome)
		got := pick.Finish(p, &a, &busy, replays[get], &tried, now)
		if got != c.want {
			t.Errorf("%+v: step = %v", c, got)
		}
		if samples := slices.Collect(a.Live.Samples.Take); !c.failing && (samples == nil) != (got == core.StepRetry) {
			t.Errorf("%+v: samples = %+v, want one only if the refusal reaches the client", c, samples)
		}
	}
}
