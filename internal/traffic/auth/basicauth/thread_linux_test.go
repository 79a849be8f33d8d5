package basicauth

import (
	"sync"
	"testing"

	"golang.org/x/sys/unix"
)

func TestWorkerThreadHasALowPriorityAndItsOwnClock(t *testing.T) {
	nice := func() int {
		raw, err := unix.Getpriority(unix.PRIO_PROCESS, unix.Gettid())
		if err != nil {
			t.Error(err)
		}
		return 20 - raw
	}
	before := nice()
	var worker sync.WaitGroup
	worker.Go(func() {
		lowerPriority()
		if got, want := nice(), min(before+niceness, 19); got != want {
			t.Errorf("the worker's nice value is %d, want %d", got, want)
		}
		if threadTime() <= 0 {
			t.Error("threadTime() <= 0, want the positive CPU time of the thread")
		}
	})
	worker.Wait()
	if got := nice(); got != before {
		t.Errorf("another goroutine's nice value changed from %d to %d", before, got)
	}
}
