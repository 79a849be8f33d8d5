package e2e

import (
	"testing"
	"time"
)

// A scenario with a time budget is a function of testing.TB that both a test and a benchmark run. The test checks behaviour,
// and its deadlines only guard against hangs. The benchmark also checks the budget, so it needs an idle machine.

// benchmark runs a scenario for the metrics that it reports. The scenario's processes live until the benchmark ends, so
// use -benchtime=1x, and -count to repeat it.
func benchmark(b *testing.B, scenario func(testing.TB)) {
	for b.Loop() {
		scenario(b)
	}
	b.ReportMetric(0, "ns/op") // hides the total, which is mostly setup
}

func isBenchmark(t testing.TB) bool {
	_, ok := t.(*testing.B)
	return ok
}

// measure records a figure that depends on the machine's speed. A test only logs it. A benchmark reports it as a metric,
// and fails if it exceeds the budget.
func measure(t testing.TB, unit string, value, budget float64) {
	t.Helper()
	b, ok := t.(*testing.B)
	if !ok {
		t.Logf("%s: %.4g (not checked in tests)", unit, value)
		return
	}
	b.ReportMetric(value, unit)
	if value > budget {
		b.Errorf("%s: %.4g exceeds the budget of %.4g", unit, value, budget)
	}
}

// measureTime is measure for a duration, in seconds.
func measureTime(t testing.TB, name string, took, budget time.Duration) {
	t.Helper()
	measure(t, name+"-sec", took.Seconds(), budget.Seconds())
}
