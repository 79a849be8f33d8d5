package core

import "testing"

func TestFadingCountHalvesEachPeriod(t *testing.T) {
	const start, period = 100_000_000 << fadingPeriodBits, 1 << fadingPeriodBits
	var c FadingCount
	for range 8 {
		c.Add(start)
	}
	for after, want := range map[int64]uint64{-period: 8, period - 1: 8, period: 4, 3 * period: 1, 1000 * period: 0} {
		if got := c.Load(start + after); got != want {
			t.Errorf("count after %d ns = %d, want %d", after, got, want)
		}
	}
}
