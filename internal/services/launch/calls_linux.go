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

// These types mirror the kernel's seccomp_notif, seccomp_notif_resp and seccomp_notif_addfd.
type (
	notification struct {
		ID     uint64
		Thread uint32 // a thread ID, not a PID; see openFile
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

// calls handles the intercepted system calls of a program.
type calls struct {
	program Program
	fd      int
	ended   chan struct{} // closed when no filtered process is left

	mu     sync.Mutex            // held while handling a call, and from save until resume
	given  map[uint64]Family     // requested family of each listener given, by socket cookie
	bound  map[uint64]netip.Addr // address that the program bound for each of those listeners
	unused map[uint64]bool       // cookies of the program's unused sockets; see Bind.Unused
}

func serve(fd int, given map[uint64]Family, p Program) *calls {
	if given == nil {
		given = map[uint64]Family{}
	}
	c := &calls{program: p, fd: fd, given: given, bound: map[uint64]netip.Addr{}, unused: map[uint64]bool{}, ended: make(chan struct{})}
	if fd < 0 { // the program exited before it was saved
		close(c.ended)
		return c
	}
	go c.serve()
	return c
}

// serve handles calls until the program's last process exits.
func (c *calls) serve() {
	defer close(c.ended)
	for {
		// Block a thread in poll. Go's netpoller would give up on the transient POLLERR that the
		// kernel reports when a signal interrupts it.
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
		return // the calling thread has been killed
	}
	reply := response{ID: call.ID}
	if !c.answer(&call, &reply) {
		reply.Flags = unix.SECCOMP_USER_NOTIF_FLAG_CONTINUE
	}
	// This fails if the thread was killed, or if it was interrupted and will repeat the call.
	ioctl(c.fd, unix.SECCOMP_IOCTL_NOTIF_SEND, unsafe.Pointer(&reply))
}

// answer handles a call and reports whether reply holds its result. Otherwise the kernel executes
// the call.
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
		return c.withSocket(call, func(own tcpSocket) bool {
			hasOtherPort := own.given || c.unused[own.cookie]
			return hasOtherPort && writeName(call, own.fd, c.program.Port) == nil
		})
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

// tcpSocket is our duplicate of the socket that a call operates on.
type tcpSocket struct {
	fd     int
	cookie uint64
	family Family
	given  bool // the socket is our listener
}

// withSocket calls f with the socket of a call and returns the result. It returns false if the
// descriptor is not a TCP socket.
func (c *calls) withSocket(call *notification, f func(tcpSocket) bool) bool {
	fd, err := openFile(int(call.Thread), call.file())
	if err != nil {
		c.failed(call, err)
		return false
	}
	defer unix.Close(fd)
	if !c.waits(call) {
		return false // the thread ID may have been reused, so fd cannot be trusted
	}
	own := tcpSocket{fd: fd}
	own.cookie, _ = unix.GetsockoptUint64(fd, unix.SOL_SOCKET, unix.SO_COOKIE)
	own.family, own.given = c.given[own.cookie]
	if !own.given {
		own.family = familyOf(fd)
	}
	return own.family != 0 && f(own)
}

// file returns the descriptor argument of a call.
func (n *notification) file() int { return int(int32(n.Args[0])) }

// waits reports whether the calling thread is still waiting for our reply.
func (c *calls) waits(call *notification) bool {
	return ioctl(c.fd, notifyIDValid, unsafe.Pointer(&call.ID)) == nil
}

func (c *calls) reportBind(b Bind) {
	if c.program.Bound != nil {
		c.program.Bound(b)
	}
}

// failed reports to the Bound callback that a call could not be inspected.
func (c *calls) failed(call *notification, err error) {
	switch {
	case errors.Is(err, unix.EFAULT), errors.Is(err, unix.EBADF): // the program's own error, which the kernel will return
	case !c.waits(call):
	case errors.Is(err, unix.EPERM):
		c.reportBind(Bind{Problem: errors.New("no permission to inspect the program's bind calls: run Roost as the same user, or give it CAP_SYS_PTRACE")})
	default:
		c.reportBind(Bind{Problem: fmt.Errorf("inspect the program's bind call: %w", err)})
	}
}

// save stops handling calls and clears close-on-exec on the notification descriptor.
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
