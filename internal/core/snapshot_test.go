package core_test

import (
	"math"
	"testing"
	"time"

	"roost/internal/core"
	"roost/internal/core/mono"
)

func TestPressureHalvesEveryHalfLife(t *testing.T) {
	const now = 1_790_000_000_000_000_000
	var l core.Live
	if got := l.Pressure(now); got != 0 {
		t.Errorf("Pressure before any report = %v, want 0", got)
	}
	l.Report(core.Load{Pressure: 9}, now)
	if l.Load.Load() != 0 {
		t.Error("Report stored a load whose Has is false")
	}
	l.Report(core.Load{Has: true, Pressure: 65535}, now)
	for after, want := range map[time.Duration]float64{
		0: 1, core.LoadHalfLife: 0.5, 2 * core.LoadHalfLife: 0.25, 5 * time.Second: math.Sqrt2 / 2, time.Hour: 0,
		-time.Minute: 1, // a clock that stepped back
	} {
		if got := l.Pressure(mono.Time(now + int64(after))); math.Abs(got-want) > 1e-6 {
			t.Errorf("Pressure after %v = %v, want %v", after, got, want)
		}
	}
	l.Report(core.Load{Has: true, Pressure: 6553}, now)
	if got := l.Pressure(now); math.Abs(got-0.1) > 1e-4 {
		t.Errorf("Pressure after a newer report = %v, want 0.1", got)
	}
}

func TestRetryBudgetIsATenthOfTheRequestsAndABurst(t *testing.T) {
	spend := func(b *core.RetryBudget) (n int) {
		for b.Withdraw() {
			n++
		}
		return n
	}
	var b core.RetryBudget
	if got := spend(&b); got != 10 {
		t.Errorf("a fresh pool has %d retries, want 10", got)
	}
	for range 250 {
		b.Deposit()
	}
	if got := spend(&b); got != 25 {
		t.Errorf("250 requests earned %d retries, want 25", got)
	}
	for range 100_000 {
		b.Deposit()
	}
	if got := spend(&b); got != 100 {
		t.Errorf("%d retries were saved up, want at most 100", got)
	}
}

func TestEachDurationHasOneBucket(t *testing.T) {
	var l core.Latencies
	for i := range core.LatencyBuckets {
		l.Add(int64(core.LatencyFloor(i)))
		l.Add(int64(core.LatencyFloor(i+1)) - 1)
		if n := l[i].Swap(0); n != 2 {
			t.Errorf("bucket %d, from %v, counted %d of its lowest and highest durations, want 2", i, core.LatencyFloor(i), n)
		}
	}
	l.Add(-1)
	l.Add(math.MaxInt64)
	if l[0].Load() != 1 || l[core.LatencyBuckets-1].Load() != 1 {
		t.Error("out-of-range durations were not counted in the first and last buckets")
	}
}
