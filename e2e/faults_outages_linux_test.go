package e2e

import (
	"strings"
	"time"
)

// In these faults only packets are lost, so the nodes keep their sessions and tenants. Each has a fixed length, because the
// length decides which keys may move.

const (
	harmlessSilence = 3 * time.Second  // moves no session
	tenantGrace     = 15 * time.Second // moves.grace of the pool "tenants"
)

// silenceStatefulNode returns a fault that cuts n4 off from all balancers.
func silenceStatefulNode(length time.Duration) func(*faultCluster, *faultMachine) func() {
	return func(c *faultCluster, _ *faultMachine) func() {
		c.traffic.allow(statefulFailure, nil)
		// Timers grant the allowances, because a busy machine may end the silence late.
		sessions := time.AfterFunc(harmlessSilence, func() { c.traffic.allow(movedSession, nil) })
		defer sessions.Stop()
		tenants := time.AfterFunc(tenantGrace, func() { c.traffic.allow(movedTenant, nil) })
		defer tenants.Stop()
		c.dropAtNodes("tcp dport "+portIn(c.nodes["n4"]), length)
		return func() {}
	}
}

// cutAllFromNodes returns a fault that cuts all balancers off from all nodes. No session, room or tenant may move.
func cutAllFromNodes(length time.Duration) func(*faultCluster, *faultMachine) func() {
	return func(c *faultCluster, _ *faultMachine) func() {
		c.traffic.allow(anyFailure, nil)
		c.traffic.allow(movedConversation, nil)
		var addresses []string
		for _, m := range c.machines {
			addresses = append(addresses, m.ip)
		}
		c.dropAtNodes("ip saddr { "+strings.Join(addresses, ", ")+" }", length)
		return func() {}
	}
}

// dropAtNodes drops the matching packets on the nodes' host for some time. It avoids site.heal, which would prolong the fault by
// running a command on every host.
func (c *faultCluster) dropAtNodes(match string, length time.Duration) {
	c.site.drop("nodes", match)
	time.Sleep(length)
	c.site.run("ip", "netns", "exec", c.site.hosts["nodes"].ns, "nft", "flush chain inet site in")
	c.logf("the nodes are reachable again")
}
