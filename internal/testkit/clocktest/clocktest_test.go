package clocktest

import (
	"runtime"
	"sync"
	"testing"
	"time"
)

// With synctest.Test in place of Run, this test crashes the race detector. Once it no longer does,
// the package can be removed.
func TestGoroutinesReceiveFromExpiredTimersAtOnce(t *testing.T) {
	threads := runtime.GOMAXPROCS(0)
	Run(t, func(t *testing.T) {
		begin := time.Now()
		var receivers sync.WaitGroup
		for range 8 {
			receivers.Go(func() {
				time.Sleep(time.Hour)
				for range 50_000 {
					<-time.After(0)
				}
			})
		}
		receivers.Wait()
		if took := time.Since(begin); took != time.Hour {
			t.Errorf("the clock advanced by %v, want 1h", took)
		}
	})
	if got := runtime.GOMAXPROCS(0); got != threads {
		t.Errorf("GOMAXPROCS is %d after Run, want %d", got, threads)
	}
}

func TestRunPanicsInAParallelTest(t *testing.T) {
	t.Parallel()
	defer func() {
		if recover() == nil {
			t.Error("Run did not panic")
		}
	}()
	Run(t, func(*testing.T) {})
}
