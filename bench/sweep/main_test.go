package main

import (
	"strings"
	"testing"
	"time"
)

func TestReportFailsOnlyForUnexpectedGrowth(t *testing.T) {
	s := &site{name: "nodes", usual: 10, jobs: map[string]float64{"start": 100}}
	results := []result{
		{s, "linear", time.Second, 10 * time.Second},
		{s, "start", time.Second / 10, 9 * time.Second},
		{s, "tiny", time.Millisecond, 100 * time.Millisecond},
	}
	var out strings.Builder
	if err := report(&out, results, 1); err != nil || strings.Contains(out.String(), "start") {
		t.Errorf("report returned %v, and printed:\n%s\nwant no error, and only the slowest step", err, &out)
	}
	results = append(results, result{s, "square", 10 * time.Millisecond, time.Second})
	if err := report(&out, results, 1); err == nil || !strings.Contains(out.String(), "square") {
		t.Errorf("report returned %v, and printed:\n%s\nwant an error, and the step that grows too fast", err, &out)
	}
}
