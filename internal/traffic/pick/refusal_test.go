package pick_test

import (
	"fmt"
	"math/rand/v2"
	"testing"
	"time"

	"roost/internal/core"
	"roost/internal/core/mono"
	"roost/internal/traffic/pick"
)

// respond begins an attempt at the given time, ends it with the status that statusOf returns, and returns its node.
func respond(t *testing.T, p *core.PoolView, k *core.Key, rnd uint64, at mono.Time, statusOf func(core.NodeRef) uint16) core.NodeRef {
	t.Helper()
	var tried pick.Request
	a, obstacle := pick.Begin(p, k, &tried, rnd, at)
	if obstacle != core.NoObstacle {
		t.Fatalf("Begin refused with %v, want a node", obstacle)
	}
	status := statusOf(a.Node)
	busy := status == 503
	pick.Responded(p, &a, &tried, status, busy, at)
	pick.Finish(p, &a, &core.Outcome{Stage: core.StageDone, Status: status, Busy: busy}, core.Replay{}, &tried, at)
	return a.Node
}

func always(status uint16) func(core.NodeRef) uint16 {
	return func(core.NodeRef) uint16 { return status }
}

func TestRefusingNodeDoesNotAttractRequests(t *testing.T) {
	keys := map[string]func(int) *core.Key{
		"new keys": func(i int) *core.Key { return key(fmt.Sprint(i)) },
		"no key":   func(int) *core.Key { return nil },
	}
	for name, keyOf := range keys {
		for _, c := range []struct {
			status uint16
			others int64 // requests in flight at each other node
		}{{429, 30}, {503, 30}, {404, 30}, {429, 0}, {404, 0}} {
			status := c.status
			p, _, _ := remembering(t)
			for ref := range core.NodeRef(3) {
				load(p, ref, c.others)
			}
			rnd := rand.New(rand.NewPCG(1, 2))
			refusals := 0
			for i := range 600 { // one minute
				respond(t, p, keyOf(i), rnd.Uint64(), mono.Time(now+int64(i)*1e8), func(ref core.NodeRef) uint16 {
					if ref != 3 {
						return 200
					}
					refusals++
					return status
				})
			}
			if refusals < 5 || refusals > 30 {
				t.Errorf("%s, %+v: the refusing node got %d of 600 requests, want 5 to 30 (one every few seconds)", name, c, refusals)
			}
		}
	}
}

func TestKeyLeavesOnlyANodeThatRefusesIt(t *testing.T) {
	for _, c := range []struct {
		name          string
		known, others bool // known: the node has accepted this key before; others: it has refused another key
		status        uint16
		stays         bool
	}{
		{name: "first request accepted", status: 200, stays: true},
		{name: "first request not found", status: 404},
		{name: "full", known: true, status: 429},
		{name: "busy", known: true, status: 503},
		{name: "unknown endpoint", known: true, status: 404, stays: true},
		{name: "prompt too long", known: true, status: 400, stays: true},
		{name: "model is gone", known: true, others: true, status: 404},
	} {
		p, k, o := remembering(t)
		for _, ref := range o[1:] {
			load(p, ref, 1)
		}
		if c.known {
			respond(t, p, k, 1, now, always(200))
		}
		if c.others {
			respond(t, p, key("other"), 1, now, always(c.status))
		}
		first := respond(t, p, k, 1, now, always(c.status))
		next := respond(t, p, k, 1, mono.Time(now+int64(time.Second)), always(200))
		if first != o[0] || (next == first) != c.stays {
			t.Errorf("%s: requests went to nodes %d and %d; want %d first, and stays = %t", c.name, first, next, o[0], c.stays)
		}
	}
}

func TestSingleNotFoundDoesNotCountAsLoad(t *testing.T) {
	p := pool(t, shared, equal(2)...)
	first := respond(t, p, nil, 1, now, always(404))
	if next := respond(t, p, nil, 1, now, always(200)); next != first {
		t.Errorf("Begin with the same random number chose node %d after a single 404, want node %d again", next, first)
	}
}

func TestWhichResponsesMakeANodeLookBusy(t *testing.T) {
	for _, c := range []struct {
		name     string
		why      core.Why // of the attempts that got the responses
		statuses []uint16
		avoided  bool
	}{
		{"too many requests", core.WhyHome, []uint16{429}, true},
		{"too many requests, then a success", core.WhyHome, []uint16{429, 200}, false},
		{"not found three times for a hot key", core.WhyHot, []uint16{404, 404, 404}, true},
		{"not found three times without a key", core.WhyBalance, []uint16{404, 404, 404}, true},
		{"not found three times at a key's home", core.WhyHome, []uint16{404, 404, 404}, false},
		{"three bad requests", core.WhyBalance, []uint16{400, 400, 400}, false},
	} {
		p := pool(t, shared, 1, 1)
		load(p, 1, 1) // node 0 is the less busy
		for _, status := range c.statuses {
			a := pick.BeginAt(p, 0, &pick.Request{})
			a.Why = c.why
			pick.Finish(p, &a, &core.Outcome{Stage: core.StageDone, Status: status}, core.Replay{}, &pick.Request{}, now)
		}
		if avoided := respond(t, p, nil, 1, now, always(200)) != 0; avoided != c.avoided {
			t.Errorf("%s: the next request avoids the node: %t, want %t", c.name, avoided, c.avoided)
		}
	}
}
