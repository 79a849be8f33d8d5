// Package launch starts an unmodified program and substitutes our listener for the socket on which
// the program binds its port. The program then accepts connections directly from the kernel,
// including those that were queued before it started.
//
// A seccomp filter suspends each bind and listen call of the program and its descendants until this
// package replies. For the program's port, the reply replaces the program's socket with a
// descriptor of our listener. All other calls proceed unchanged. The kernel does not report calls
// by 32-bit programs, or a bind through io_uring.
//
// The filter is not a security boundary, because a program can change a call's arguments after they
// were inspected. Once this process exits, the program's bind and listen calls fail with ENOSYS.
// The holder of a Process must therefore keep running, using Saved and Resume across an execve.
package launch

import (
	"errors"
	"fmt"
	"net/netip"
	"os"
	"syscall"
)

// Program describes a program to start.
type Program struct {
	// Command[0] is looked up in the PATH of Environment. If it contains a slash, it is resolved
	// relative to Dir.
	Command     []string
	Dir         string              // working directory; empty means ours
	Environment []string            // NAME=value
	Credential  *syscall.Credential // nil means our own user and groups
	Output      *os.File            // receives stdout and stderr; nil discards them
	Group       *os.File            // cgroup v2 directory to start in, if the kernel supports it; nil means ours
	Port        uint16

	// HidePort makes getsockname on our listener return Port instead of the real port. Without it,
	// Bokeh, chromedriver and node.js cluster workers fail. Every getsockname then needs a round
	// trip to this process, which costs far more than the call itself, and Go programs make that
	// call for every connection. It is unnecessary if the two ports are equal.
	HidePort bool

	// Listener returns the socket that replaces the program's own when the program binds Port. It
	// is called for each bind; some programs bind repeatedly, or once per family. The caller keeps
	// ownership of the socket.
	//
	// The socket must have the requested family, or the program reads garbage as client addresses.
	// It must be plain TCP, which net.Listen does not create by default (see SetMultipathTCP). The
	// program can change its blocking mode, so poll before accepting from it.
	//
	// On any error other than ErrUnused, the program binds its own socket. If Listener is nil, no
	// filter is installed and Bound is never called.
	Listener func(Family) (syscall.Conn, error)

	// Gate, if set, is called for each accept, which costs the program a round trip to this
	// process. While the gate is closed, the program gets no connections from our listener, only
	// from probes, which may be nil. Gate must not block.
	Gate func() (open bool, probes syscall.Conn)

	// Shares means that another program accepts from the same listener, so this one must not change
	// its options or shut it down.
	Shares bool

	// Raised is called when the first process of a container sends SIGTERM to itself, which the
	// kernel ignores.
	Raised func()

	// Bound, if not nil, is called for each bind and listen on a TCP socket, on any port, before
	// the program continues. Like Listener, it runs on a goroutine of the Process and must not wait
	// for Saved.
	Bound func(Bind)
}

// filtered returns the names of the system calls to intercept.
func (p *Program) filtered() []string {
	names := []string{"bind", "listen"}
	if p.HidePort {
		names = append(names, "getsockname")
	}
	if p.Gate != nil {
		names = append(names, "accept", "accept4")
	}
	if p.Shares {
		names = append(names, "shutdown")
	}
	return names
}

// Family is the set of IP versions that a socket accepts.
type Family int

const (
	IPv4     Family = iota + 1
	IPv6            // dual-stack: also accepts IPv4
	IPv6Only        // with IPV6_V6ONLY
)

func (f Family) String() string {
	switch f {
	case IPv4:
		return "IPv4"
	case IPv6:
		return "IPv6 and IPv4"
	case IPv6Only:
		return "IPv6"
	}
	return "unknown"
}

// Bind describes a bind or listen call. Programs may bind a port just to test whether it is free,
// so only a listen shows that the program is ready.
type Bind struct {
	Port    uint16 // port as the program sees it; 0 in a bind means any port
	Family  Family
	Given   bool // the program received our listener
	Listens bool
	Problem error // why it could not be given our listener, or why the call could not be inspected

	// Unused is set if the program bound Port on this address but will get no clients there,
	// usually because it already has our listener on another address. Its socket is bound to a free
	// loopback port instead.
	Unused netip.Addr

	// Replaced is the socket that our listener replaced, if the program has its own network
	// namespace. It listens in that namespace, on the address that the program requested. The
	// receiver must close it.
	Replaced *os.File
}

// Exit describes how a program exited.
type Exit struct {
	Status int            // -1 if killed by a signal, or if unknown
	Signal syscall.Signal // 0 if not killed by a signal
}

func (e Exit) String() string {
	switch {
	case e.Signal != 0:
		return fmt.Sprintf("was terminated by signal %d (%v)", int(e.Signal), e.Signal)
	case e.Status < 0:
		return "ended"
	}
	return fmt.Sprintf("exited with status %d", e.Status)
}

// Errors from Start wrap one of these, and explain the problem and its fix in terms meant for the
// service's owner.
var (
	ErrNotFound    = errors.New("command not found")
	ErrNotAllowed  = errors.New("not allowed")
	ErrNoDirectory = errors.New("working directory not found")

	// ErrNoHandover means that a listener cannot be handed to this program, or to any program on
	// this system. The program can still start without Program.Listener.
	ErrNoHandover = errors.New("cannot hand over a listener")
)

// ErrUnused is returned by Program.Listener for a family in which no client can arrive. See
// Bind.Unused.
var ErrUnused = errors.New("this socket is unreachable for clients")

// Saved is the state of a Process that is passed across execve to a new version of this program.
// Its descriptors stay open under the same numbers.
type Saved struct {
	PID           int
	Notifications int               // seccomp notification descriptor, or -1
	Given         map[uint64]Family // listeners given to the program, by socket cookie
}
