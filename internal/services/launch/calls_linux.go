//go:build amd64 || arm64

package launch

import (
	"errors"
	"fmt"
	"maps"
	"net/netip"
	"sync"
	"unsafe"

	"golang.org/x/sys/unix"
)

// The kernel's structs: seccomp_notif, seccomp_notif_resp and seccomp_notif_addfd.
type (
	notification struct {
		ID     uint64
		Thread uint32 // not a process: see openFile
		_      uint32
		Number int32
		Arch   uint32
		_      uint64
		Args   [6]uint64
	}
	response struct {
		ID    uint64
		Value int64
		Error int32
		Flags uint32
	}
	addFile struct {
		ID                            uint64
		Flags, Source, Target, OfFile uint32
	}
)

// calls answers the filtered system calls of a program.
type calls struct {
	program Program
	fd      int
	ended   chan struct{} // closed when no process is left that could call

	mu     sync.Mutex            // held while a call is answered, and from save to resume
	given  map[uint64]Family     // listeners that the program got, by their cookies, and what it asked for
	bound  map[uint64]netip.Addr // the address for which it got each of them
	unused map[uint64]bool       // its own sockets, as in Bind.Unused
}

func serve(fd int, given map[uint64]Family, p Program) *calls {
	if given == nil {
		given = map[uint64]Family{}
	}
	c := &calls{program: p, fd: fd, given: given, bound: map[uint64]netip.Addr{}, unused: map[uint64]bool{}, ended: make(chan struct{})}
	if fd < 0 { // the program had ended before it was saved
		close(c.ended)
		return c
	}
	go c.serve()
	return c
}

// serve ends with the last process of the program.
func (c *calls) serve() {
	defer close(c.ended)
	for {
		// It takes a thread: Go's own poller gives up at the single POLLERR that the kernel reports when a signal disturbs it.
		poll := []unix.PollFd{{Fd: int32(c.fd), Events: unix.POLLIN}}
		_, err := unix.Poll(poll, -1)
		c.mu.Lock()
		switch {
		case err != nil: // interrupted
		case poll[0].Revents&unix.POLLIN != 0:
			c.next()
		case poll[0].Revents&(unix.POLLHUP|unix.POLLNVAL) != 0:
			unix.Close(c.fd)
			c.fd = -1
			c.mu.Unlock()
			return
		}
		c.mu.Unlock()
	}
}

func (c *calls) next() {
	var call notification
	if ioctl(c.fd, unix.SECCOMP_IOCTL_NOTIF_RECV, unsafe.Pointer(&call)) != nil {
		return // its thread was ended meanwhile
	}
	reply := response{ID: call.ID}
	if !c.answer(&call, &reply) {
		reply.Flags = unix.SECCOMP_USER_NOTIF_FLAG_CONTINUE
	}
	ioctl(c.fd, unix.SECCOMP_IOCTL_NOTIF_SEND, unsafe.Pointer(&reply)) // else ended, or interrupted, and then it calls again
}

// answer reports whether reply is the result of the call. Otherwise the kernel runs the call.
func (c *calls) answer(call *notification, reply *response) bool {
	if call.Arch != arch {
		return false // a container's filter also reports 32-bit programs
	}
	switch call.Number {
	case unix.SYS_BIND:
		return c.bind(call)
	case unix.SYS_LISTEN:
		return c.withSocket(call, c.listen)
	case unix.SYS_ACCEPT, unix.SYS_ACCEPT4:
		return c.accept(call, reply)
	case unix.SYS_GETSOCKNAME:
		return c.withSocket(call, func(own tcpSocket) bool { return own.given && writeName(call, own.fd, c.program.Port) == nil })
	case unix.SYS_SHUTDOWN:
		return c.withSocket(call, func(own tcpSocket) bool { return own.given })
	case unix.SYS_KILL, unix.SYS_TKILL, unix.SYS_TGKILL:
		signal := call.Args[1]
		if call.Number == unix.SYS_TGKILL {
			signal = call.Args[2]
		}
		if int32(call.Args[0]) == 1 && unix.Signal(int32(signal)) == unix.SIGTERM && c.program.Raised != nil {
			c.program.Raised()
		}
	}
	return false
}

// tcpSocket is our duplicate of the socket that a call is about.
type tcpSocket struct {
	fd     int
	cookie uint64
	family Family
	given  bool // it is our listener
}

// withSocket returns the result of f for the socket of a call, or false if that is not a TCP socket.
func (c *calls) withSocket(call *notification, f func(tcpSocket) bool) bool {
	fd, err := openFile(int(call.Thread), call.file())
	if err != nil {
		c.failed(call, err)
		return false
	}
	defer unix.Close(fd)
	if !c.waits(call) {
		return false // all that we read may be of another thread with the same number
	}
	own := tcpSocket{fd: fd}
	own.cookie, _ = unix.GetsockoptUint64(fd, unix.SOL_SOCKET, unix.SO_COOKIE)
	if own.family, own.given = c.given[own.cookie]; !own.given {
		own.family = familyOf(fd)
	}
	return own.family != 0 && f(own)
}

// file returns the descriptor that a call is about.
func (n *notification) file() int { return int(int32(n.Args[0])) }

// waits reports whether the thread of a call is still there and waits for our answer.
func (c *calls) waits(call *notification) bool {
	return ioctl(c.fd, notifyIDValid, unsafe.Pointer(&call.ID)) == nil
}

func (c *calls) tell(b Bind) {
	if c.program.Bound != nil {
		c.program.Bound(b)
	}
}

// failed tells of a call that we could not look into.
func (c *calls) failed(call *notification, err error) {
	switch {
	case errors.Is(err, unix.EFAULT), errors.Is(err, unix.EBADF): // the program's mistake, of which the kernel will tell it
	case !c.waits(call):
	case errors.Is(err, unix.EPERM):
		c.tell(Bind{Problem: errors.New("no right to see what the program binds: run Roost as the same user, or give it CAP_SYS_PTRACE")})
	default:
		c.tell(Bind{Problem: fmt.Errorf("see what the program binds: %w", err)})
	}
}

// save stops answering, and lets our descriptor outlive an execve.
func (c *calls) save() (fd int, given map[uint64]Family) {
	c.mu.Lock()
	if c.fd >= 0 {
		unix.FcntlInt(uintptr(c.fd), unix.F_SETFD, 0)
	}
	return c.fd, maps.Clone(c.given)
}

func (c *calls) resume() {
	if c.fd >= 0 {
		unix.CloseOnExec(c.fd)
	}
	c.mu.Unlock()
}

func ioctl(fd int, request uintptr, argument unsafe.Pointer) error {
	for {
		if _, _, errno := unix.Syscall(unix.SYS_IOCTL, uintptr(fd), request, uintptr(argument)); errno == 0 {
			return nil
		} else if errno != unix.EINTR {
			return errno
		}
	}
}
