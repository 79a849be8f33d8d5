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

// Watcher waits for socket events that require waking a frozen program.
type Watcher struct {
	epoll *os.File
	raw   syscall.RawConn
	woken bool
}

// These flags mark sockets whose events count even if they occur before Watch returns.
const (
	client = 1 << iota // a listener, or an accepted connection
	writer             // its send buffer was full, so EPOLLOUT is a change
)

// Watch starts watching for a connection on any of the listeners, and for data, EOF or newly free
// buffer space on any socket of the processes, which must be frozen or stopped. Data that clients
// sent earlier also counts. Earlier events on other sockets do not, because many programs never
// read the EOF of an idle database connection.
func Watch(listeners []syscall.Conn, pids []int) (*Watcher, error) {
	fd, err := unix.EpollCreate1(unix.EPOLL_CLOEXEC)
	if err != nil {
		return nil, err
	}
	unix.SetNonblock(fd, true) // so that the netpoller waits for it instead of a thread
	w := &Watcher{epoll: os.NewFile(uintptr(fd), "epoll")}
	w.raw, err = w.epoll.SyscallConn()
	if err != nil {
		w.Close()
		return nil, err
	}
	ports := map[uint16]bool{}
	for _, l := range listeners {
		var added error
		err := Control(l, func(s int) {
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
	w.raw.Control(func(fd uintptr) { w.take(int(fd)) }) // consume the events that are already pending
	return w, nil
}

// watchProcess adds all sockets of a process to epoll. It need not keep its duplicates open,
// because epoll watches a file until the last descriptor in any process is closed.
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
		if err == unix.ESRCH || err == unix.EBADF { // the process has just been killed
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
	case domain != unix.AF_INET && domain != unix.AF_INET6: // such as netlink sockets, which carry kernel messages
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
	if isFull(fd) { // a paused transfer resumes when the other side reads again
		events = events | unix.EPOLLOUT
		mark = mark | writer
	}
	err := unix.EpollCtl(epoll, unix.EPOLL_CTL_ADD, fd, &unix.EpollEvent{Events: events, Fd: mark})
	if err == unix.EEXIST { // several processes share the socket
		return nil
	}
	return err
}

// isFull reports whether a socket has unsent bytes and is not writable.
func isFull(fd int) bool {
	if unsent, err := unix.IoctlGetInt(fd, unix.SIOCOUTQ); err != nil || unsent == 0 {
		return false
	}
	n, _ := unix.Poll([]unix.PollFd{{Fd: int32(fd), Events: unix.POLLOUT}}, 0)
	return n <= 0
}

// take consumes all pending events and reports whether there were any. It sets w.woken for events
// on marked sockets.
func (w *Watcher) take(fd int) (any bool) {
	var events [64]unix.EpollEvent
	for {
		n, err := unix.EpollWait(fd, events[:], 0)
		if err == unix.EINTR {
			continue
		}
		for _, e := range events[:max(n, 0)] {
			any = true
			w.woken = w.woken || e.Fd&client != 0 || (e.Fd&writer != 0 && e.Events&unix.EPOLLOUT != 0)
		}
		if n < len(events) {
			return any
		}
	}
}

// Wait blocks until the program must be woken and returns true, or returns false if Close is called
// first. It may be called only once.
func (w *Watcher) Wait() bool {
	defer w.Close()
	if w.woken {
		return true
	}
	return w.raw.Read(func(fd uintptr) bool { return w.take(int(fd)) }) == nil
}

// Close releases the Watcher and unblocks Wait.
func (w *Watcher) Close() error { return w.epoll.Close() }
