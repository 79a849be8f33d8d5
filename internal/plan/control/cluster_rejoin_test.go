package control

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"roost/internal/core"
)

// upgrade replaces a balancer's process by one that has not joined gossip yet. Its startup is slow.
func (c *testCluster) upgrade(id core.MemberID) {
	o := c.balancers[id].disk.origin(0)
	o.Replacing = true
	c.create(id, o)
	c.separate(id)
	c.step(id, graceConfig(core.Strict, "ab"))
	c.runFor(2 * core.MajorityWait)
	c.step(id, TookOver{})
	c.gossip()
}

func (c *testCluster) wantAwaitsMajority(id core.MemberID, want bool) {
	c.t.Helper()
	if v := c.pool(id); !v.Minority || v.AwaitsMajority != want {
		c.t.Fatalf("%s: Minority is %v and AwaitsMajority %v, want true and %v", id, v.Minority, v.AwaitsMajority, want)
	}
}

func TestRequestsWaitWhileAnUpgradedBalancerRejoins(t *testing.T) {
	for _, ids := range [][]core.MemberID{{"a", "b"}, {"b", "a"}} { // the first has the majority alone
		c := newStrictCluster(t, ids...)
		c.log = nil
		c.upgrade("a")
		c.runFor(time.Second)
		c.wantAwaitsMajority(ids[1], true)
		c.split = nil
		c.settle()
		c.wantRouting("a", "b")
		if log := strings.Join(c.log, "\n"); strings.Contains(log, "strict") {
			t.Errorf("an upgrade was logged as a lost majority:\n%s", log)
		}
	}
}

func TestUpgradeInAMinorityRoutesNoKeys(t *testing.T) {
	c := newStrictCluster(t, "a", "b", "c")
	c.upgrade("a")
	c.wantAwaitsMajority("a", true)
	c.runFor(core.MajorityWait)
	c.wantAwaitsMajority("a", false)
	c.wantRouting("b", "c")
}

func TestUpgradedBalancerWaitsForItsPeersBeforeItDeclaresADeath(t *testing.T) {
	c := newStrictCluster(t, "a", "b", "c")
	c.upgrade("a")
	c.step("a", graceConfig(core.Available, "ab"))
	c.step("a", Probed{core.ProbeResult{Pool: "fn", Node: "a", Addr: "a:80", MachineAnswered: true, Reason: "refused"}})
	c.runFor(rejoinTimeout / 2)
	if c.pool("a").Liveness.IsDead(0) {
		t.Error("the node's keys have moved before the peers could report that they reach it")
	}
	c.runFor(rejoinTimeout)
	if !c.pool("a").Liveness.IsDead(0) {
		t.Error("the refusing node is still alive after the rejoin timeout, want it dead")
	}
}

func TestNewProcessDelaysAFailoverOnlyWhileItExpectsPeers(t *testing.T) {
	cfg := cacheConfig("ab", withStrictOwners)
	for _, c := range []struct {
		voters, peers, dead string
		awaits              bool
	}{{"me p q", "", "[]", true}, {"me p q", "p", "[a]", false}, {"me", "", "[a]", false}} {
		o := withTable(t, savedBy("me", c.voters), cfg)
		o.Replacing = true
		s := joined(t, o, cfg, c.peers)
		s.run(2 * core.MajorityWait)
		s.check("a", checkIsRefused)
		s.run(reportTimeout)
		s.want(fmt.Sprintf("%+v: dead", c), s.dead(), c.dead)
		s.want(fmt.Sprintf("%+v: AwaitsMajority", c), s.pool().AwaitsMajority, c.awaits)
		s.check("a", checkPasses)
		s.run(time.Second)
		s.want(fmt.Sprintf("%+v: idle", c), s.isIdle(), true)
		s.do(TookOver{})
		s.run(core.MajorityWait)
		s.want(fmt.Sprintf("%+v: AwaitsMajority after the takeover", c), s.pool().AwaitsMajority, false)
	}
}
