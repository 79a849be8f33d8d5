// Package idle slows periodic work down while the process has nothing to do.
//
// Waking a Go process costs several thread switches, however little it then does. So timers fire at
// multiples of their interval, which lets them share wake-ups, and only once per [Period] while
// nothing happens.
package idle

import (
	"context"
	"math"
	"sync"
	"sync/atomic"
	"time"
)

const (
	// After is how long the process counts as active after a call to [Activity.Note].
	After = 5 * time.Second
	// Period is the interval of all timers while the process is idle.
	Period = 20 * time.Second
)

// Activity records whether the process is active. It is safe for concurrent use. A nil Activity is
// always active.
type Activity struct {
	start     time.Time
	until     atomic.Int64 // when the process becomes idle, relative to start
	anyAsleep atomic.Bool  // set before until is checked, so that Note misses no timer

	mu     sync.Mutex
	asleep map[*Timer]bool
}

// New returns an Activity that begins as active.
func New() *Activity { return newActivity(After) }

func newActivity(until time.Duration) *Activity {
	a := &Activity{start: time.Now(), asleep: map[*Timer]bool{}}
	a.until.Store(int64(until))
	return a
}

// Note records that something has happened. It takes a lock only if it ends an idle period.
func (a *Activity) Note() {
	if a == nil {
		return
	}
	a.until.Store(int64(time.Since(a.start) + After))
	if !a.anyAsleep.Load() {
		return
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	a.anyAsleep.Store(false)
	for t := range a.asleep {
		t.wake()
	}
}

// Every calls f at the given interval, or once per Period while the process is idle, until ctx is
// done.
func (a *Activity) Every(ctx context.Context, interval time.Duration, f func()) {
	t := a.NewTimer(interval)
	defer t.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-t.C:
			f()
			t.Next(false)
		}
	}
}

// Timer schedules one periodic task. After each receive from C, the task must call Next.
type Timer struct {
	C <-chan time.Time

	activity *Activity
	timer    *time.Timer
	interval time.Duration
}

// NewTimer returns a Timer that first fires within interval.
func (a *Activity) NewTimer(interval time.Duration) *Timer {
	if a == nil {
		a = newActivity(math.MaxInt64)
	}
	timer := time.NewTimer(a.untilMultiple(interval))
	return &Timer{C: timer.C, activity: a, timer: timer, interval: interval}
}

// untilMultiple returns the time until the next multiple of d.
func (a *Activity) untilMultiple(d time.Duration) time.Duration { return d - time.Since(a.start)%d }

// Next schedules the next run. A task that is busy keeps its interval even if the process is idle.
// Next reports whether the timer has slowed down. It speeds up again when the process becomes active.
func (t *Timer) Next(busy bool) (asleep bool) {
	a := t.activity
	a.mu.Lock()
	defer a.mu.Unlock()
	a.anyAsleep.Store(true)
	if busy || int64(time.Since(a.start)) < a.until.Load() {
		t.wake()
		a.anyAsleep.Store(len(a.asleep) > 0)
		return false
	}
	a.asleep[t] = true
	t.timer.Reset(a.untilMultiple(max(Period, t.interval)))
	return true
}

// Wake returns this timer to its interval, if it has slowed down.
func (t *Timer) Wake() {
	t.activity.mu.Lock()
	defer t.activity.mu.Unlock()
	if t.activity.asleep[t] {
		t.wake()
	}
}

func (t *Timer) wake() {
	delete(t.activity.asleep, t)
	t.timer.Reset(t.activity.untilMultiple(t.interval))
}

// Stop stops the timer for good.
func (t *Timer) Stop() {
	t.activity.mu.Lock()
	defer t.activity.mu.Unlock()
	delete(t.activity.asleep, t)
	t.timer.Stop()
}
