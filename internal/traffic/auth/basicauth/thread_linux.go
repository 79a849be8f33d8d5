package basicauth

import (
	"runtime"
	"time"

	"golang.org/x/sys/unix"
)

// niceness is added to that of the process. It leaves a worker a tenth of a contended CPU. With less, the
// garbage collector would stop the event loops for long while it waits for the worker's thread.
const niceness = 10

// lowerPriority gives the calling goroutine a thread of its own with a low priority. The thread ends with
// the goroutine.
func lowerPriority() {
	runtime.LockOSThread()
	thread := unix.Gettid()
	if raw, err := unix.Getpriority(unix.PRIO_PROCESS, thread); err == nil { // the system call returns 20 minus the nice value
		_ = unix.Setpriority(unix.PRIO_PROCESS, thread, 20-raw+niceness) // without it, only the pauses limit the worker
	}
}

// threadTime returns the CPU time of the calling thread.
func threadTime() time.Duration {
	var t unix.Timespec
	_ = unix.ClockGettime(unix.CLOCK_THREAD_CPUTIME_ID, &t) // this clock always exists
	return time.Duration(t.Nano())
}
