// Package waittest lets tests wait for a condition that has no event to wait on. It also works with
// a fake clock.
package waittest

import (
	"testing"
	"time"
)

const (
	// Patience is how long a test may go without progress before it counts as hung. It is far above
	// any stall of a busy machine.
	Patience = time.Minute
	// maxWait ends a wait whose state keeps changing without ever reaching its goal.
	maxWait = 3 * Patience

	maxPause = 20 * time.Millisecond
)

// For waits until done returns true. goal describes the condition, for the failure message.
func For(t testing.TB, goal string, done func() bool) {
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
func Until(t testing.TB, check func() string) {
	t.Helper()
	poll(t, Patience, maxWait, check)
}

// Within is like Until with a fixed limit. Use it only if the time is part of the behavior under
// test.
func Within(t testing.TB, limit time.Duration, check func() string) {
	t.Helper()
	poll(t, limit, limit, check)
}

func poll(t testing.TB, patience, limit time.Duration, check func() string) {
	t.Helper()
	began := time.Now()
	progress := began
	seen := map[string]bool{}
	for pause := time.Millisecond; ; pause = min(2*pause, maxPause) {
		// Read the clock first, so that a stall during or after the check cannot fail the test.
		now := time.Now()
		state := check()
		if state == "" {
			return
		}
		if !seen[state] {
			seen[state] = true
			progress = now
		}
		if now.Sub(progress) > patience || now.Sub(began) > limit {
			t.Fatalf("after %v: %s", now.Sub(began).Round(time.Millisecond), state)
		}
		time.Sleep(pause)
	}
}
