package retry_test

import (
	"os"
	"slices"
	"strings"
	"testing"

	"roost/internal/core"
	"roost/internal/traffic/pick/retry"
)

// guideRows gives the outcomes for each row of the table in docs/reference/failures.md, by the start of its first cell.
var guideRows = map[string][]string{
	"the connection is refused or times out, or TLS fails": {"refused", "silent", "tls"},
	"the node's machine does not acknowledge":              {"unacked"},
	"the connection breaks before the response":            {"drop", "stale"},
	"the machine falls silent while the request waits":     {"died"},
	"no response within":                                   {"timeout"},
	"503 with `Retry-After`":                               {"busy"},
	"any other status":                                     {"200", "500", "503"},
	"the response is not valid HTTP":                       {"garbage"},
	"the response breaks off":                              {"cut", "after1xx"},
}

func TestTableOfTheGuideHolds(t *testing.T) {
	page, err := os.ReadFile("../../../../docs/reference/failures.md")
	if err != nil {
		t.Fatal(err)
	}
	_, table, _ := strings.Cut(string(page), "| what happens | idempotent request | other request |\n|---|---|---|\n")
	table, _, _ = strings.Cut(table, "\n\n")
	rows := strings.Split(table, "\n")
	if len(rows) != len(guideRows) {
		t.Fatalf("the table has %d rows, want the %d of guideRows", len(rows), len(guideRows))
	}
	for event, names := range guideRows {
		i := slices.IndexFunc(rows, func(row string) bool { return strings.HasPrefix(row, "| "+event) })
		if i < 0 {
			t.Fatalf("the table has no row for %q", event)
		}
		cells := strings.Split(strings.Trim(rows[i], "| "), " | ")
		for _, outcome := range names {
			checkCell(t, cells[1], outcome, true)
			checkCell(t, cells[2], outcome, false)
		}
	}
}

// checkCell checks each statement of a cell, such as "504; retried with `retry.on_timeout: true`".
func checkCell(t *testing.T, cell, outcome string, idempotent bool) {
	t.Helper()
	steps := map[string]core.Step{"retried": core.StepRetry, "passed on": core.StepDone, "502": core.StepFail, "504": core.StepFail, "cut off": core.StepFail}
	for statement := range strings.SplitSeq(cell, "; ") {
		result, setting, _ := strings.Cut(strings.TrimSuffix(statement, "`"), " with `retry.")
		result, second := strings.CutSuffix(result, " if a second node drops it too")
		r := newRequest(t, "retry: { "+setting+" }")
		r.Replay.Idempotent = idempotent
		if result == "waits" { // the engine ends the attempt only if the request may be sent again
			if _, forbidden := retry.ForbidsResend(r.Pool, r.Replay, true); !forbidden {
				t.Errorf("%s, idempotent %t: the request may be sent again, but the table has %q", outcome, idempotent, statement)
			}
			continue
		}
		if outcome == "died" { // the engine reports a timeout unless the request may be sent again
			outcome = "unacked"
			if _, forbidden := retry.ForbidsResend(r.Pool, r.Replay, true); forbidden {
				outcome = "timeout"
			}
		}
		if second {
			r.attempt(1, outcome)
		}
		want, known := steps[result]
		if got, reason := r.attempt(0, outcome); got != want || !known {
			t.Errorf("%s, idempotent %t: step %d for reason %d, but the table has %q", outcome, idempotent, got, reason, statement)
		}
	}
}
