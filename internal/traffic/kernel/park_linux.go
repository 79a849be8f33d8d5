package kernel

import (
	"errors"
	"os"
	"syscall"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"
)

// parking lets a loop wait in Go's network poller, like a goroutine that reads from a socket.
//
// The poller must not see the loop's epoll instance while the loop is hot, or each event would also
// wake the poller's thread. So the poller watches an outer instance, which contains the loop's
// instance only between attach and detach.
//
// A timerfd in the outer instance limits the wait. A read deadline would do the same, but setting
// one makes the runtime wake a second thread.
type parking struct {
	outer    int
	timer    int
	file     *os.File // owns outer
	raw      syscall.RawConn
	attached bool
}

func openParking() (*parking, error) {
	outer, err := unix.EpollCreate1(unix.EPOLL_CLOEXEC)
	if err != nil {
		return nil, err
	}
	timer, err := unix.TimerfdCreate(unix.CLOCK_MONOTONIC, unix.TFD_CLOEXEC)
	if err != nil {
		unix.Close(outer)
		return nil, err
	}
	err = unix.SetNonblock(outer, true) // otherwise os.NewFile does not use the poller
	p := &parking{outer: outer, timer: timer, file: os.NewFile(uintptr(outer), "epoll")}
	if err == nil {
		p.raw, err = p.file.SyscallConn()
	}
	pollable := p.file.SetReadDeadline(time.Time{})
	if err = errors.Join(err, pollable, unix.EpollCtl(outer, unix.EPOLL_CTL_ADD, timer, &Event{Events: unix.EPOLLIN})); err != nil {
		p.close()
		return nil, err
	}
	return p, nil
}

func (p *parking) close() {
	p.file.Close()
	unix.Close(p.timer)
}

// attach makes the events of an epoll instance end a wait. It reports whether it succeeded.
func (p *parking) attach(inner int32) bool {
	if !p.attached {
		p.attached = unix.EpollCtl(p.outer, unix.EPOLL_CTL_ADD, int(inner), &Event{Events: unix.EPOLLIN}) == nil
	}
	return p.attached
}

func (p *parking) detach(inner int32) {
	if p.attached {
		p.attached = unix.EpollCtl(p.outer, unix.EPOLL_CTL_DEL, int(inner), nil) != nil
	}
}

// setTimer makes a wait end after d, which must be positive.
func (p *parking) setTimer(d time.Duration) {
	spec := unix.ItimerSpec{Value: unix.NsecToTimespec(int64(d))}
	syscall.RawSyscall6(unix.SYS_TIMERFD_SETTIME, uintptr(p.timer), 0, uintptr(unsafe.Pointer(&spec)), 0, 0, 0)
}
