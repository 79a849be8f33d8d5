package e2e

import (
	"fmt"
	"os/exec"
	"slices"
	"syscall"
	"testing"

	"roost/internal/core"
	"roost/internal/testkit/waittest"
)

// TestAgentNodesJoinAndLeaveUnderLoad checks a cluster that learns of nodes only from their agents.
func TestAgentNodesJoinAndLeaveUnderLoad(t *testing.T) {
	t.Parallel()
	ms := newMembers(t, "sqlite", nodeList(echoes(t, 1)...)+",agents")
	boot(t, ms...)
	agree(t, ms)
	// awaitNodes waits until all balancers send keys to these nodes, and to no others.
	awaitNodes := func(want ...string) {
		t.Helper()
		waittest.Within(t, promptly, func() string {
			for _, m := range ms {
				at := m.places(t)
				if now := slices.Compact(slices.Sorted(slices.Values(at[:]))); !slices.Equal(now, want) {
					return fmt.Sprintf("%s has keys at %v, want %v", m.name, now, want)
				}
			}
			return ""
		})
	}
	l := goRound(t, 200, ms[:2]...)
	leaves := startNodeWithAgent(t, "n2", ms[0])
	dies := startNodeWithAgent(t, "n3", ms[0])
	awaitNodes("n1", "n2", "n3")
	l.begun(t, 200)
	leaves.awaitSmallAgent(t)

	// A new process starts serving before it has received the agents' announcements.
	was := ms[0].places(t)
	for _, m := range ms[:2] {
		m.upgrade(t)
		l.begun(t, 100)
	}
	ms[2].term(t)
	boot(t, ms[2])
	l.begun(t, 200)
	agreeBeside(t, ms, 2)
	stayed(t, was, "", ms...)

	dies.kill() // its node stays healthy
	leaves.signal(t, syscall.SIGTERM)
	if code := leaves.wait(t, patience); code != 0 {
		t.Errorf("agent's exit code after SIGTERM = %d, want 0\n%s", code, leaves.stderr.tail(10))
	}
	awaitNodes("n1", "n3")
	waittest.Within(t, promptly, func() string { // detecting the killed agent takes 3 s
		for _, m := range ms {
			if s := m.status(t); !slices.ContainsFunc(s.Members.Members, func(m core.MemberStatus) bool { return m.ID == "beside-n3" && !m.Heard }) {
				return fmt.Sprintf("%s lists the members %+v, want the killed agent beside-n3 listed as unreachable", m.name, s.Members.Members)
			}
		}
		return ""
	})
	awaitNodes("n1", "n3")
	l.begun(t, 200)
	errs := few{t: t}
	defer errs.close()
	by := map[string]int{}
	for _, c := range l.finish(t) {
		by[c.node]++
		if c.failed() {
			errs.Errorf("request failed, want status 200 without a retry: %v", c)
		}
	}
	if t.Logf("calls by node: %v", by); by["n2"] == 0 || by["n3"] == 0 {
		t.Errorf("requests by node = %v, want some for both n2 and n3", by)
	}
}

// startNodeWithAgent starts a node and an agent that announces it.
func startNodeWithAgent(t testing.TB, node string, to *member) *child {
	t.Helper()
	return start(t, exec.Command(roostBinary(t), "agent", "--nodes", node+"="+newNode(t, echo(node)), "--member", "beside-"+node,
		"--join", to.gossip, "--gossip", freePorts(t, 1)[0], "--gossip-key", to.key, "--drain", "1s"))
}

// TestUpgradeKeepsAgentNodesWithoutAGap upgrades the only balancer, which has no other nodes.
func TestUpgradeKeepsAgentNodesWithoutAGap(t *testing.T) {
	t.Parallel()
	m := newMember(t, "lb1", "", freePorts(t, 3))
	m.key = gossipKey(t)
	boot(t, m)
	startNodeWithAgent(t, "n1", m)
	startNodeWithAgent(t, "n2", m)
	waittest.Until(t, func() string {
		at := m.places(t)
		if now := slices.Compact(slices.Sorted(slices.Values(at[:]))); !slices.Equal(now, []string{"n1", "n2"}) {
			return fmt.Sprintf("keys are on nodes %v, want [n1 n2]", now)
		}
		return ""
	})
	was := m.places(t)
	l := goRound(t, 200, m)
	l.begun(t, 100)
	m.upgrade(t)
	l.begun(t, 400)
	served(t, l, was, "")
	stayed(t, was, "", m)
}
