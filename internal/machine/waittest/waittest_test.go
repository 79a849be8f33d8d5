package waittest_test

import (
	"fmt"
	"runtime"
	"sync"
	"testing"
	"time"

	"roost/internal/machine/clocktest"
	"roost/internal/machine/waittest"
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
		clocktest.Run(t, func(t *testing.T) {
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
