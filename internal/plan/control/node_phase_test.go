package control

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"roost/internal/core"
	"roost/internal/plan/edits/intent"
)

// deployment is a balancer whose pool begins with the unchecked nodes x and y.
type deployment struct {
	*testCluster
	*testBalancer
}

func newDeployment(t *testing.T) deployment {
	c := newTestCluster(t, "a")
	c.expectErrors = true
	d := deployment{c, c.balancers["a"]}
	c.gossip()
	d.list("x", "y")
	return d
}

func (d deployment) list(nodes ...string) {
	d.configure(map[core.MemberID][]string{"a": nodes})
	d.run(3)
}

func (d deployment) check(node core.NodeID, ok bool) {
	d.step("a", Probed{core.ProbeResult{Pool: d.snap.Pools[0].ID, Node: node, Addr: string(node) + ":80", OK: ok, MachineAnswered: !ok}})
	d.run(3)
}

func (d deployment) change(c core.Change) error {
	edits, err := intent.Apply(d.w.cfg, d.w.edits, nil, c, d.snap.Pools[0].Starting()...)
	if err == nil {
		d.step("a", Edited{edits})
	}
	return err
}

// want compares the phases of the listed nodes. A plus marks those that take traffic.
func (d deployment) want(want string) {
	d.t.Helper()
	var got []string
	for _, n := range d.snap.Pools[0].Nodes {
		if n.Phase != core.PhaseGone {
			got = append(got, fmt.Sprintf("%s=%s%s", n.ID, n.Phase, "+"[:min(n.EffectiveWeight, 1)]))
		}
	}
	if strings.Join(got, " ") != want {
		d.t.Fatalf("nodes = %v, want %s", got, want)
	}
}

func TestAddedNodeGetsTrafficAfterItsFirstCheck(t *testing.T) {
	d := newDeployment(t)
	d.check("x", true)
	d.want("x=serving+ y=serving+") // at startup, the order of checks moves no key
	d.list("x", "y", "z")
	d.want("x=serving+ y=serving+ z=starting")
	d.check("z", true)
	d.want("x=serving+ y=serving+ z=serving+")
}

func TestNodesThatReplaceAllOthersGetTrafficAtOnce(t *testing.T) {
	d := newDeployment(t)
	d.check("x", true)
	d.list("p", "q")
	d.want("p=starting+ q=starting+")
	d.check("p", true)
	d.want("p=serving+ q=starting+")
}

func TestUndrainedNodeMustPassACheckBeforeTheOtherIsDrained(t *testing.T) {
	d := newDeployment(t)
	d.check("x", true)
	d.check("y", true)
	pool := d.snap.Pools[0].ID
	drain := func(id core.NodeID) error {
		return d.change(core.SetHold{Pool: pool, Node: id, Hold: core.Hold{Kind: core.Draining}})
	}
	if err := errors.Join(drain("x"), d.change(core.LiftHold{Pool: pool, Node: "x"})); err != nil {
		t.Fatal(err)
	}
	d.want("x=starting y=serving+")
	if e, ok := errors.AsType[*core.ChangeError](drain("y")); !ok || e.Code != core.CodeLastNode {
		t.Fatalf("drain of the only healthy node = %v, want %s", e, core.CodeLastNode)
	}
	d.check("x", true)
	if err := drain("y"); err != nil {
		t.Fatal(err)
	}
	d.want("x=serving+ y=draining")
}

func TestRequestsWaitOnlyForAPoolThatWasUp(t *testing.T) {
	d := newDeployment(t)
	want := func(when string, up bool) {
		if got := d.snap.Pools[0].RecentlyUp; got != up {
			t.Errorf("RecentlyUp %s = %v, want %v", when, got, up)
		}
	}
	d.check("y", false)
	want("before a check has passed", false)
	d.check("x", true)
	for range 3 {
		d.check("x", false)
	}
	d.want("x=failed y=failed")
	want("just after the last node failed", true)
	d.run(int(core.NodeWait / tickEvery))
	want("after NodeWait", false)
}

func TestPhaseFollowsHealth(t *testing.T) {
	d := newDeployment(t)
	d.check("x", true)
	d.check("y", true)
	d.list("x", "y", "z")
	d.check("z", false)
	d.w.pools[0].conf.Health.Fall = 3
	d.check("x", false)
	d.want("x=limited+ y=serving+ z=starting")
	d.check("x", false)
	d.check("x", false)
	d.want("x=failed y=serving+ z=starting")
	err := d.change(core.SetHold{Pool: d.snap.Pools[0].ID, Node: "y", Hold: core.Hold{Kind: core.Draining}})
	if e, ok := errors.AsType[*core.ChangeError](err); !ok || e.Code != core.CodeLastNode {
		t.Errorf("drain of the only healthy node = %v, want %s", err, core.CodeLastNode)
	}
	for _, ok := range []bool{true, true, false, false, false} {
		d.check("z", ok)
	}
	d.want("x=failed y=serving+ z=failed")
}

func TestPhaseOfNodesThatAreNotReady(t *testing.T) {
	p := newDeployment(t).w.pools[0]
	for want, u := range map[string]core.UnreadyNode{
		"starting": {Node: core.Node{ID: "new"}},
		"failed":   {Node: core.Node{ID: "x"}},
		"draining": {Node: core.Node{ID: "x"}, Terminating: true},
	} {
		if got := p.unreadyStatus(&u).Phase; got != want {
			t.Errorf("phase of %+v = %s, want %s", u, got, want)
		}
	}
}

func TestSlowStartOfNewcomers(t *testing.T) {
	const waits, warms, serves = "waiting+", "warming+", "serving+"
	for _, c := range []struct {
		name                             string
		keeps                            core.Keeps
		remember                         time.Duration
		written                          bool
		joined, heir, undrained, scaleUp string
	}{
		{"default", core.KeepsCache, 0, false, waits, serves, serves, warms},
		{"written", core.KeepsCache, 0, true, waits, warms, warms, warms},
		{"sessions", core.KeepsSessions, time.Hour, false, serves, serves, serves, serves},
		{"sessions, written", core.KeepsSessions, time.Hour, true, warms, warms, warms, warms},
		{"sessions by the table", core.KeepsSessions, 0, false, waits, serves, serves, warms},
	} {
		t.Run(c.name, func(t *testing.T) {
			d := newDeployment(t)
			list := func(ids ...core.NodeID) {
				cfg := *d.w.cfg
				p := cfg.Pools[0]
				p.Health.SlowStart = 8 * time.Second
				p.SlowStartWritten = c.written
				p.Settings.Keeps = c.keeps
				p.Settings.Remember = c.remember
				n := p.Intent.Nodes[0]
				p.Intent.Nodes = nil
				for _, id := range ids {
					n.ID = id
					n.Addr = string(id) + ":80"
					p.Intent.Nodes = append(p.Intent.Nodes, n)
				}
				cfg.Pools = []core.Pool{p}
				d.step("a", Configured{&cfg})
				for _, id := range ids {
					d.check(id, true)
				}
			}
			wait := func(seconds time.Duration) { d.run(int(seconds * time.Second / tickEvery)) }
			d.snap.Pools[0].Nodes[0].Live.Requests.Add(1)
			list("x", "y")
			list("x", "y", "z")
			d.want("x=serving+ y=serving+ z=" + c.joined)
			list("x", "z")
			d.want("x=serving+ z=" + c.heir)
			wait(9)
			d.want("x=serving+ z=serving+")

			pool := d.snap.Pools[0].ID
			if err := errors.Join(d.change(core.SetHold{Pool: pool, Node: "x", Hold: core.Hold{Kind: core.Draining}}), d.change(core.LiftHold{Pool: pool, Node: "x"})); err != nil {
				t.Fatal(err)
			}
			d.check("x", true)
			d.want("x=" + c.undrained + " z=serving+")
			wait(9)
			list("x", "z", "w")
			wait(4)
			d.want("x=serving+ z=serving+ w=" + c.scaleUp)
		})
	}
}

func TestNodeNeedsNoFirstCheckIfItMayHaveServedBeforeTheStart(t *testing.T) {
	for name, c := range map[string]struct {
		table, peers string
		used         bool
		age          time.Duration
		want         core.Phase
	}{
		"in the saved table":     {"ab", "", true, 0, core.PhaseServing},
		"listed too late":        {"ab", "", true, settledAfter, core.PhaseStarting},
		"new":                    {"a", "", false, 0, core.PhaseStarting},
		"found along with peers": {"a", "p", false, 0, core.PhaseServing},
		"new in a used pool":     {"a", "p", true, 0, core.PhaseStarting},
	} {
		s := joined(t, withTable(t, savedBy("me", "me p"), cacheConfig(c.table)), cacheConfig("a"), c.peers)
		if c.used {
			s.respond("a", core.Succeeded)
		}
		s.run(c.age)
		s.do(Listed{listingOf("dns", "b")})
		s.want(name+": phase", s.node("b").Phase, c.want)
	}
}

func TestNewOwnerGetsItsKeysBeforeItsFirstCheck(t *testing.T) {
	s := standalone(t, cacheConfig("a", withOwners))
	s.do(Configured{cacheConfig("ab", withOwners)})
	s.want("weight", s.node("b").EffectiveWeight, core.WeightOne)
	s.do(Configured{cacheConfig("ab", withOwners, withoutChecks)})
	s.want("phase once checks are turned off", s.node("b").Phase, core.PhaseServing)
}

func TestPhaseOnAFollowerDoesNotWaitForAgreement(t *testing.T) {
	s := ledBy(t, "p", cacheConfig("Abcd"))
	s.do(Configured{cacheConfig("abCd", func(p *core.Pool) { p.Intent.Nodes[2].Holds[0].Kind = core.Down })})
	s.from("p", reportOnA(Reached))
	s.check("ab", checkTimesOut)
	s.want("undrained and relayed, but closed in the table", s.node("a").Phase, core.PhaseWaiting)
	s.want("unhealthy only here", s.node("b").Phase, core.PhaseFailed)
	s.want("taken down", s.node("c").Phase, core.PhaseGone)
}

func TestNodeOnProbationDoesNotMakeRequestsWait(t *testing.T) {
	s := standalone(t, cacheConfig("", withoutChecks))
	s.do(Listed{podListing("prod", 1, 1, "a")})
	s.refuseRequest("a")
	s.run(core.NodeWait)
	s.want("RecentlyUp", s.pool().RecentlyUp, false)
}

func TestRequestsWaitForTheFirstPodOfARegistry(t *testing.T) {
	s := newStage(t, newOrigin(1))
	s.do(ConfiguredAndListed{Configured{cacheConfig("")}, []core.Listing{podListing("prod", 1, 1)}})
	s.want("RecentlyUp", s.pool().RecentlyUp, true)
}
