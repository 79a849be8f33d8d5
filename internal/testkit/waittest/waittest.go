// Package waittest lets tests wait for a condition, with a deadline that counts from the last
// progress. It also works with a fake clock.
//
// Roost polls files and node sources as a fallback, some of them once a minute. A test of a
// notification must therefore use [Within] with a shorter limit, or the fallback would make it pass.
package waittest

import (
	"fmt"
	"strings"
	"time"
)

// TB is the part of [testing.TB] that this package uses.
type TB interface {
	Helper()
	Fatalf(format string, args ...any)
}

const (
	// HangTimeout is how long a test may go without progress before it counts as hung. It is far above
	// any stall of a busy machine.
	HangTimeout = time.Minute
	// limitFactor times the timeout ends a wait whose state keeps changing without ever reaching
	// its goal.
	limitFactor = 3

	maxPause = 20 * time.Millisecond
)

// For waits until done returns true. goal describes the condition, for the failure message.
func For(t TB, goal string, done func() bool) {
	t.Helper()
	Until(t, func() string {
		if done() {
			return ""
		}
		return "not reached: " + goal
	})
}

// Until waits until check returns "". Any other result describes the current state, such as "3 of
// 10 clients are connected". A new description counts as progress, and restarts the deadline.
func Until(t TB, check func() string) {
	t.Helper()
	Slow(t, HangTimeout, check)
}

// Slow is like Until, for a state that may rightly stay the same for longer than HangTimeout.
func Slow(t TB, timeout time.Duration, check func() string) {
	t.Helper()
	poll(t, newDeadline(timeout, limitFactor*timeout), check)
}

// Within is like Until with a fixed limit. Use it only if the time is part of the behavior under
// test, for example if a slower fallback would also reach the goal.
func Within(t TB, limit time.Duration, check func() string) {
	t.Helper()
	poll(t, newDeadline(limit, limit), check)
}

// OnChange is like Until for a state that signals its changes. It does not poll, so it also sees
// states that last only briefly. check returns a channel that is closed at the next change.
func OnChange(t TB, check func() (state string, changed <-chan struct{})) {
	t.Helper()
	follow(t, newDeadline(HangTimeout, limitFactor*HangTimeout), check)
}

// OnChangeWithin is like OnChange with a fixed limit, for the same cases as Within.
func OnChangeWithin(t TB, limit time.Duration, check func() (state string, changed <-chan struct{})) {
	t.Helper()
	follow(t, newDeadline(limit, limit), check)
}

func follow(t TB, d *deadline, check func() (string, <-chan struct{})) {
	t.Helper()
	for {
		now := time.Now()
		state, changed := check()
		if state == "" {
			return
		}
		d.observe(t, now, state)
		select {
		case <-changed:
		case <-time.After(time.Until(d.end())):
		}
	}
}

// Receive discards values from c until one matches, and returns that one. goal describes it, for
// the failure message. A new value counts as progress.
func Receive[T any](t TB, goal string, c <-chan T, match func(T) bool) T {
	t.Helper()
	d := newDeadline(HangTimeout, limitFactor*HangTimeout)
	state := "not received: " + goal
	d.observe(t, time.Now(), state)
	for {
		var v T
		var open bool
		select {
		case v, open = <-c:
		case <-time.After(time.Until(d.end())):
			// After a stall, the timer and the channel may both be ready.
			select {
			case v, open = <-c:
			default:
				d.observe(t, time.Now(), state)
				continue
			}
		}
		if !open {
			t.Fatalf("the channel is closed; %s", state)
		}
		if match(v) {
			return v
		}
		state = fmt.Sprintf("not received: %s; the last value was %s", goal, strings.TrimSpace(fmt.Sprintf("%+v", v)))
		d.observe(t, time.Now(), state)
	}
}

func poll(t TB, d *deadline, check func() string) {
	t.Helper()
	for pause := time.Millisecond; ; pause = min(2*pause, maxPause) {
		// Read the clock first, so that a stall during or after the check cannot fail the test.
		now := time.Now()
		state := check()
		if state == "" {
			return
		}
		d.observe(t, now, state)
		time.Sleep(pause)
	}
}

// A deadline expires after timeout without a new state, and at the latest after limit.
type deadline struct {
	timeout, limit  time.Duration
	began, progress time.Time
	seen            map[string]bool
}

func newDeadline(timeout, limit time.Duration) *deadline {
	now := time.Now()
	return &deadline{timeout: timeout, limit: limit, began: now, progress: now, seen: map[string]bool{}}
}

func (d *deadline) end() time.Time {
	return d.began.Add(min(d.progress.Sub(d.began)+d.timeout, d.limit))
}

// observe records the state at a time, and fails the test if the deadline had expired by then.
func (d *deadline) observe(t TB, now time.Time, state string) {
	t.Helper()
	if !d.seen[state] {
		d.seen[state] = true
		d.progress = now
	}
	if !now.Before(d.end()) {
		t.Fatalf("after %v: %s", now.Sub(d.began).Round(time.Millisecond), state)
	}
}
