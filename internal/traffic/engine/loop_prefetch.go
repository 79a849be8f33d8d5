package engine

import (
	"syscall"

	"roost/internal/traffic/engine/kernel"
)

// When a turn has several events, small messages are read from many connections with a single
// system call (kernel/ring_linux.go) before any of them is handled. recvSocket then returns the
// prefetched bytes.

const (
	// maxPrefetched is the maximum number of connections read in one batch. With more, the data
	// would be evicted from the CPU caches before it is handled.
	maxPrefetched = clockEvery
	// prefetchSize is the number of bytes read per connection, enough for a head or a small
	// response. Connections that send more (conn.bulk) are read individually.
	prefetchSize = 1 << 10
)

// prefetch reads ahead for those connections in events whose handler would begin with a read.
func (l *loop) prefetch(events []kernel.Event) {
	ops := l.prefetched[:0]
	for i := range events {
		ev := &events[i]
		if ev.Events&kernel.EvIn == 0 || ev.Events&(kernel.EvHup|kernel.EvErr|kernel.EvRdHup) != 0 {
			continue
		}
		t := kernel.Token{Index: ev.Fd, Gen: ev.Pad}
		if c := l.slab.find(t); c != nil && c.awaitsMessage() {
			at := len(ops) * prefetchSize
			ops = append(ops, kernel.Op{FD: c.fd, B: l.prefetchBuf[at : at+prefetchSize], Conn: t})
		}
	}
	l.prefetched = ops
	if len(ops) < 2 {
		return
	}
	l.kernel.RecvAll(ops)
	for i := range ops {
		if op := &ops[i]; op.Errno != syscall.EINTR && op.Errno != syscall.EAGAIN {
			l.slab.find(op.Conn).prefetched = uint8(i + 1)
		}
	}
}

// awaitsMessage reports whether the connection's next read is the start of a request or response.
func (c *conn) awaitsMessage() bool {
	switch {
	case c.bulk || c.bridged || c.tls != nil || c.input != nil || c.writeBlocked():
		return false
	case c.state == awaitingRequest, c.state == multiplexing:
		return true
	case c.state == responding:
		return c.exchange.phase != phaseResponseBody && !c.exchange.client.writeBlocked()
	}
	return false
}

// recvPrefetched is recv for a connection that has prefetched data.
func (l *loop) recvPrefetched(c *conn, b []byte) (int, syscall.Errno) {
	op := &l.prefetched[c.prefetched-1]
	n := copy(b, op.B[:op.N])
	op.B = op.B[n:]
	op.N = op.N - n
	if op.N == 0 {
		c.prefetched = 0
		c.canRead = op.Errno == 0 && (len(op.B) == 0 || c.hup) // the socket may have more
	}
	return n, op.Errno
}

// checkPrefetched verifies that all prefetched data was consumed before the buffer is reused.
func (l *loop) checkPrefetched() {
	for i := range l.prefetched {
		if c := l.slab.find(l.prefetched[i].Conn); c != nil && c.prefetched != 0 {
			l.endUnread(c)
		}
	}
	l.prefetched = l.prefetched[:0]
}

// endUnread aborts a connection whose prefetched data would be lost. That can only result from a
// bug.
func (l *loop) endUnread(c *conn) {
	defer l.recoverPanic(c)
	c.prefetched = 0
	panic("prefetched input of a connection was not consumed")
}
