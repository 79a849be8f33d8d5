package probe

import (
	"time"

	"roost/internal/core"
)

const (
	// firstProbeWithin is the period over which the first probes are spread. It is short so that
	// node health is known soon after startup, but avoids a single burst.
	firstProbeWithin = 500 * time.Millisecond

	// jitter is the fraction by which each interval is randomly lengthened or shortened, so that
	// balancers that start together do not stay synchronized.
	jitter = 0.15

	// minInterval prevents a busy loop for a target whose settings have no interval.
	minInterval = 10 * time.Millisecond

	// ProbeNow triggers burstProbes probes, burstGap apart. That satisfies any usual rise or fall
	// threshold within 300 ms, and the gap lets a restarting process make progress. Further calls
	// within one interval start no burst, so a node that keeps failing gets at most four times its
	// usual probes, unless clients wait for them.
	burstProbes = 3
	burstGap    = 100 * time.Millisecond

	// awaitedInterval replaces a longer interval while clients wait for a result. It is the default of health.interval.
	awaitedInterval = 2 * time.Second
)

// Timing decides when one target is probed. Its methods take a random number from 0 to 1.
type Timing struct {
	interval     time.Duration
	burstLeft    int       // probes remaining in the current burst
	noBurstUntil time.Time // Hurry is ignored until then
}

// First returns the time until the first probe of a target. It must be called first.
func (t *Timing) First(target *core.Target, random float64) time.Duration {
	t.interval = max(target.Settings.Interval, minInterval)
	if target.StartedAt != 0 || target.Settings.MustPass || target.Urgent {
		return 0 // traffic waits for the result
	}
	return time.Duration(random * float64(min(t.interval, firstProbeWithin)))
}

// Hurry handles ProbeNow between two probes, and reports whether the next one is due at once.
func (t *Timing) Hurry(now time.Time) bool {
	if now.Before(t.noBurstUntil) {
		return false
	}
	t.burstLeft = burstProbes
	t.noBurstUntil = now.Add(t.interval)
	return true
}

// Advance handles a ProbeNow that Hurry has declined, although clients wait for the result. It takes the time since the last
// probe began, and returns the time until the next. ok is false if the next probe is due soon enough already.
func (t *Timing) Advance(sinceLast time.Duration) (wait time.Duration, ok bool) {
	return max(0, awaitedInterval-sinceLast), t.interval > awaitedInterval && t.burstLeft == 0
}

// Next returns the time from the end of a probe until the next one.
func (t *Timing) Next(took time.Duration, random float64) time.Duration {
	wait := time.Duration((1 - jitter + 2*jitter*random) * float64(t.interval))
	t.burstLeft = max(t.burstLeft-1, 0)
	if t.burstLeft > 0 {
		wait = burstGap
	}
	return max(0, wait-took)
}

// Earliest returns how soon after the start of the last probe the next may begin, if it is due after gap. Only a
// regular probe may be early, and stays within the jitter.
func (t *Timing) Earliest(gap time.Duration) time.Duration {
	shortest := time.Duration((1 - jitter) * float64(t.interval))
	return min(gap, max(shortest, gap-t.interval/16))
}
