package reactor

import (
	"errors"
	"os"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// parking lets a loop wait in Go's network poller, like a goroutine that reads from a socket.
//
// The poller must not see the loop's epoll instance while the loop is hot, or each event would also
// wake the poller's thread. So the poller watches an outer instance, which contains the loop's
// instance only between attach and detach.
type parking struct {
	outer    int
	file     *os.File // owns outer
	raw      syscall.RawConn
	attached bool
}

func openParking() (*parking, error) {
	fd, err := unix.EpollCreate1(unix.EPOLL_CLOEXEC)
	if err != nil {
		return nil, err
	}
	err = unix.SetNonblock(fd, true) // otherwise os.NewFile does not use the poller
	p := &parking{outer: fd, file: os.NewFile(uintptr(fd), "epoll")}
	if err == nil {
		p.raw, err = p.file.SyscallConn()
	}
	if err = errors.Join(err, p.file.SetReadDeadline(time.Time{})); err != nil {
		p.file.Close()
		return nil, err
	}
	return p, nil
}

// attach makes the events of an epoll instance end a wait. It reports whether it succeeded.
func (p *parking) attach(inner int32) bool {
	if !p.attached {
		p.attached = unix.EpollCtl(p.outer, unix.EPOLL_CTL_ADD, int(inner), &event{Events: unix.EPOLLIN}) == nil
	}
	return p.attached
}

func (p *parking) detach(inner int32) {
	if p.attached {
		p.attached = unix.EpollCtl(p.outer, unix.EPOLL_CTL_DEL, int(inner), nil) != nil
	}
}

// wait calls ready at first and after each event, until it returns true or d has passed.
func (p *parking) wait(d time.Duration, ready func(uintptr) bool) {
	p.file.SetReadDeadline(time.Now().Add(d))
	p.raw.Read(ready) // fails only at the deadline
}
