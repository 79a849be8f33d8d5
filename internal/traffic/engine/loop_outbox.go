package engine

import (
	"syscall"

	"roost/internal/traffic/engine/kernel"
)

// When a turn has several events, small writes that complete a message are collected in the outbox
// until the end of the turn. They are then sent with a single system call (kernel/ring_linux.go),
// since a system call costs as much as parsing a request. To all other code, a connection in the
// outbox appears write-blocked (writeBlocked).
//
//	writeBatched    a write that may be deferred
//	addToOutbox     defer the write
//	sendOutbox      send all deferred writes
//	outboxSent      handle the result of each, and continue as after any write

const (
	// maxOutbox is the maximum number of writes per system call. The outbox is also sent after
	// clockEvery events, and after maxOutboxDelay bytes have been read from other connections, so
	// that the first write is delayed by little more than 0.25 ms.
	maxOutbox      = kernel.MaxBatch
	maxOutboxDelay = 256 << 10
	// maxOutboxWrite is the maximum size of a deferred write. Deferring requires a copy, which for
	// larger writes costs more than it saves.
	maxOutboxWrite = 4 << 10
)

// writeBatched is like write, for the last bytes of a message, but may defer the write. If a
// deferred write fails, writeFailed is called.
func (l *loop) writeBatched(c *conn, a, b []byte) syscall.Errno {
	l.batching = l.manyEvents || c.closesAfterResponse()
	errno := l.write(c, a, b)
	l.batching = false
	return errno
}

// closesAfterResponse reports whether the current response is the last data for a client's socket.
// With TLS, an alert follows it.
func (c *conn) closesAfterResponse() bool {
	return c.state == exchanging && c.exchange.Close && c.tls == nil && !c.isStream()
}

// addToOutbox defers a write. It returns false if the write must be done immediately.
func (l *loop) addToOutbox(c *conn, a, b []byte) bool {
	if !l.batching || len(a)+len(b) > maxOutboxWrite || len(l.outbox) == maxOutbox {
		return false
	}
	c.output = l.buffers.Get(len(a) + len(b))
	c.output.B = append(append(c.output.B, a...), b...)
	c.inOutbox = true
	l.outbox = append(l.outbox, c.token())
	return true
}

// sendOutbox sends the deferred writes. A connection appears in the outbox at most once, because
// its further output is buffered behind the deferred write.
func (l *loop) sendOutbox() {
	l.bytesRead = 0
	ops := l.outboxOps[:0]
	for _, t := range l.outbox {
		if c := l.slab.find(t); c != nil && c.inOutbox {
			ops = append(ops, kernel.Op{FD: c.fd, B: c.output.Bytes(), Conn: t, Last: c.closesAfterResponse() && c.exchange.phase == phaseFlushing})
		}
	}
	l.outbox = l.outbox[:0]
	if len(ops) == 0 {
		return
	}
	l.kernel.SendAll(ops)
	for i := range ops {
		// Handling an earlier write may have closed this connection.
		if c := l.slab.find(ops[i].Conn); c != nil && c.inOutbox {
			l.outboxSent(c, ops[i].N, ops[i].Errno)
		}
	}
	clear(ops) // drop the references to the buffers
	l.outboxOps = ops
}

func (l *loop) outboxSent(c *conn, n int, errno syscall.Errno) {
	defer l.recoverPanic(c)
	if errno == 0 {
		l.wrote(c, n)
	}
	if errno == 0 || errno == syscall.EINTR {
		// More output may have been buffered meanwhile, and no writability event will arrive for
		// it.
		errno = l.flush(c)
	}
	switch {
	case errno != 0 && errno != syscall.EAGAIN:
		l.writeFailed(c, errno)
	case !c.writeBlocked():
		l.flushed(c)
	default:
		c.inOutbox = false // the socket is full, so a writability event will follow
		l.watchMemory(c)
	}
}
