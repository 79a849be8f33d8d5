// Package launch starts an unmodified program and gives it our listener when it binds its port. The kernel then hands connections to
// the program itself, and those that waited before it was started are answered.
//
// A seccomp filter tells us of each bind and listen of the program and of all its descendants, and they wait for our answer. For the
// program's port the answer is a descriptor of our listener in place of its own socket; everything else goes on as it was called.
//
// Traps: this helps programs and does not confine them, as they could change their arguments after we looked. When we end, every later
// bind and listen of the program fails with ENOSYS, so whoever holds a Process has to live on, by Saved and Resume if need be. The
// kernel does not tell of 32-bit programs, nor of a bind by io_uring.
package launch

import (
	"errors"
	"fmt"
	"net/netip"
	"os"
	"syscall"
)

// Program says what to start.
type Program struct {
	Command     []string            // the first is looked for in the PATH of Environment; with a slash, from Dir
	Dir         string              // "": ours
	Environment []string            // NAME=value
	Credential  *syscall.Credential // nil: as we are
	Output      *os.File            // gets stdout and stderr; nil: nobody
	Group       *os.File            // directory of its control group (version 2), where the kernel can start it there; nil: ours
	Port        uint16

	// HidePort makes our listener say Port, not its own, when the program asks by getsockname. Workers of node.js's cluster module
	// refuse to listen otherwise. Every getsockname then takes a round trip to us, far more than the call itself, and Go makes one for
	// each connection. Needless where both ports are the same.
	HidePort bool

	// Listener gives the socket that takes the place of the program's own when it binds Port. It is asked at each bind, and some
	// programs bind several times, or once for each family. The file stays the caller's. It has to be of this family, or the program
	// reads rubbish as its clients' addresses, and of plain TCP, which net.Listen does not make (SetMultipathTCP). Whether it blocks
	// changes with the program, so poll it before you accept.
	// With an error other than ErrUnused the program binds its own socket. A program without Listener gets no filter, and Bound is
	// never called.
	Listener func(Family) (syscall.Conn, error)

	// Gate, if set, is called for each accept, which costs the program a round trip to us. While the gate is not open, the program
	// gets no connections from our listener, only those that wait in probes, which may be nil. Gate must not block.
	Gate func() (open bool, probes syscall.Conn)

	// Shares means that another program accepts from the same listener, so this one must not change its options or shut it down.
	Shares bool

	// Raised is called when the first process of a container sends SIGTERM to itself, which the kernel ignores.
	Raised func()

	// Bound is told of each bind and listen of a TCP socket, of other ports too, before the program goes on; nil: nobody is. Like
	// Listener it is called from a goroutine of the Process, and must not wait for Saved.
	Bound func(Bind)
}

// filtered returns the names of the system calls that wait for our answer.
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

// Family says whose connections a socket takes.
type Family int

const (
	IPv4     Family = iota + 1
	IPv6            // and IPv4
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

// Bind is a call of bind or listen. Programs bind ports to see whether they are free; the one that listens is ready.
type Bind struct {
	Port    uint16 // as the program knows it; 0 in a bind: any
	Family  Family
	Given   bool // it has our listener
	Listens bool
	Problem error // why it could not get our listener, or why we can't know

	// Unused is set if the program bound Port at this address and will get no clients there, usually because it has our listener at
	// another address. Its socket is bound to a free port on loopback instead.
	Unused netip.Addr

	// Replaced is the socket that our listener replaced, if the program has a network of its own. It listens there at the address
	// that the program asked for. The receiver must close it.
	Replaced *os.File
}

// Exit is how a program ended.
type Exit struct {
	Status int            // -1: a signal ended it, or nobody knows
	Signal syscall.Signal // 0: it ended by itself
}

func (e Exit) String() string {
	switch {
	case e.Signal != 0:
		return fmt.Sprintf("was ended by signal %d (%v)", int(e.Signal), e.Signal)
	case e.Status < 0:
		return "ended"
	}
	return fmt.Sprintf("ended with status %d", e.Status)
}

// Errors of Start wrap one of these, and say in the owner's words what is wrong and what to do.
var (
	ErrNotFound    = errors.New("command not found")
	ErrNotAllowed  = errors.New("not allowed")
	ErrNoDirectory = errors.New("working directory not found")

	// ErrNoHandover means that no program here, or not this one, can be given a listener. Without Program.Listener it starts.
	ErrNoHandover = errors.New("cannot hand over a listener")
)

// ErrUnused is returned by Program.Listener for a family in which no client can arrive. See Bind.Unused.
var ErrUnused = errors.New("no client can arrive at this socket")

// Saved is a Process in the hands of a new version of us, which takes our place by execve. Descriptors are numbers that stay open.
type Saved struct {
	PID           int
	Notifications int               // -1: none
	Given         map[uint64]Family // listeners, by their cookies
}
