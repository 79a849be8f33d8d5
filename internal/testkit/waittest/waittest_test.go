package waittest_test

import (
	"fmt"
	"runtime"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"roost/internal/testkit/waittest"
)

// recorder records a failure instead of failing the test.
type recorder struct {
	testing.TB
	failed bool
}

func (r *recorder) Fatalf(string, ...any) {
	r.failed = true
	runtime.Goexit()
}

func TestDeadlineCountsFromTheLastProgress(t *testing.T) {
	for _, c := range []struct {
		name   string
		state  func(seconds int) string
		failed bool
		end    time.Duration
	}{
		{"no progress", func(int) string { return "stuck" }, true, time.Minute},
		{"progress for 30 s", func(s int) string { return fmt.Sprint(min(s, 30)) }, true, 90 * time.Second},
		{"two states in turn", func(s int) string { return fmt.Sprint(s % 2) }, true, 61 * time.Second},
		{"endless progress", func(s int) string { return fmt.Sprint(s) }, true, 3 * time.Minute},
		{"slow success", func(s int) string { return "abc"[s/50:] }, false, 150 * time.Second},
	} {
		synctest.Test(t, func(t *testing.T) {
			r := &recorder{TB: t}
			began := time.Now()
			var wg sync.WaitGroup
			wg.Go(func() { waittest.Until(r, func() string { return c.state(int(time.Since(began).Seconds())) }) })
			wg.Wait()
			if took := time.Since(began).Round(time.Second); r.failed != c.failed || took != c.end {
				t.Errorf("%s: failed = %v after %v, want %v after %v", c.name, r.failed, took, c.failed, c.end)
			}
		})
	}
}

// outcome runs a wait with a fake clock, and returns whether and when it failed or returned.
func outcome(t *testing.T, wait func(waittest.TB)) (text string) {
	synctest.Test(t, func(t *testing.T) {
		r := &recorder{TB: t}
		began := time.Now()
		var wg sync.WaitGroup
		wg.Go(func() { wait(r) })
		wg.Wait()
		text = fmt.Sprint(map[bool]string{false: "returned", true: "failed"}[r.failed], " after ", time.Since(began).Round(time.Second))
	})
	return text
}

// sending returns a channel that delivers the numbers from 1 to n, one every 50 s.
func sending(n int) <-chan int {
	c := make(chan int, n)
	for i := 1; i <= n; i++ {
		time.AfterFunc(time.Duration(i)*50*time.Second, func() { c <- i })
	}
	return c
}

func TestEachKindOfWaitEndsInTime(t *testing.T) {
	stuck := func() string { return "stuck" }
	receive := func(sent, wanted int) func(waittest.TB) {
		return func(t waittest.TB) {
			waittest.Receive(t, "a number", sending(sent), func(n int) bool { return n == wanted })
		}
	}
	// The state changes every 50 s, and reaches the goal only for an instant.
	onChange := func(changes, wanted int) func(waittest.TB) {
		return func(t waittest.TB) {
			began := time.Now()
			waittest.OnChange(t, func() (string, <-chan struct{}) {
				if time.Since(began) == time.Duration(wanted)*50*time.Second {
					return "", nil
				}
				n := min(int(time.Since(began)/(50*time.Second)), changes)
				changed := make(chan struct{})
				if n < changes {
					time.AfterFunc(50*time.Second, func() { close(changed) })
				}
				return fmt.Sprint(n), changed
			})
		}
	}
	for _, c := range []struct {
		name string
		wait func(waittest.TB)
		want string
	}{
		{"Slow", func(t waittest.TB) { waittest.Slow(t, 2*time.Minute, stuck) }, "failed after 2m0s"},
		{"Within ignores progress", func(t waittest.TB) { waittest.Within(t, 5*time.Second, func() string { return time.Now().String() }) }, "failed after 5s"},
		{"Receive, nothing sent", receive(0, 1), "failed after 1m0s"},
		{"Receive, slow success", receive(3, 3), "returned after 2m30s"},
		{"Receive, sender stops", receive(1, 2), "failed after 1m50s"},
		{"Receive, no match", receive(9, 0), "failed after 3m0s"},
		{"Receive, closed", func(t waittest.TB) {
			c := make(chan int)
			close(c)
			waittest.Receive(t, "zero", c, func(int) bool { return true })
		}, "failed after 0s"},
		{"OnChange, slow success", onChange(3, 3), "returned after 2m30s"},
		{"OnChangeWithin", func(t waittest.TB) {
			waittest.OnChangeWithin(t, 5*time.Second, func() (string, <-chan struct{}) { return "stuck", nil })
		}, "failed after 5s"},
		{"OnChange, changes stop", onChange(1, 3), "failed after 1m50s"},
	} {
		if got := outcome(t, c.wait); got != c.want {
			t.Errorf("%s: %s, want %s", c.name, got, c.want)
		}
	}
}
