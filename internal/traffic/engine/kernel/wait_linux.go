package kernel

import (
	"math"
	"slices"
	"syscall"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"

	"roost/internal/core/mono"
)

// Wait avoids ordinary blocking system calls. After each of those, the Go runtime's monitor thread
// polls at short intervals, which costs more than a whole request.
//
// If hold is set, Wait blocks without releasing its Go processor (P). Events then cost nothing
// extra, but the monitor thread wakes 100 times a second. The garbage collector also must
// wait for this goroutine: its signal interrupts the system call, and the goroutine stops only at
// the next function entry. So Wait returns after a signal and never retries.
//
// Otherwise Wait parks in Go's network poller. That costs nothing while there are no events, but
// each wake-up goes through the scheduler.
func (s *epoll) Wait(events []Event, d time.Duration, hold bool) (n int, errno syscall.Errno) {
	now := mono.Now()
	if d > 0 {
		s.alarm.ringWithin(d, now)
	}
	if hold {
		s.parking.detach(s.fd)
		s.yielder.yield(now)
	}
	switch {
	case d == 0:
		n, errno = s.rawWait(events, noWait)
	case hold || !s.parking.attach(s.fd): // attach fails if the kernel is out of memory or of epoll watches
		n, errno = s.rawWait(events, untilEvent)
	default:
		s.polled.events = events
		s.parking.raw.Read(s.poll) // cannot fail while the file is open
		n = s.polled.n
		s.yielder.leftPoller()
	}
	return s.alarm.removeEvent(events[:n]), errno
}

// pollParked is called before the loop parks, and after the poller has woken it. It reports whether
// the wait is over.
func (s *epoll) pollParked(uintptr) bool {
	s.polled.n, _ = s.rawWait(s.polled.events, noWait)
	return s.polled.n > 0
}

// These are timeouts of epoll_pwait.
const (
	noWait     = 0
	untilEvent = -1
)

func (s *epoll) rawWait(events []Event, timeout int) (int, syscall.Errno) {
	n, _, errno := syscall.RawSyscall6(unix.SYS_EPOLL_PWAIT, uintptr(s.fd), uintptr(unsafe.Pointer(&events[0])), uintptr(len(events)), uintptr(timeout), 0, 0)
	if errno != 0 {
		return 0, errno
	}
	return int(n), 0
}

// alarm ends a wait, by a timerfd in the loop's epoll instance. One setting serves many waits, whereas a timeout of
// epoll_pwait would start and cancel a kernel timer for each. A read deadline in Go's poller would wake a second thread.
type alarm struct {
	fd  int
	due mono.Time // 0 after it has rung
}

// tokenAlarm is the Token.Index of the alarm's events, which no caller of Wait sees.
const tokenAlarm = math.MinInt32

// ringWithin makes the alarm ring in the second half of the next d, which must be positive. It may be up to a
// millisecond late, so that close deadlines share a wake-up.
func (a *alarm) ringWithin(d time.Duration, now mono.Time) {
	if left := a.due.Sub(now); left > d/2 && left <= d+time.Millisecond {
		return
	}
	d = max(d, time.Millisecond)
	a.due = now.Add(d)
	spec := unix.ItimerSpec{Value: unix.NsecToTimespec(int64(d))}
	syscall.RawSyscall6(unix.SYS_TIMERFD_SETTIME, uintptr(a.fd), 0, uintptr(unsafe.Pointer(&spec)), 0, 0, 0)
}

// removeEvent removes the alarm's event, if there is one, and returns the number of the others.
func (a *alarm) removeEvent(events []Event) int {
	i := slices.IndexFunc(events, func(e Event) bool { return e.Fd == tokenAlarm })
	if i < 0 {
		return len(events)
	}
	a.due = 0
	return len(slices.Delete(events, i, i+1))
}
