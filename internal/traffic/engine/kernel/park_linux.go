package kernel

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
	outer, err := unix.EpollCreate1(unix.EPOLL_CLOEXEC)
	if err != nil {
		return nil, err
	}
	err = unix.SetNonblock(outer, true) // otherwise os.NewFile does not use the poller
	p := &parking{outer: outer, file: os.NewFile(uintptr(outer), "epoll")}
	if err == nil {
		p.raw, err = p.file.SyscallConn()
	}
	pollable := p.file.SetReadDeadline(time.Time{})
	if err = errors.Join(err, pollable); err != nil {
		p.close()
		return nil, err
	}
	return p, nil
}

func (p *parking) close() { p.file.Close() }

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
