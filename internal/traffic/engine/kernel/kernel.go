// Package kernel gives an event loop nonblocking sockets and their events, on epoll, io_uring or poll(2).
package kernel

import (
	"net/netip"
	"syscall"
	"time"
)

// Kernel is a loop's interface to the operating system. It is implemented in epoll_linux.go
// and poll.go, and faked in tests. Only Wait blocks. An errno of 0 means success, and EAGAIN
// is always followed by an event.
type Kernel interface {
	// Wait blocks for at most d and returns the number of events stored. hold is true if the loop
	// is busy and should resume immediately on an event, even at the expense of the rest of the
	// process.
	Wait(events []Event, d time.Duration, hold bool) (int, syscall.Errno)
	Wake()      // makes Wait return an event for TokenWake; safe from any goroutine
	ClearWake() // acknowledges that event
	Release()   // closes the descriptors that Wait uses

	Watch(fd int32, t Token) syscall.Errno  // edge-triggered, all events, until Unwatch or Close
	Listen(fd int32, t Token) syscall.Errno // level-triggered, for new connections
	Unwatch(fd int32)

	Accept(fd int32) (conn int32, from netip.AddrPort, errno syscall.Errno)
	// Dial starts to connect. After EINPROGRESS an event follows, and SocketError returns the
	// result.
	Dial(to *Target) (fd int32, errno syscall.Errno)
	SocketError(fd int32) syscall.Errno
	SetOptions(fd int32)                       // calls SetTCPOptions
	SetKeepAlive(fd int32, idle time.Duration) // a negative value disables keep-alive
	Buffers
	// AckNow sends a delayed acknowledgement at once, on Linux.
	AckNow(fd int32)
	LocalAddr(fd int32) netip.AddrPort // zero for a Unix socket
	// Unacked reports whether the remote host has stopped acknowledging data. See package tcpack.
	Unacked(fd int32, reported bool) bool
	// Silence returns for how long the host of a dialed connection has not acknowledged anything; see package tcpack.
	Silence(fd int32) time.Duration

	Recv(fd int32, b []byte) (int, syscall.Errno)
	Send(fd int32, b []byte) (int, syscall.Errno)
	Send2(fd int32, a, b []byte) (int, syscall.Errno) // sends a and b in one call
	SendAll([]Op)                                     // sends a batch of at most MaxBatch
	// RecvAll reads a batch of at most MaxBatch. EINTR marks a read that was not attempted.
	RecvAll([]Op)
	Pipe() (p Pipe, errno syscall.Errno)
	Splice(from, to int32, n int) (int, syscall.Errno)

	ShutdownWrite(fd int32) // half-closes the socket
	Abort(fd int32)         // closes with a reset
	Close(fd int32)
}

// Buffers controls the kernel's memory for a TCP socket.
type Buffers interface {
	// LimitUnsent makes the socket refuse writes while it holds that many unsent bytes. Bytes in flight do not count.
	LimitUnsent(fd int32, bytes int)
	// LockReceiveBuffer ends the kernel's tuning of the receive buffer, and returns the shortest round trip so far.
	// The next three methods need a locked buffer.
	// With evenForGood, it also locks the buffer of a distant peer on a kernel that cannot unlock it.
	LockReceiveBuffer(fd int32, evenForGood bool) (roundTrip time.Duration, locked bool)
	UnlockReceiveBuffer(fd int32)
	GrowReceiveBuffer(fd int32, size int)
	// ShrinkReceiveBuffer returns false unless the buffer is nearly full. The kernel would otherwise drop data
	// for which it has already offered a window.
	ShrinkReceiveBuffer(fd int32, size int) bool
	// RaiseReceiveBuffer grows a buffer that the kernel tunes, and leaves that tuning on.
	RaiseReceiveBuffer(fd int32, size int)
	// SocketMemory returns the bytes that are charged for both buffers.
	SocketMemory(fd int32) int
	// Delivered returns the bytes that the peer has acknowledged in all, and how long ago data last flowed to it.
	// bytes is 0 if the system does not report that.
	Delivered(fd int32) (bytes int64, ago time.Duration)
}

// Token identifies the target of an event: the connection with this slab index and generation, or
// one of the special indexes below.
type Token struct{ Index, Gen int32 }

const (
	TokenWake   = -1 // Wake was called
	TokenListen = -2 // first listening socket; further sockets count downward
)

// Socket events, with the same values as in epoll.
const (
	EvIn    = 0x1
	EvOut   = 0x4
	EvErr   = 0x8
	EvHup   = 0x10
	EvRdHup = 0x2000
)

// Pipe is a kernel buffer for splice.
type Pipe struct {
	R, W int32
	Size int // capacity in bytes
	N    int // bytes currently buffered
}

// Target is an address to connect to.
type Target struct {
	Addr   netip.AddrPort
	From   netip.Addr // source address; if zero, the kernel chooses
	Path   string     // path of a Unix socket; if set, Addr is zero
	Shared bool       // the connection will carry many concurrent requests
	Small  bool       // its receive buffer starts small, and grows when it is read
}

// PipeSize is the requested pipe capacity. With half or twice this size, a 1 MiB body costs 1.2 to
// 2 times as much. An unprivileged user may have 256 such pipes (pipe-user-pages-soft); further
// pipes stay small.
const PipeSize = 256 << 10

// MaxBatch is the maximum number of operations in a batch.
const MaxBatch = 64

// Op is one send or read in a batch, together with its result.
type Op struct {
	FD    int32
	B     []byte
	N     int
	Errno syscall.Errno
	Conn  Token
	// Last marks the final bytes of a connection. If it sends them all, the kernel may also half-close
	// the socket, so that the data and the FIN share a packet.
	Last bool
}

// SmallBuffer is the receive buffer of a connection that starts small. It holds about a sender's first flight.
const SmallBuffer = 16 << 10
