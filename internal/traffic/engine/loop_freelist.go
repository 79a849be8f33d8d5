package engine

import "unsafe"

// fullFreeLists is roughly the memory of a loop whose free lists are at their limits.
const fullFreeLists = 56 << 20

// freeListDivisor returns the number by which the limits of free lists are divided, so that those of
// all loops fit into a third of the memory. A memory of 0 is unlimited.
func freeListDivisor(loops int, memory int64) int {
	if memory == 0 {
		return 1
	}
	return 1 + int(3*fullFreeLists*int64(loops)/memory)
}

// minTLSState is the memory of a TLS connection that has carried only small messages.
const minTLSState = 4 << 10

// noteTLSFreed counts the TLS state of a long-lived connection that is being closed. A short-lived
// one needs no report, because its recent allocation already leads to a collection.
func (l *loop) noteTLSFreed(c *conn) {
	if l.now.Sub(c.created) > sweepEvery {
		l.freedTLS += minTLSState
	}
}

// trimFreeLists releases the memory that the loop has not needed since the last call. It also closes
// the empty pipes, because Linux gives all loops together only 256 of full size.
func (l *loop) trimFreeLists() {
	l.pipes.close(l)
	bytes := l.freedTLS + l.slab.trim() + l.buffers.Trim()
	l.freedTLS = 0
	bytes += l.freeReadBufs.Trim() * readBufSize
	bytes += l.freeExchanges.Trim() * int(unsafe.Sizeof(exchange{}))
	bytes += l.freeCompressions.Trim() * int(unsafe.Sizeof(compression{}))
	bytes += l.freeStreams.Trim() * int(unsafe.Sizeof(stream{}))
	bytes += l.freeTCPSessions.Trim() * int(unsafe.Sizeof(tcpSession{}))
	if bytes > 0 {
		l.engine.opts.Freed(bytes)
	}
}
