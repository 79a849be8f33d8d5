package lifecycle

import (
	"slices"
	"testing"
	"time"

	"roost/internal/core"
)

// playUntil delivers ticks until done, and returns the time that has passed. seen gets that time too.
func (p *player) playUntil(done func() bool, seen func(time.Duration) Observed) time.Duration {
	began := p.clock
	for !done() && p.Next != 0 && p.clock-began < int64(time.Hour) {
		p.clock = p.Next
		for actions := p.step(Tick{}); slices.Contains(actions, Action(Observe{})); {
			actions = p.step(seen(time.Duration(p.clock - began)))
		}
	}
	return time.Duration(p.clock - began)
}

func nothingSeen(time.Duration) Observed { return Observed{} }

func TestIdleProgramMaySaveItsData(t *testing.T) {
	const forever = 24 * time.Hour
	computes := func(length time.Duration) func(time.Duration) Observed {
		return func(d time.Duration) Observed { return Observed{CPU: min(d, length) / 2} }
	}
	writes := func(rate uint64, length time.Duration) func(time.Duration) Observed {
		return func(d time.Duration) Observed {
			return Observed{Written: 1e9 + rate*uint64(min(d, length)/time.Second)}
		}
	}
	flushes := func(d time.Duration) Observed { return Observed{AwaitsDisk: d <= time.Minute} }
	for name, c := range map[string]struct {
		stopTimeout time.Duration
		meanwhile   Event
		seen        func(time.Duration) Observed
		want        time.Duration
	}{
		"it ignores SIGTERM":       {0, steps{}, nothingSeen, 10 * time.Second},
		"it only logs":             {0, steps{}, writes(200, forever), 10 * time.Second},
		"it writes for a minute":   {0, steps{}, writes(70_000, time.Minute), 70 * time.Second},
		"it computes for a minute": {0, steps{}, computes(time.Minute), 70 * time.Second},
		"it flushes for a minute":  {0, steps{}, flushes, 70 * time.Second},
		"it never ends":            {0, steps{}, computes(forever), 15 * time.Minute},
		"a client arrives":         {0, Waiting{}, computes(time.Minute), 70 * time.Second},
		"Roost shuts down":         {0, Unwanted{Last: true}, computes(time.Minute), 70 * time.Second},
		"stop_timeout is written":  {10 * time.Second, steps{}, computes(forever), 10 * time.Second},
	} {
		p := play(running(asShop(core.Service{Stop: time.Minute, StopTimeout: c.stopTimeout})))
		p.playUntil(func() bool { return p.State == Ending }, nothingSeen)
		p.deliver(c.meanwhile)
		if got := p.playUntil(func() bool { return p.Killed }, c.seen); got != c.want {
			t.Errorf("%s: SIGKILL comes %v after SIGTERM, want %v", name, got, c.want)
		}
	}
}

func TestRequestedStopSparesOnlyAProgramThatSaves(t *testing.T) {
	for _, stop := range []Event{Restart, Stop, Unwanted{}, Unwanted{Last: true}, Yield{To: "other"}} {
		for name, c := range map[string]struct {
			seen func(d time.Duration, now int64) Observed
			want time.Duration
		}{
			"it ignores SIGTERM": {func(time.Duration, int64) Observed { return Observed{} }, 10 * time.Second},
			"it hangs in a loop": {func(d time.Duration, _ int64) Observed { return Observed{CPU: d} }, 30 * time.Second},
			"it goes on serving": {func(d time.Duration, now int64) Observed {
				return Observed{CPU: d, Written: uint64(d), Stored: uint64(d), LastSent: now, LastReceived: now}
			}, 10 * time.Second},
			"it goes on streaming": {func(d time.Duration, now int64) Observed {
				return Observed{CPU: d, Written: uint64(d), LastSent: now}
			}, 10 * time.Second},
			"it saves while a stream is open": {func(d time.Duration, now int64) Observed {
				return Observed{Written: uint64(d), Stored: uint64(min(d, time.Minute)), LastSent: now}
			}, 70 * time.Second},
			"it saves to another server": {func(d time.Duration, _ int64) Observed {
				return Observed{Uploaded: uint64(min(d, time.Minute))}
			}, 70 * time.Second},
			"a timer writes a row": {func(d time.Duration, _ int64) Observed {
				return Observed{Written: uint64(d/(8*time.Second)) * 16 << 10}
			}, 10 * time.Second},
			"it responds, computes, and then writes": {func(d time.Duration, now int64) Observed {
				writing := min(max(d, 25*time.Second), time.Minute)
				return Observed{CPU: min(d, time.Minute), Written: uint64(writing), LastSent: now - int64(max(d-5*time.Second, 0))}
			}, 70 * time.Second},
			"it writes forever": {func(d time.Duration, _ int64) Observed { return Observed{Written: uint64(d)} }, 15 * time.Minute},
		} {
			p := play(running(asShop(core.Service{Stop: time.Minute})))
			p.playUntil(func() bool { return p.State == Ending }, nothingSeen) // an earlier idle stop must leave no trace
			p.deliver(steps{Ended{}, Waiting{}, listens, stop, Observed{}})
			if got := p.playUntil(func() bool { return p.Killed }, func(d time.Duration) Observed { return c.seen(d, p.clock) }); got != c.want {
				t.Errorf("%#v, %s: SIGKILL comes %v after SIGTERM, want %v", stop, name, got, c.want)
			}
		}
	}
}

func TestProgramThatAwaitsAServerIsNotStopped(t *testing.T) {
	for name, c := range map[string]struct{ freeze, waits, least, most time.Duration }{
		"a job":                  {0, 5 * time.Minute, 5*time.Minute + 50*time.Second, 6*time.Minute + 10*time.Second},
		"a job that is frozen":   {10 * time.Second, 5 * time.Minute, 5 * time.Minute, 6 * time.Minute},
		"a long poll":            {0, time.Hour, 15 * time.Minute, 15*time.Minute + slowCheckInterval},
		"a frozen long poll":     {10 * time.Second, time.Hour, 15 * time.Minute, 15 * time.Minute},
		"no outbound connection": {0, 0, time.Minute, time.Minute + slowCheckInterval},
	} {
		p := play(running(asShop(core.Service{Stop: time.Minute, Freeze: c.freeze})))
		got := p.playUntil(p.IsStopping, func(d time.Duration) (e Observed) {
			if d <= c.waits {
				e.AwaitedServer = "192.0.2.1:443"
			}
			return e
		})
		if got < c.least || got > c.most {
			t.Errorf("%s: the stop begins after %v, want %v to %v", name, got, c.least, c.most)
		}
	}
}
