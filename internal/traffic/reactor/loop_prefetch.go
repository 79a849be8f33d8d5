package reactor

import "syscall"

// When a turn has several events, small messages are read from many connections with a single
// system call (kernel_ring_linux.go) before any of them is handled. recvSocket then returns the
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
func (l *loop) prefetch(events []event) {
	ops := l.prefetched[:0]
	for i := range events {
		ev := &events[i]
		if ev.Events&evIn == 0 || ev.Events&(evHup|evErr|evRdHup) != 0 {
			continue
		}
		t := token{ev.Fd, ev.Pad}
		if c := l.slab.find(t); c != nil && c.awaitsMessage() {
			at := len(ops) * prefetchSize
			ops = append(ops, ioOp{fd: c.fd, b: l.prefetchBuf[at : at+prefetchSize], conn: t})
		}
	}
	l.prefetched = ops
	if len(ops) < 2 {
		return
	}
	l.kernel.recvAll(ops)
	for i := range ops {
		if op := &ops[i]; op.errno != syscall.EINTR && op.errno != syscall.EAGAIN {
			l.slab.find(op.conn).prefetched = uint8(i + 1)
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
	n := copy(b, op.b[:op.n])
	op.b, op.n = op.b[n:], op.n-n
	if op.n == 0 {
		c.prefetched = 0
		c.canRead = op.errno == 0 && (len(op.b) == 0 || c.hup) // the socket may have more
	}
	return n, op.errno
}

// checkPrefetched verifies that all prefetched data was consumed before the buffer is reused.
func (l *loop) checkPrefetched() {
	for i := range l.prefetched {
		if c := l.slab.find(l.prefetched[i].conn); c != nil && c.prefetched != 0 {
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
