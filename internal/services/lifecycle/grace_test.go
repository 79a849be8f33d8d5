package lifecycle

import (
	"slices"
	"strings"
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

func TestWritingRenewsTheTimeAfterSIGTERM(t *testing.T) {
	const forever = 24 * time.Hour
	writes := func(rate uint64, from, until time.Duration) func(time.Duration) Observed {
		return func(d time.Duration) (e Observed) {
			if from < d && d <= until {
				e.Writes.Bytes = rate
			}
			return e
		}
	}
	awaitsDisk := func(waits func(time.Duration) bool) func(time.Duration) Observed {
		return func(d time.Duration) Observed { return Observed{Writes: Writes{AwaitsDisk: waits(d)}} }
	}
	for _, stop := range []Event{steps{}, Restart, Stop, Unwanted{}, Unwanted{Last: true}, Yield{To: "other"}} {
		for name, c := range map[string]struct {
			stopTimeout time.Duration
			seen        func(time.Duration) Observed
			want        time.Duration
		}{
			"it ignores SIGTERM":        {0, nothingSeen, 45 * time.Second},
			"it computes":               {0, func(d time.Duration) Observed { return Observed{CPU: d} }, 45 * time.Second},
			"it sends a heartbeat":      {0, writes(200, 0, forever), 45 * time.Second},
			"it writes for a minute":    {0, writes(70_000, 0, time.Minute), 105 * time.Second},
			"it begins to write late":   {0, writes(16_000, 38*time.Second, 59*time.Second), 104 * time.Second},
			"it flushes for a minute":   {0, awaitsDisk(func(d time.Duration) bool { return d <= time.Minute }), 105 * time.Second},
			"it flushes each log line":  {0, awaitsDisk(func(d time.Duration) bool { return d%(3*time.Second) > 0 }), 45 * time.Second},
			"it writes forever":         {0, writes(70_000, 0, forever), 15 * time.Minute},
			"stop_timeout is shorter":   {5 * time.Second, writes(70_000, 0, forever), 5 * time.Second},
			"stop_timeout is very long": {20 * time.Minute, nothingSeen, 20 * time.Minute},
		} {
			p := play(running(asShop(core.Service{Stop: time.Minute, StopTimeout: c.stopTimeout})))
			p.playUntil(func() bool { return p.State == Ending }, nothingSeen) // an earlier stop must leave no trace
			p.playUntil(func() bool { return p.Killed }, writes(70_000, 0, time.Second))
			p.deliver(steps{Ended{}, Waiting{}, listens, stop})
			p.playUntil(func() bool { return p.State == Ending }, nothingSeen)
			if got := p.playUntil(func() bool { return p.Killed }, c.seen); got != c.want {
				t.Errorf("%#v, %s: SIGKILL comes %v after SIGTERM, want %v", stop, name, got, c.want)
			}
		}
	}
}

func TestEachStopReportsWhetherTheProgramWasKilled(t *testing.T) {
	p := play(running(asShop(core.Service{Stop: time.Minute})))
	p.playUntil(func() bool { return p.Killed }, nothingSeen)
	p.deliver(Ended{})
	if overdue, ok := p.TakeStop(); !ok || !strings.HasPrefix(overdue, "was killed because it was still running 45 s after SIGTERM") {
		t.Errorf("TakeStop after a kill = %q, %t; want the cause", overdue, ok)
	}
	p.deliver(steps{Waiting{}, listens})
	p.playUntil(func() bool { return p.State == Ending }, nothingSeen)
	if _, ok := p.TakeStop(); ok {
		t.Error("TakeStop reports a stop that has not ended")
	}
	p.deliver(Ended{})
	if overdue, ok := p.TakeStop(); !ok || overdue != "" {
		t.Errorf("TakeStop after an exit = %q, %t; want a stop without a kill", overdue, ok)
	}
}
