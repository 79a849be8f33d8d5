// Package clocktest runs tests with a fake clock.
package clocktest

import (
	"runtime"
	"testing"
	"testing/synctest"
)

// Run calls [synctest.Test], on a single thread if the race detector is enabled. It changes the
// whole process, so it panics in a parallel test.
//
// In Go 1.26 all timers of a bubble share one context of the race detector, which crashes if two
// threads use it at once (https://go.dev/issue/78156). The detector looks for missing
// synchronization between goroutines, so it also finds races on one thread.
func Run(t *testing.T, f func(*testing.T)) {
	t.Helper()
	t.Setenv("ROOST_TEST_FAKE_CLOCK", "1") // only for Setenv's check that the test is not parallel
	if raceEnabled {
		defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(1))
	}
	synctest.Test(t, f)
}
