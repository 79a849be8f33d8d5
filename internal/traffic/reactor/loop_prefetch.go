package reactor

import "syscall"

// When a turn has several events, small messages are read for many connections by one system call (kernel_ring_linux.go), before the
// first is handled. Each connection finds its bytes when it reads (recvSocket).

const (
	// maxPrefetched is how many connections are read at a time. With more, the first bytes would have left the
	// processor's caches when the last are handled.
	maxPrefetched = clockEvery
	// prefetchSize is how much is read for each: a head, or a small response. A connection that sends more (bulk) is
	// read by itself.
	prefetchSize = 1 << 10
)

// prefetch reads for those connections in events that would read first thing.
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

// awaitsMessage reports whether the connection will read the start of a request or response.
func (c *conn) awaitsMessage() bool {
	switch {
	case c.bulk || c.bridged || c.tls != nil || c.input != nil || c.writeBlocked():
		return false
	case c.state == awaitingRequest, c.state == multiplexing:
		return true
	case c.state == responding:
		return !c.exchange.inResponseBody && !c.exchange.client.writeBlocked()
	}
	return false
}

// recvPrefetched is recv for a connection that was read before.
func (l *loop) recvPrefetched(c *conn, b []byte) (int, syscall.Errno) {
	op := &l.prefetched[c.prefetched-1]
	n := copy(b, op.b[:op.n])
	if op.b, op.n = op.b[n:], op.n-n; op.n == 0 {
		c.prefetched = 0
		c.canRead = op.errno == 0 && (len(op.b) == 0 || c.hup) // there may be more
	}
	return n, op.errno
}

// checkPrefetched makes sure that all was read, before the buffer is used again.
func (l *loop) checkPrefetched() {
	for i := range l.prefetched {
		if c := l.slab.find(l.prefetched[i].conn); c != nil && c.prefetched != 0 {
			l.endUnread(c)
		}
	}
	l.prefetched = l.prefetched[:0]
}

// endUnread ends a connection that would lose bytes, which only a bug can bring about.
func (l *loop) endUnread(c *conn) {
	defer l.recoverPanic(c)
	c.prefetched = 0
	panic("what was read for a connection was not taken")
}
