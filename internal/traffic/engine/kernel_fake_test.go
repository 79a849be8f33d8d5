//go:build linux

package engine

import (
	"math/rand/v2"
	"net/netip"
	"slices"
	"syscall"
	"testing"
	"time"

	"roost/internal/traffic/engine/kernel"
)

// fakeKernel is an in-memory kernel. A seed determines everything that varies in a real one: how much a socket
// accepts, when and in which pieces bytes arrive, the order and batching of events, and which connections break. It is
// stricter than a real kernel: a call on a closed descriptor, or on one of the wrong kind, fails the test. As in
// Linux, the lowest free descriptor is used first.
type fakeKernel struct {
	t             testing.TB
	rnd           *rand.Rand
	now           time.Time
	fds           []*fakeFD               // by descriptor; nil: closed
	deterministic bool                    // no random failures, delays or partial batches
	fullWaits     bool                    // otherwise a deterministic kernel ends each wait after maxWait, so that a test can act in between
	interrupted   bool                    // waits fail with EINTR, as the one after a pause of the process does
	failNext      int                     // number of calls that fail for lack of descriptors or memory
	dialsSucceed  bool                    // connections to nodes always succeed
	step          func()                  // clients and nodes act, while a loop waits
	onClose       func(f *fakeFD)         // the loop has closed a connection
	onDial        func(to string) *fakeFD // returns a connection to a node; nil: refused
	batches       []int                   // how many writes each call of sendAll had
}

// fakeLoop is the part of a fakeKernel that belongs to one loop.
type fakeLoop struct {
	*fakeKernel
	woken bool
}

// fakeFD is an open descriptor.
type fakeFD struct {
	fd      int32
	token   kernel.Token
	watched *fakeLoop // nil: by no loop
	changed bool      // something happened since the last event

	// A listener.
	listening bool
	queue     []*fakeFD

	// A connection, as the loop sees it: it reads in and writes out.
	in           []byte
	eof          bool          // after in
	reset        syscall.Errno // not 0: the connection broke, and in is lost
	out          []byte
	window       int // how many more bytes it accepts
	blocked      bool
	writeClosed  bool // by the loop
	sentLast     bool // an Op with Last was sent in full
	aborted      bool
	closed       bool
	connecting   bool
	silence      time.Duration
	connectErrno syscall.Errno

	// The calls of kernel.Buffers, which have no effect.
	roundTrip                  time.Duration
	locked                     bool
	receiveBuffer, unsentLimit int
	delivered                  int64 // only a test advances it
	deliveredAt                time.Time
	unacknowledged             int // bytes that are still charged to the send buffer

	// An end of a pipe.
	pipe  *fakePipe
	write bool

	owner any
}

type fakePipe struct {
	b    []byte
	size int
}

// oneIn returns true one time in n, and never if the kernel is deterministic.
func (k *fakeKernel) oneIn(n int) bool { return !k.deterministic && k.rnd.IntN(n) == 0 }

func (k *fakeKernel) add(f *fakeFD) *fakeFD {
	for i := range k.fds {
		if k.fds[i] == nil && i > 2 {
			f.fd = int32(i)
			k.fds[i] = f
			return f
		}
	}
	for len(k.fds) < 3 {
		k.fds = append(k.fds, nil)
	}
	f.fd = int32(len(k.fds))
	k.fds = append(k.fds, f)
	return f
}

func (k *fakeKernel) at(fd int32) *fakeFD {
	if fd < 0 || int(fd) >= len(k.fds) || k.fds[fd] == nil {
		k.t.Fatalf("the loop used descriptor %d, which is not open", fd)
	}
	return k.fds[fd]
}

// events returns the events that epoll would report for f.
func (f *fakeFD) events() (events uint32) {
	switch {
	case f.listening && len(f.queue) > 0:
		return kernel.EvIn
	case f.listening || f.connecting:
		return 0
	case f.connectErrno != 0:
		return kernel.EvIn | kernel.EvOut | kernel.EvErr | kernel.EvHup | kernel.EvRdHup
	case f.reset != 0:
		return kernel.EvIn | kernel.EvOut | kernel.EvErr | kernel.EvHup | kernel.EvRdHup
	}
	if len(f.in) > 0 || f.eof {
		events |= kernel.EvIn
	}
	if f.window > 0 {
		events |= kernel.EvOut
	}
	if f.eof {
		events |= kernel.EvRdHup
		if f.writeClosed {
			events |= kernel.EvHup
		}
	}
	return events
}

func (k *fakeLoop) Wait(events []kernel.Event, d time.Duration, _ bool) (int, syscall.Errno) {
	k.step()
	if k.interrupted || k.oneIn(50) {
		return 0, syscall.EINTR
	}
	var ready []*fakeFD
	for _, f := range k.fds {
		if f != nil && f.watched == k && f.events() != 0 && (f.changed || f.listening) {
			ready = append(ready, f)
		}
	}
	if len(ready) == 0 && !k.woken {
		if k.deterministic && !k.fullWaits {
			d = min(d, maxWait)
		}
		k.now = k.now.Add(d)
		return 0, 0
	}
	k.now = k.now.Add(time.Duration(k.rnd.IntN(int(2 * time.Millisecond))))
	k.rnd.Shuffle(len(ready), func(i, j int) { ready[i], ready[j] = ready[j], ready[i] })
	n := 0
	if k.woken {
		events[0] = kernel.Event{Events: kernel.EvIn, Fd: kernel.TokenWake}
		n = 1
	}
	some := (len(ready) + k.rnd.IntN(len(ready)+1) + 1) / 2
	if k.deterministic {
		some = len(ready)
	}
	for _, f := range ready[:some] {
		if n == len(events) {
			break
		}
		f.changed = false
		events[n] = kernel.Event{Events: f.events(), Fd: f.token.Index, Pad: f.token.Gen}
		n++
	}
	return n, 0
}

func (k *fakeLoop) Wake() { k.woken = true }

func (k *fakeLoop) ClearWake() { k.woken = false }

func (k *fakeLoop) Release() {}

func (k *fakeLoop) Watch(fd int32, t kernel.Token) syscall.Errno {
	f := k.at(fd)
	if f.watched != nil {
		k.t.Fatalf("descriptor %d is watched twice", fd)
	}
	f.token = t
	f.watched = k
	f.changed = true
	return 0
}

func (k *fakeLoop) Listen(fd int32, t kernel.Token) syscall.Errno {
	if k.outOfResources() {
		return syscall.ENOMEM
	}
	return k.Watch(fd, t)
}

func (k *fakeKernel) outOfResources() bool {
	if k.failNext == 0 {
		return false
	}
	k.failNext--
	return true
}

func (k *fakeLoop) Unwatch(fd int32) {
	f := k.at(fd)
	if f.watched != k {
		k.t.Fatalf("unwatch of descriptor %d, which this loop does not watch", fd)
	}
	f.watched = nil
}

func (k *fakeKernel) Accept(fd int32) (int32, netip.AddrPort, syscall.Errno) {
	f := k.at(fd)
	switch {
	case k.outOfResources():
		return 0, netip.AddrPort{}, syscall.EMFILE
	case k.oneIn(40):
		return 0, netip.AddrPort{}, []syscall.Errno{syscall.EMFILE, syscall.ECONNABORTED, syscall.EINTR}[k.rnd.IntN(3)]
	case len(f.queue) == 0:
		return 0, netip.AddrPort{}, syscall.EAGAIN
	}
	c := f.queue[0]
	f.queue = f.queue[1:]
	return k.add(c).fd, netip.MustParseAddrPort("192.0.2.1:4000"), 0
}

func (k *fakeKernel) Dial(to *kernel.Target) (int32, syscall.Errno) {
	if !k.dialsSucceed && k.oneIn(60) {
		return 0, []syscall.Errno{syscall.EMFILE, syscall.ENETUNREACH, syscall.ECONNREFUSED}[k.rnd.IntN(3)]
	}
	f := k.onDial(to.Addr.String())
	if f == nil {
		f = &fakeFD{connectErrno: syscall.ECONNREFUSED}
	}
	k.add(f)
	f.connecting = f.connecting || (!k.deterministic && k.rnd.IntN(5) > 0)
	if f.connectErrno != 0 {
		f.connecting = true
	}
	if f.connecting {
		return f.fd, syscall.EINPROGRESS
	}
	return f.fd, 0
}

func (k *fakeKernel) SetOptions(fd int32) { k.at(fd) }

func (k *fakeKernel) SetKeepAlive(fd int32, _ time.Duration) { k.at(fd) }

func (k *fakeKernel) LimitUnsent(fd int32, bytes int) { k.at(fd).unsentLimit = bytes }

func (k *fakeKernel) LockReceiveBuffer(fd int32, _ bool) (time.Duration, bool) {
	f := k.at(fd)
	f.locked = true
	return f.roundTrip, true
}

func (k *fakeKernel) UnlockReceiveBuffer(fd int32) { k.at(fd).locked = false }

func (k *fakeKernel) GrowReceiveBuffer(fd int32, size int) { k.at(fd).receiveBuffer = size }

func (k *fakeKernel) RaiseReceiveBuffer(fd int32, size int) { k.at(fd).receiveBuffer = size }

func (k *fakeKernel) ShrinkReceiveBuffer(fd int32, size int) bool {
	k.at(fd).receiveBuffer = size
	return true
}

func (k *fakeKernel) SocketMemory(fd int32) int {
	return len(k.at(fd).in) + k.at(fd).unacknowledged
}

func (k *fakeKernel) Delivered(fd int32) (int64, time.Duration) {
	f := k.at(fd)
	return f.delivered, k.now.Sub(f.deliveredAt)
}

func (k *fakeKernel) AckNow(fd int32) { k.at(fd) }

func (k *fakeKernel) LocalAddr(int32) netip.AddrPort { return netip.AddrPort{} }

// Unacked returns true at random, regardless of the node, because a real kernel's result may be stale.
func (k *fakeKernel) Unacked(fd int32, _ bool) bool {
	if f := k.at(fd); f.pipe != nil || f.listening || f.connecting {
		k.t.Fatalf("unacked on descriptor %d, which is not a connected socket", fd)
	}
	return k.oneIn(3)
}

func (k *fakeKernel) Silence(fd int32) time.Duration { return k.at(fd).silence }

func (k *fakeKernel) SocketError(fd int32) syscall.Errno {
	f := k.at(fd)
	errno := f.connectErrno
	if f.reset != 0 && errno == 0 {
		errno = f.reset
	}
	return errno
}

func (k *fakeKernel) Recv(fd int32, b []byte) (int, syscall.Errno) {
	f := k.at(fd)
	if len(b) == 0 {
		k.t.Fatalf("recv on descriptor %d with an empty buffer", fd)
	}
	switch {
	case f.pipe != nil || f.listening || f.connecting:
		k.t.Fatalf("recv on descriptor %d, which is not a connected socket", fd)
	case k.oneIn(30):
		return 0, syscall.EINTR
	case f.reset != 0:
		return 0, f.reset
	case len(f.in) > 0:
		n := copy(b, f.in)
		f.in = f.in[n:]
		return n, 0
	case f.eof:
		return 0, 0
	}
	return 0, syscall.EAGAIN
}

func (k *fakeKernel) Send(fd int32, b []byte) (int, syscall.Errno) {
	f := k.at(fd)
	switch {
	case f.pipe != nil || f.listening || f.connecting:
		k.t.Fatalf("send on descriptor %d, which is not a connected socket", fd)
	case len(b) == 0:
		k.t.Fatalf("send on descriptor %d with an empty buffer", fd)
	case f.writeClosed || f.sentLast:
		k.t.Fatalf("send on descriptor %d after its write side was shut down", fd)
	case k.oneIn(30):
		return 0, syscall.EINTR
	case f.reset != 0:
		return 0, syscall.EPIPE
	case f.window == 0:
		f.blocked = true
		return 0, syscall.EAGAIN
	}
	n := min(len(b), f.window)
	f.window -= n
	f.blocked = f.blocked || n < len(b)
	f.out = append(f.out, b[:n]...)
	return n, 0
}

func (k *fakeKernel) Send2(fd int32, a, b []byte) (int, syscall.Errno) {
	return k.Send(fd, slices.Concat(a, b))
}

func (k *fakeKernel) SendAll(all []kernel.Op) {
	if len(all) == 0 || len(all) > maxOutbox {
		k.t.Fatalf("sendAll with %d writes, want 1 to %d", len(all), maxOutbox)
	}
	k.batches = append(k.batches, len(all))
	for i := range all {
		p := &all[i]
		p.N, p.Errno = k.Send(p.FD, p.B)
		if p.Last && p.Errno == 0 && p.N == len(p.B) {
			k.at(p.FD).sentLast = true
		}
	}
}

func (k *fakeKernel) RecvAll(all []kernel.Op) {
	if len(all) == 0 || len(all) > maxPrefetched {
		k.t.Fatalf("recvAll with %d reads, want 1 to %d", len(all), maxPrefetched)
	}
	for i := range all {
		p := &all[i]
		p.N, p.Errno = k.Recv(p.FD, p.B)
	}
}

func (k *fakeKernel) Pipe() (kernel.Pipe, syscall.Errno) {
	if k.oneIn(10) {
		return kernel.Pipe{}, syscall.EMFILE
	}
	p := &fakePipe{size: 4096 << k.rnd.IntN(9)}
	if k.deterministic {
		p.size = kernel.PipeSize
	}
	return kernel.Pipe{R: k.add(&fakeFD{pipe: p}).fd, W: k.add(&fakeFD{pipe: p, write: true}).fd, Size: p.size}, 0
}

func (k *fakeKernel) Splice(from, to int32, n int) (int, syscall.Errno) {
	f := k.at(from)
	t := k.at(to)
	if (f.pipe == nil) == (t.pipe == nil) || (f.pipe != nil && f.write) || (t.pipe != nil && !t.write) || n <= 0 {
		k.t.Fatalf("splice of %d bytes from descriptor %d to %d, want a positive size, one socket and the matching end of a pipe", n, from, to)
	}
	if t.pipe != nil {
		left := t.pipe.size - len(t.pipe.b)
		switch {
		case f.reset != 0:
			return 0, f.reset
		case len(f.in) == 0 && f.eof:
			return 0, 0
		case len(f.in) == 0 || left == 0:
			return 0, syscall.EAGAIN
		}
		n = min(n, left, len(f.in))
		if !k.deterministic {
			n = min(n, 1+k.rnd.IntN(left)) // TCP segments leave a pipe's pages partly empty
		}
		t.pipe.b = append(t.pipe.b, f.in[:n]...)
		f.in = f.in[n:]
		return n, 0
	}
	switch {
	case t.writeClosed:
		k.t.Fatalf("splice to descriptor %d after its write side was shut down", to)
	case t.reset != 0:
		return 0, syscall.EPIPE
	case len(f.pipe.b) == 0:
		return 0, syscall.EAGAIN
	case t.window == 0:
		t.blocked = true
		return 0, syscall.EAGAIN
	}
	m := min(n, len(f.pipe.b), t.window)
	t.blocked = t.blocked || m < min(n, len(f.pipe.b))
	t.window -= m
	t.out = append(t.out, f.pipe.b[:m]...)
	f.pipe.b = f.pipe.b[m:]
	return m, 0
}

func (k *fakeKernel) ShutdownWrite(fd int32) {
	f := k.at(fd)
	f.writeClosed = true
	f.changed = true
}

func (k *fakeKernel) Abort(fd int32) {
	k.at(fd).aborted = true
	k.Close(fd)
}

func (k *fakeKernel) Close(fd int32) {
	f := k.at(fd)
	f.closed = true
	// Closing a socket with unread data sends a reset (RFC 2525, 2.17).
	f.aborted = f.aborted || len(f.in) > 0
	k.fds[fd] = nil
	if f.pipe == nil && !f.listening {
		k.onClose(f)
	}
}

// The following methods act as the remote peer of a connection.

// receive delivers bytes from the peer.
func (f *fakeFD) receive(b []byte) {
	f.in = append(f.in, b...)
	f.changed = true
}

// receiveEOF delivers the peer's FIN.
func (f *fakeFD) receiveEOF() {
	f.eof = true
	f.changed = true
}

// receiveReset delivers a reset.
func (f *fakeFD) receiveReset() {
	f.reset = syscall.ECONNRESET
	f.changed = true
}

// takeOutput reads up to n bytes as the peer.
func (f *fakeFD) takeOutput(n int) []byte {
	n = min(n, len(f.out))
	b := f.out[:n:n]
	f.out = f.out[n:]
	f.window += n
	if f.blocked && n > 0 {
		f.blocked = false
		f.changed = true
	}
	return b
}
