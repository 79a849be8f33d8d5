package sockets

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"strconv"
	"strings"
	"syscall"

	"golang.org/x/sys/unix"
)

// Watcher waits for what a frozen program must wake up for.
type Watcher struct {
	epoll *os.File
	raw   syscall.RawConn
	woken bool
}

// Marks of the sockets whose events count even if they come before Watch returns.
const (
	client = 1 << iota // a listener, or an accepted connection
	writer             // it was full, so EPOLLOUT is news
)

// Watch begins to wait for a connection at one of the listeners, or for bytes, an end or new room on a socket of one of the processes,
// which must be frozen or stopped. What clients have sent before counts. What others have does not: many programs leave the end of an idle
// connection to a database unread for ever.
func Watch(listeners []syscall.Conn, pids []int) (*Watcher, error) {
	fd, err := unix.EpollCreate1(unix.EPOLL_CLOEXEC)
	if err != nil {
		return nil, err
	}
	unix.SetNonblock(fd, true) // so that the runtime's own epoll waits for it, and no thread does
	w := &Watcher{epoll: os.NewFile(uintptr(fd), "epoll")}
	if w.raw, err = w.epoll.SyscallConn(); err != nil {
		w.Close()
		return nil, err
	}
	ports := map[uint16]bool{}
	for _, l := range listeners {
		var added error
		err := control(l, func(s int) {
			ports[addrPort(unix.Getsockname(s)).Port()] = true
			added = add(fd, s, client)
		})
		if err = errors.Join(err, added); err != nil {
			w.Close()
			return nil, fmt.Errorf("watch a listener: %w", err)
		}
	}
	for _, pid := range pids {
		if err := watchProcess(fd, pid, ports); err != nil {
			w.Close()
			return nil, fmt.Errorf("watch the connections of process %d: %w", pid, err)
		}
	}
	w.raw.Control(func(fd uintptr) { w.take(int(fd)) }) // what is there already is reported once
	return w, nil
}

// watchProcess adds all sockets of a process. They need not stay open here: a watched file stays watched until its last descriptor is
// closed anywhere.
func watchProcess(epoll, pid int, ports map[uint16]bool) error {
	process, err := unix.PidfdOpen(pid, 0)
	if err == unix.ESRCH {
		return nil
	} else if err != nil {
		return err
	}
	defer unix.Close(process)
	path := "/proc/" + strconv.Itoa(pid) + "/fd"
	dir, err := os.Open(path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	} else if err != nil {
		return err
	}
	defer dir.Close()
	names, err := dir.Readdirnames(-1)
	if err != nil && !errors.Is(err, unix.ESRCH) && !errors.Is(err, unix.ENOENT) {
		return err
	}
	for _, name := range names {
		number, err := strconv.Atoi(name)
		if link, _ := os.Readlink(path + "/" + name); err != nil || !strings.HasPrefix(link, "socket:") {
			continue
		}
		fd, err := unix.PidfdGetfd(process, number, 0)
		if err == unix.ESRCH || err == unix.EBADF { // it has just been killed
			continue
		} else if err != nil {
			return err
		}
		err = watchSocket(epoll, fd, ports)
		unix.Close(fd)
		if err != nil {
			return err
		}
	}
	return nil
}

func watchSocket(epoll, fd int, ports map[uint16]bool) error {
	switch domain, err := unix.GetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_DOMAIN); {
	case err != nil:
		return err
	case isListener(fd):
		return add(epoll, fd, client)
	case domain == unix.AF_UNIX:
		return add(epoll, fd, 0)
	case domain != unix.AF_INET && domain != unix.AF_INET6: // the kernel's own news
		return nil
	}
	var mark int32
	if ports[addrPort(unix.Getsockname(fd)).Port()] {
		mark = client
	}
	return add(epoll, fd, mark)
}

func add(epoll, fd int, mark int32) error {
	events := uint32(unix.EPOLLIN | unix.EPOLLRDHUP | unix.EPOLLET)
	if isFull(fd) { // a paused download or upload goes on when the other side reads again
		events, mark = events|unix.EPOLLOUT, mark|writer
	}
	err := unix.EpollCtl(epoll, unix.EPOLL_CTL_ADD, fd, &unix.EpollEvent{Events: events, Fd: mark})
	if err == unix.EEXIST { // processes share it
		return nil
	}
	return err
}

// isFull reports whether a socket has unsent bytes and takes no more.
func isFull(fd int) bool {
	if unsent, err := unix.IoctlGetInt(fd, unix.SIOCOUTQ); err != nil || unsent == 0 {
		return false
	}
	n, _ := unix.Poll([]unix.PollFd{{Fd: int32(fd), Events: unix.POLLOUT}}, 0)
	return n <= 0
}

// take takes all events, and reports whether there was any. It remembers those of clients.
func (w *Watcher) take(fd int) (any bool) {
	var events [64]unix.EpollEvent
	for {
		n, err := unix.EpollWait(fd, events[:], 0)
		if err == unix.EINTR {
			continue
		}
		for _, e := range events[:max(n, 0)] {
			any, w.woken = true, w.woken || e.Fd&client != 0 || e.Fd&writer != 0 && e.Events&unix.EPOLLOUT != 0
		}
		if n < len(events) {
			return any
		}
	}
}

// Wait returns true once the program is needed, and false when Close was first. It may be called once.
func (w *Watcher) Wait() bool {
	defer w.Close()
	if w.woken {
		return true
	}
	return w.raw.Read(func(fd uintptr) bool { return w.take(int(fd)) }) == nil
}

// Close ends Wait.
func (w *Watcher) Close() error { return w.epoll.Close() }
