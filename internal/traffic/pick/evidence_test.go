package pick_test

import (
	"net/netip"
	"slices"
	"testing"
	"time"

	"roost/internal/core"
	"roost/internal/core/keyload"
	"roost/internal/traffic/pick"
)

// sampled returns the samples that one attempt leaves at the only node of a pool.
func sampled(t *testing.T, p *core.PoolView, k *core.Key, o core.Outcome) []core.Sample {
	t.Helper()
	var tried pick.Request
	a, obstacle := pick.Begin(p, k, &tried, 1, now)
	if obstacle != core.NoObstacle {
		t.Fatalf("Begin refused with %v, want a node", obstacle)
	}
	if o.Status != 0 && !o.CallFailed {
		pick.HeadArrived(&a, o.Status, o.Nanos)
	}
	pick.Finish(p, &a, &o, core.Replay{}, &tried, now)
	return slices.Collect(a.Live.Samples.Take)
}

func TestOutcomesAreSampled(t *testing.T) {
	const none = core.Pending
	status := func(s uint16) core.Outcome { return core.Outcome{Stage: core.StageDone, Status: s} }
	for name, c := range map[string]struct {
		outcome core.Outcome
		want    core.Result
		errors  uint64
	}{
		"404":          {status(404), core.Succeeded, 0},
		"499":          {status(499), core.Succeeded, 0},
		"500":          {status(500), core.Failed, 1},
		"501":          {status(501), none, 0},
		"505":          {status(505), none, 0},
		"599":          {status(599), core.Failed, 1},
		"600":          {status(600), core.Succeeded, 0},
		"gRPC error":   {core.Outcome{Stage: core.StageDone, Status: 200, CallFailed: true}, core.Failed, 1},
		"last refusal": {core.Outcome{Stage: core.StageHead, Status: 503, Busy: true}, core.Failed, 0},
		"timeout":      {core.Outcome{Stage: core.StageHead, Fault: core.FaultTimeout}, core.Failed, 1},
		"reset":        {core.Outcome{Stage: core.StageHead, Fault: core.FaultReset}, core.Failed, 1},
		"client left":  {core.Outcome{Stage: core.StageHead, Fault: core.FaultClientGone}, core.Abandoned, 0},
		"raw":          {core.Outcome{Stage: core.StageDone}, core.Succeeded, 0},
	} {
		for _, k := range []*core.Key{key("one"), nil} {
			p := pool(t, shared, 1)
			c.outcome.Sent = true
			c.outcome.Nanos = int64(time.Second)
			got := sampled(t, p, k, c.outcome)
			want := []core.Sample{{Result: c.want, Took: time.Second}}
			if k != nil {
				want[0].Key = keyload.Tag(k.Hash)
			}
			if c.want == none {
				want = nil
			}
			l := p.Nodes[0].Live
			if errors := l.Errors.Load() + l.Broken.Load(); !slices.Equal(got, want) || errors != c.errors {
				t.Errorf("%s, key %v: samples %+v and %d errors, want %+v and %d", name, k != nil, got, errors, want, c.errors)
			}
		}
	}
}

func TestErrorsNameTheirClientAndNoGeneratedKey(t *testing.T) {
	p := pool(t, shared, 1)
	failure := func(client string) core.Sample {
		return sampled(t, p, key("k"), core.Outcome{Stage: core.StageDone, Status: 500, NoKey: true, Client: netip.MustParseAddr(client)})[0]
	}
	if a, b := failure("192.0.2.1"), failure("192.0.2.2"); a.Client == b.Client || a.Key != 0 {
		t.Errorf("samples of two clients = %+v and %+v, want different clients and no key", a, b)
	}
	if a, b, c := failure("2001:db8::1"), failure("2001:db8::2"), failure("2001:db8:0:1::1"); a != b || a == c {
		t.Errorf("samples = %+v, %+v and %+v, want one client for each /64", a, b, c)
	}
}

func TestAvoidedKeyGoesToItsNextHome(t *testing.T) {
	p := pool(t, shared, equal(3)...)
	k := key("k")
	o := order(p, k)
	p.Nodes[o[0]].Avoids[0] = keyload.Tag(k.Hash) + 1
	a := begin(t, p, k, new(pick.Request), o[0], core.WhyHome)
	pick.Release(&a)
	p.Nodes[o[0]].Avoids[2] = keyload.Tag(k.Hash)
	for i := range 30 { // it also becomes hot
		if a, _ := pick.Begin(p, k, new(pick.Request), uint64(i)*0x9e3779b97f4a7c15, now); a.Node == o[0] && i < 8 {
			t.Fatalf("request %d went to the node that avoids its key", i)
		}
	}
}

func TestGoodResponseThatIsCutOffCountsAsAborted(t *testing.T) {
	for o, want := range map[core.Outcome]uint64{
		{Stage: core.StageDone, Status: 200}:                              0,
		{Stage: core.StageBody, Status: 200, Fault: core.FaultClientGone}: 1,
		{Stage: core.StageBody, Status: 200, Fault: core.FaultTimeout}:    1,
		{Stage: core.StageBody, Status: 500, Fault: core.FaultClientGone}: 0,
	} {
		p := pool(t, shared, 1)
		sampled(t, p, key("k"), o)
		if got := p.Nodes[0].Live.Aborted.Load(); got != want {
			t.Errorf("status %d, fault %v: Aborted = %d, want %d", o.Status, o.Fault, got, want)
		}
	}
}
