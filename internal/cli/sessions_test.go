package cli

import (
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/spf13/cobra"

	"roost/internal/core"
)

func TestDrainWaitsForSessions(t *testing.T) {
	t.Parallel()
	rec, _ := waits(0)
	var looks atomic.Int64
	rec["GET /pools/fn/nodes/a"] = func() any {
		n := healthy().Pools[0].Nodes[0]
		return core.NodeStatus{ID: n.ID, AdminState: "draining", Sessions: int32(max(3-looks.Add(1), 0))}
	}
	got := call(t.Context(), withSocket(rec.serve(t), "nodes", "drain", "a", "--wait")...)
	if got.code != exitOK || !strings.HasPrefix(got.err, "waiting for 2 sessions\nwaiting for 1 session\na is drained, after ") {
		t.Errorf("roost nodes drain --wait: want exit 0 after waiting for 2 sessions and then 1, got %s", got)
	}
}

func TestDefaultTimeoutAllowsForSessions(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		keeps    string
		deadline time.Duration
		flags    []string
		want     time.Duration
	}{
		{"sessions", 10 * time.Minute, []string{"--wait"}, 10*time.Minute + defaultWait},
		{"sessions", 0, []string{"--wait"}, time.Hour + defaultWait},
		{"sessions", time.Hour, []string{"--wait", "--timeout", "1m"}, time.Minute},
		{"cache", time.Hour, []string{"--wait"}, defaultWait},
	} {
		var w waiting
		cmd := &cobra.Command{}
		w.register(cmd.Flags(), "")
		if err := cmd.ParseFlags(c.flags); err != nil {
			t.Fatal(err)
		}
		w.allowForSessions(cmd, &core.PoolStatus{Keeps: c.keeps}, c.deadline)
		if w.timeout != c.want {
			t.Errorf("keeps: %s with %v: the timeout is %v, want %v", c.keeps, c.flags, w.timeout, c.want)
		}
	}
}

func TestStatusShowsTheSessionsOfADrain(t *testing.T) {
	t.Parallel()
	s := healthy()
	now := time.Now()
	s.Pools[0].Keeps = "sessions"
	n := &s.Pools[0].Nodes[0]
	*n = core.NodeStatus{ID: n.ID, Health: n.Health, AdminState: "draining", Sessions: 1204,
		Held: &core.Held{Cause: "operator", Since: now.Add(-time.Hour), Deadline: new(now.Add(time.Hour))}}
	var out strings.Builder
	if err := showStatus(&out, s, now); err != nil {
		t.Fatal(err)
	}
	for _, want := range []string{"1 remark:\n  the drain of node a in pool fn waits for 1,204 sessions; its deadline is in 1h", "draining (1,204 sessions)", " sessions\n"} {
		if !strings.Contains(out.String(), want) {
			t.Errorf("the status output lacks %q:\n%s", want, &out)
		}
	}
}
