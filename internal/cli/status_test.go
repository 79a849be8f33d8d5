package cli

import (
	"encoding/json"
	"strings"
	"testing"
	"time"

	"roost/internal/core"
)

func statusOf(t *testing.T, s *core.Status, args ...string) string {
	return call(t.Context(), withSocket(recorded{"GET /status": s}.serve(t), append([]string{"status"}, args...)...)...).out
}

func TestStatusFindsTheProblemsOfAnEarlierRelease(t *testing.T) {
	t.Parallel()
	since := testTime.Add(-3 * time.Hour)
	s := healthy()
	s.Members = split()
	s.Pools[0].Sources = []core.SourceStatus{{Source: "consul:api", Nodes: 3, Answered: &since, SilentSince: &since, Problem: "evil\x1b[2J"}}
	s.StaleFiles = []core.StaleFile{{Listener: "admin", Setting: "ticket_keys", File: "a.key", Since: since, Reason: "it is empty"}}
	out := statusOf(t, s)
	for _, want := range []string{"consul:api", "evil\ufffd[2J", "with 3 nodes, stays in use", "(warn: source_failing, for 3h0m)", "the ticket keys in a.key",
		"lb3 is unreachable", "lb2 has a different table version", "lb2 has different routes or pools"} {
		if !strings.Contains(out, want) {
			t.Errorf("status lacks %q:\n%s", want, out)
		}
	}
	if err := json.Unmarshal([]byte(statusOf(t, s, "-o", "json")), s); err != nil || len(s.Problems) < 5 {
		t.Errorf("roost status -o json: problems %+v, decoding error %v; want at least 5 problems", s.Problems, err)
	}
}

func TestStatusShowsTheBalancersOwnProblemsAndProcess(t *testing.T) {
	t.Parallel()
	s := healthy()
	s.PID = 4711
	s.Problems = []core.Problem{{Code: "of_a_later_release", Severity: "error", Text: "It rains.", Details: []string{"a lot"}, Fix: "Wait."}}
	out := statusOf(t, s)
	if !strings.HasPrefix(out, "1 problem") || !strings.Contains(out, "\n  It rains.\n    a lot\n    Wait. (error: of_a_later_release)\n") || !strings.Contains(out, ", process 4711, up") {
		t.Errorf("roost status: want the balancer's one problem with its details and fix, and process 4711, got:\n%s", out)
	}
}

func TestStatusPointsOutADrainFromBeforeTheLastReload(t *testing.T) {
	t.Parallel()
	s := healthy()
	n := &s.Pools[0].Nodes[2]
	n.Duty = "draining"
	n.InFlight = 0
	n.Connections = 0
	n.Held = &core.Held{Cause: "operator", Since: testTime.Add(-time.Minute)}
	s.Reload.At = testTime
	if out := statusOf(t, s); !strings.HasPrefix(out, "No problems, but 1 node is drained or down") || !strings.Contains(out, "'roost nodes undrain c'") {
		t.Errorf("roost status: want a headline on 1 drained node and a hint to undrain c, got:\n%s", out)
	}
}
