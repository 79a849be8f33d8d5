//go:build amd64 || arm64

package launch

import (
	"encoding/binary"
	"errors"
	"fmt"
	"maps"
	"os"
	"strconv"
	"strings"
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

// calls answers each bind and listen of a program.
type calls struct {
	program Program
	fd      int
	ended   chan struct{} // closed when no process is left that could call

	mu    sync.Mutex        // held while a call is answered, and from save to resume
	given map[uint64]Family // listeners that the program got, by their cookies, and what it asked for
}

func serve(fd int, given map[uint64]Family, p Program) *calls {
	if given == nil {
		given = map[uint64]Family{}
	}
	c := &calls{program: p, fd: fd, given: given, ended: make(chan struct{})}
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
	if !c.answer(&call) {
		reply.Flags = unix.SECCOMP_USER_NOTIF_FLAG_CONTINUE
	}
	ioctl(c.fd, unix.SECCOMP_IOCTL_NOTIF_SEND, unsafe.Pointer(&reply)) // else ended, or interrupted, and then it calls again
}

// answer reports whether the program goes on as if its call had succeeded. Else the kernel runs the call.
func (c *calls) answer(call *notification) bool {
	var port uint16
	switch {
	case call.Arch != arch:
		return false // a container's filter may tell of 32-bit programs, and of more calls
	case call.Number == unix.SYS_BIND:
		var err error
		if port, err = boundPort(call); err != nil {
			c.failed(call, err)
			return false
		}
	case call.Number != unix.SYS_LISTEN && call.Number != unix.SYS_GETSOCKNAME:
		return false
	}
	own, err := openFile(int(call.Thread), call.file())
	if err != nil {
		c.failed(call, err)
		return false
	}
	defer unix.Close(own)
	if !c.waits(call) {
		return false // all that we read may be of another thread with the same number
	}

	cookie, _ := unix.GetsockoptUint64(own, unix.SOL_SOCKET, unix.SO_COOKIE)
	family, given := c.given[cookie]
	if !given {
		family = familyOf(own)
	}
	switch {
	case family == 0: // not TCP
		return false
	case call.Number == unix.SYS_GETSOCKNAME:
		return given && c.program.HidePort && writeName(call, own, c.program.Port) == nil
	case call.Number == unix.SYS_LISTEN && given:
		c.tell(Bind{Port: c.program.Port, Family: family, Given: true, Listens: true})
		return true // not run, so that our backlog stays
	case call.Number == unix.SYS_LISTEN:
		c.tell(Bind{Port: portOf(own), Family: family, Listens: true})
		return false
	case port != c.program.Port || port == 0:
		c.tell(Bind{Port: port, Family: family})
		return false
	case given:
		return true // the call was interrupted after our answer, and comes again
	}
	err = c.give(call, own, family)
	c.tell(Bind{Port: port, Family: family, Given: err == nil, Problem: err})
	return err == nil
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

// give puts our listener in place of the program's own socket.
func (c *calls) give(call *notification, own int, family Family) error {
	listener, err := c.program.Listener(family)
	if err != nil {
		return err
	}
	conn, err := listener.SyscallConn() // Fd would make it blocking
	if err != nil {
		return err
	}
	var problem error
	err = conn.Control(func(fd uintptr) {
		if problem = dress(int(fd), own); problem != nil {
			return
		}
		add := addFile{ID: call.ID, Flags: unix.SECCOMP_ADDFD_FLAG_SETFD, Source: uint32(fd), Target: uint32(call.file())}
		if closesOnExec(int(call.Thread), call.file()) {
			add.OfFile = unix.O_CLOEXEC
		}
		if problem = ioctl(c.fd, notifyAdd, unsafe.Pointer(&add)); problem != nil {
			return
		}
		if cookie, err := unix.GetsockoptUint64(int(fd), unix.SOL_SOCKET, unix.SO_COOKIE); err == nil {
			c.given[cookie] = family
		}
	})
	return errors.Join(err, problem)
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

// boundPort reads the address that a program binds; 0 unless it is one of IPv4 or IPv6.
func boundPort(call *notification) (uint16, error) {
	var address [4]byte // family and port stand at the same place in both
	if call.Args[2] < uint64(len(address)) {
		return 0, nil
	}
	if err := readMemory(int(call.Thread), call.Args[1], address[:]); err != nil {
		return 0, err
	}
	if family := binary.NativeEndian.Uint16(address[:]); family != unix.AF_INET && family != unix.AF_INET6 {
		return 0, nil
	}
	return binary.BigEndian.Uint16(address[2:]), nil
}

// writeName answers a call of getsockname with another port.
func writeName(call *notification, socket int, port uint16) error {
	name := make([]byte, unix.SizeofSockaddrInet6)
	size := uint32(len(name))
	if _, _, errno := unix.Syscall(unix.SYS_GETSOCKNAME, uintptr(socket), uintptr(unsafe.Pointer(&name[0])),
		uintptr(unsafe.Pointer(&size))); errno != 0 {
		return errno
	}
	binary.BigEndian.PutUint16(name[2:], port)
	room := make([]byte, 4)
	if err := readMemory(int(call.Thread), call.Args[2], room); err != nil {
		return err
	}
	name = name[:min(size, binary.NativeEndian.Uint32(room))]
	if len(name) > 0 {
		if err := writeMemory(int(call.Thread), call.Args[1], name); err != nil {
			return err
		}
	}
	return writeMemory(int(call.Thread), call.Args[2], binary.NativeEndian.AppendUint32(nil, size))
}

func readMemory(thread int, address uint64, b []byte) error {
	return moveMemory(unix.ProcessVMReadv, thread, address, b)
}

func writeMemory(thread int, address uint64, b []byte) error {
	return moveMemory(unix.ProcessVMWritev, thread, address, b)
}

func moveMemory(move func(int, []unix.Iovec, []unix.RemoteIovec, uint) (int, error), thread int, address uint64, b []byte) error {
	own := unix.Iovec{Base: &b[0]}
	own.SetLen(len(b))
	n, err := move(thread, []unix.Iovec{own}, []unix.RemoteIovec{{Base: uintptr(address), Len: len(b)}}, 0)
	if err == nil && n < len(b) {
		return unix.EFAULT
	}
	return err
}

// openFile returns a descriptor of our own for a file that a thread has open.
func openFile(thread, fd int) (int, error) {
	status, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", thread))
	if err != nil {
		return -1, err
	}
	_, rest, _ := strings.Cut(string(status), "\nTgid:\t")
	number, _, _ := strings.Cut(rest, "\n")
	process, err := strconv.Atoi(number) // pidfd_open takes threads since Linux 6.9 only
	if err != nil {
		return -1, err
	}
	pidfd, err := unix.PidfdOpen(process, 0)
	if err != nil {
		return -1, err
	}
	defer unix.Close(pidfd)
	return unix.PidfdGetfd(pidfd, fd, 0)
}

func closesOnExec(thread, fd int) bool {
	info, _ := os.ReadFile(fmt.Sprintf("/proc/%d/fdinfo/%d", thread, fd))
	_, rest, _ := strings.Cut(string(info), "\nflags:\t")
	number, _, _ := strings.Cut(rest, "\n")
	flags, _ := strconv.ParseInt(number, 8, 64)
	return flags&unix.O_CLOEXEC != 0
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
