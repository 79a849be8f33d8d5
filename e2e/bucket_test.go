package e2e

import (
	"fmt"
	"os/exec"
	"slices"
	"strings"
	"testing"

	"roost/internal/cluster/bucket/buckettest"
	"roost/internal/testkit/waittest"
)

// TestMembersJoinByBucketAndSurviveItsOutage gives balancers and an agent neither a key nor each other's addresses.
func TestMembersJoinByBucketAndSurviveItsOutage(t *testing.T) {
	t.Parallel()
	const join = "s3://my-bucket/roost"
	s3 := buckettest.Start(t)
	withBucket := func(name string, args ...string) *exec.Cmd {
		return exec.Command("env", slices.Concat(s3.Env(), []string{name}, args)...)
	}
	ms := newMembers(t, "sqlite", nodeList(echoes(t, 1)...)+",agents")
	for _, m := range ms {
		m.key = ""
		m.join = []string{join}
		m.command = withBucket
	}
	awaitStatus := func(m *member, status string, up int) {
		t.Helper()
		waittest.Until(t, func() string {
			_, _, metrics := m.ask(t, "/metrics")
			out := m.must(t, "status")
			if !strings.Contains(out, status) || !strings.Contains(metrics, fmt.Sprintf("roost_seed_source_up{source=%q} %d", join, up)) {
				return fmt.Sprintf("%s: want %q in roost status, and roost_seed_source_up %d; the status is:\n%s", m.name, status, up, out)
			}
			return ""
		})
	}
	boot(t, ms[:2]...)
	agent := start(t, withBucket(roostBinary(t), "agent", "--join", join, "--nodes", "n2="+newNode(t, echo("n2")),
		"--member", "beside-n2", "--gossip", "127.0.0.1:0", "--state", shortDir(t)))
	waittest.Until(t, func() string {
		if at := ms[0].places(t); !slices.Contains(at[:], "n2") {
			return "the agent's node has no keys"
		}
		return ""
	})
	agreeBeside(t, ms[:2], 1)
	awaitStatus(ms[0], "All healthy", 1)
	agent.awaitSmallAgent(t)

	was := ms[0].places(t)
	l := goRound(t, 200, ms[0])
	s3.Set(buckettest.Faults{Down: true})
	ms[0].upgrade(t)
	ms[1].kill()
	boot(t, ms[1:]...)
	agreeBeside(t, ms[:2], 1)
	awaitStatus(ms[0], "The lookup of members in "+join+" fails", 0)
	awaitStatus(ms[2], "this member has no gossip key yet", 0)
	if r, _ := get(t, newClient(t, false), ms[2].url("/")); r.StatusCode != 200 {
		t.Errorf("GET through a balancer that never reached the bucket: status %d, want 200", r.StatusCode)
	}
	l.begun(t, 200)
	served(t, l, was, "")

	s3.Set(buckettest.Faults{})
	agreeBeside(t, ms, 1)
	awaitStatus(ms[0], "All healthy", 1)
}
