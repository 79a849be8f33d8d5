package reactor

import (
	"net/netip"
	"syscall"
	"time"
)

// kernel is what a loop asks of the system (kernel_epoll_linux.go, kernel_poll.go); tests have their own.
// Only wait waits. An errno of 0 is success, and
// after EAGAIN an event follows.
type kernel interface {
	// wait returns what has become ready, after at most d. hold: the loop is busy, and should be back at once when
	// something comes, whatever that costs the rest of the process.
	wait(events []event, d time.Duration, hold bool) (int, syscall.Errno)
	wake()      // makes wait return an event for tokenWake. Any goroutine may call it
	clearWake() // after that event
	release()   // closes what wait needs

	watch(fd int32, t token) syscall.Errno  // edge-triggered, for everything, until unwatch or close
	listen(fd int32, t token) syscall.Errno // level-triggered, for new connections
	unwatch(fd int32)

	accept(fd int32) (conn int32, from netip.AddrPort, errno syscall.Errno)
	dial(to *target) (fd int32, errno syscall.Errno) // after EINPROGRESS an event follows, and socketError says how it went
	socketError(fd int32) syscall.Errno
	setOptions(fd int32)                       // calls setTCPOptions
	setKeepAlive(fd int32, idle time.Duration) // negative: off
	limitUnsent(fd int32)                      // the socket takes no more while it holds maxKernelUnsent bytes that it has not sent
	localAddr(fd int32) netip.AddrPort         // not valid for a unix socket
	unacked(fd int32, suspect bool) bool       // the other machine acknowledges nothing that is sent to it (package ack)

	recv(fd int32, b []byte) (int, syscall.Errno)
	send(fd int32, b []byte) (int, syscall.Errno)
	send2(fd int32, a, b []byte) (int, syscall.Errno) // as one
	sendAll([]ioOp)                                   // send for each, at most maxOutbox
	recvAll([]ioOp)                                   // recv for each, at most maxPrefetched. EINTR means that it was not tried
	pipe() (p pipe, errno syscall.Errno)
	splice(from, to int32, n int) (int, syscall.Errno)

	shutdownWrite(fd int32) // no more will be sent
	abort(fd int32)         // closes with a reset
	close(fd int32)
}

// token says whom an event is for: the connection at an index of the slab, if its generation is the same, or one of
// those below.
type token struct{ index, gen int32 }

const (
	tokenWake   = -1 // as an index: wake was called
	tokenListen = -2 // the first listening socket. The others are below it
)

// Events of a socket, with the numbers of epoll.
const (
	evIn    = 0x1
	evOut   = 0x4
	evErr   = 0x8
	evHup   = 0x10
	evRdHup = 0x2000
)

// pipe is a kernel buffer for splice.
type pipe struct {
	r, w int32
	size int // bytes it takes
	n    int // bytes in it
}

// target is an address to connect to.
type target struct {
	addr   netip.AddrPort
	from   netip.Addr // not valid: the system chooses
	path   string     // of a unix socket; then addr is not valid
	shared bool       // many requests will use the connection at once
}
