package reactor

import "syscall"

// When a turn has several events, small writes that end a message wait in the outbox until the turn is over. Then they
// go out by one system call (kernel_ring_linux.go), which costs as much as parsing a request. For all other code it is as if the
// socket had not taken the output yet (writeBlocked).
//
//	writeBatched    write that may wait
//	addToOutbox     it does
//	sendOutbox      send them all
//	outboxSent      for each: handle errors, and continue as after any write

const (
	// maxOutbox is how many writes go out by one call. The outbox is also sent after clockEvery events, and after
	// maxOutboxDelay bytes of other connections, so that the first write waits for little more than a quarter of a
	// millisecond.
	maxOutbox      = 64
	maxOutboxDelay = 256 << 10
	// maxOutboxWrite is the largest write that waits. It is copied, which costs more than it saves for larger ones.
	maxOutboxWrite = 4 << 10
)

// ioOp is one of several sends or reads that go to the kernel together, and its result.
type ioOp struct {
	fd    int32
	b     []byte
	n     int
	errno syscall.Errno
	conn  token
}

// writeBatched is write for the end of a message. If the connection breaks later, writeFailed is called.
func (l *loop) writeBatched(c *conn, a, b []byte) syscall.Errno {
	l.batching = l.manyEvents
	errno := l.write(c, a, b)
	l.batching = false
	return errno
}

// addToOutbox reports false if the write must not wait.
func (l *loop) addToOutbox(c *conn, a, b []byte) bool {
	if !l.batching || len(a)+len(b) > maxOutboxWrite || len(l.outbox) == maxOutbox {
		return false
	}
	c.output = l.buffers.get(len(a) + len(b))
	c.output.b = append(append(c.output.b, a...), b...)
	c.inOutbox = true
	l.outbox = append(l.outbox, c.token())
	return true
}

// sendOutbox sends what waits in the outbox. A connection is in it once at most, because nothing else is sent for it
// meanwhile.
func (l *loop) sendOutbox() {
	l.bytesRead = 0
	ops := l.outboxOps[:0]
	for _, t := range l.outbox {
		if c := l.slab.find(t); c != nil && c.inOutbox {
			ops = append(ops, ioOp{fd: c.fd, b: c.output.bytes(), conn: t})
		}
	}
	l.outbox = l.outbox[:0]
	if len(ops) == 0 {
		return
	}
	l.kernel.sendAll(ops)
	for i := range ops {
		if c := l.slab.find(ops[i].conn); c != nil && c.inOutbox { // one before it may have ended it
			l.outboxSent(c, ops[i].n, ops[i].errno)
		}
	}
	clear(ops) // or it would keep buffers in memory
	l.outboxOps = ops
}

func (l *loop) outboxSent(c *conn, n int, errno syscall.Errno) {
	defer l.recoverPanic(c)
	if errno == 0 {
		l.wrote(c, n)
	}
	if errno == 0 || errno == syscall.EINTR {
		errno = l.flush(c) // more may have been written meanwhile, and no event says that the socket takes it
	}
	switch {
	case errno != 0 && errno != syscall.EAGAIN:
		l.writeFailed(c, errno)
	case !c.writeBlocked():
		l.flushed(c)
	default:
		c.inOutbox = false // the socket is full, and an event follows
	}
}
