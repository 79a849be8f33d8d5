package reactor

import (
	"net/netip"
	"syscall"

	"roost"
	"roost/internal/traffic/proxy"
)

// conn is a client's connection, or one to a node. There may be a million idle ones, so it is small: what a request
// needs is in its exchange, and an idle connection holds no buffer.
type conn struct {
	fd    int32 // noSocket: it is a stream
	index int32 // in the slab
	gen   int32 // so that an event of an earlier connection at this index is not taken for ours
	state state

	toNode          bool
	canRead         bool  // there may be something to read
	hup             bool  // the other side has closed, or the connection broke: a short read does not mean that nothing is left
	closed          bool  // its place in the slab is free after this turn
	requeued        bool  // in the run queue
	served          bool  // has carried an exchange
	closeAfterFlush bool  // closes as soon as output is empty
	counted         bool  // among its listener's connections; one over the limit is not
	writeClosed     bool  // nothing more will be sent
	eof             bool  // nothing more will come (of a tunnel)
	bulk            bool  // the last read was large, and the next is likely to be
	inOutbox        bool  // output waits in the outbox, and nothing of it was sent
	bridged         bool  // its socket leads to another balancer, by one of loop.bridges
	prefetched      uint8 // 1 + the index in loop.prefetched of what was read for it; 0: nothing

	// In the timer wheel (loop_wheel.go).
	inWheel    bool
	slot       coarse
	prev, next int32 // 1 + the index of another connection; 0: none
	deadline   int64 // 0: none

	input    *buffer // bytes that were read and not used yet
	output   *buffer // unsent output
	pipe     *pipe   // unsent output that comes before it, and never was in our memory; nil: none
	exchange *exchange
	tunnel   *tunnel
	tls      *tlsConn // nil: clear text
	stream   *stream  // of HTTP/2: the one that it is, or number 0 of its session

	// Of a client's connection.
	listener    *listener
	clientAddr  address     // of the socket, or from the PROXY header
	proxyHeader *proxy.Peer // what the PROXY header said; nil: there was none

	created int64

	// Of a connection to a node.
	idleConns *idleConns
	idleSince coarse
	listIndex int32  // in idleConns, or among the node's tunnels
	keepAlive uint16 // seconds that the node keeps it open when idle; 0: it did not say

	clientPort uint16
	discarded  int32 // bytes that a lingering client has sent; while it is peeking, its proxy.SearchCost
}

// state is what a connection does at the moment, which decides what an event means.
type state uint8

const (
	// Of clients.
	awaitingRequest state = iota
	readingHead
	exchanging // from the request's head to the end of the response
	lingering  // the response is out; what still comes is thrown away
	handshaking
	handshakeQueued // too many TLS handshakes are under way
	peeking         // reads the first bytes of a TCP connection, or a PROXY header

	tunneling    // bytes go both ways
	multiplexing // it is a session of HTTP/2

	// Of nodes.
	idle
	connecting
	responding
)

// address is an IP address in 16 bytes, where a netip.Addr takes 24. No client comes from "::", which here means none.
type address [16]byte

func addressOf(a netip.Addr) address {
	if !a.IsValid() {
		return address{}
	}
	return a.As16()
}

func (a address) addr() netip.Addr {
	if a == (address{}) {
		return netip.Addr{}
	}
	return netip.AddrFrom16(a).Unmap()
}

// slab holds a loop's connections, in chunks that never move. The place of a closed connection is used again in the
// next turn; events that come late for it are known by their generation.
type slab struct {
	chunks   []*[slabChunk]conn
	freeList []int32
	closed   []int32 // in this turn
	used     int
}

// slabChunk is how many connections fit into 32 KiB, the largest piece of memory that Go does not round up. A test
// checks it.
const slabChunk = 195

// take returns a new connection.
func (s *slab) take() *conn {
	if len(s.freeList) == 0 {
		base := int32(len(s.chunks) * slabChunk)
		chunk := new([slabChunk]conn)
		s.chunks = append(s.chunks, chunk)
		for i := int32(slabChunk - 1); i >= 0; i-- {
			chunk[i].index = base + i
			s.freeList = append(s.freeList, base+i)
		}
	}
	c := s.at(s.freeList[len(s.freeList)-1])
	s.freeList = s.freeList[:len(s.freeList)-1]
	s.used++
	*c = conn{index: c.index, gen: c.gen + 1}
	return c
}

func (s *slab) at(i int32) *conn { return &s.chunks[i/slabChunk][i%slabChunk] }

// find returns the connection that t names, or nil if it is closed.
func (s *slab) find(t token) *conn {
	if t.index < 0 || int(t.index) >= len(s.chunks)*slabChunk {
		return nil
	}
	if c := s.at(t.index); c.gen == t.gen && !c.closed {
		return c
	}
	return nil
}

func (s *slab) free(c *conn) {
	c.closed = true
	s.used--
	s.closed = append(s.closed, c.index)
}

// recycle ends a turn: the places of connections that it closed can be used again.
func (s *slab) recycle() {
	for _, i := range s.closed {
		c := s.at(i)
		*c = conn{index: i, gen: c.gen, closed: true} // an unused place keeps nothing alive
		s.freeList = append(s.freeList, i)
	}
	s.closed = s.closed[:0]
}

// all calls f for each open connection. f may close any.
func (s *slab) all(f func(*conn)) {
	for _, chunk := range s.chunks {
		for i := range chunk {
			if c := &chunk[i]; !c.closed && c.gen != 0 {
				f(c)
			}
		}
	}
}

func (c *conn) token() token { return token{c.index, c.gen} }

// settings returns those of the connection's listener.
func (c *conn) settings(s *roost.Snapshot) *roost.ListenerSettings { return c.listener.settings(s) }

// recv reads plaintext into b. 0 bytes without an errno are the end; after EAGAIN an event follows when there is more.
func (l *loop) recv(c *conn, b []byte) (int, syscall.Errno) {
	if c.isStream() {
		return l.recvStream(c, b)
	}
	if c.tls != nil {
		return c.tls.recv(l, c, b)
	}
	return l.recvSocket(c, b)
}

// recvSocket is recv below TLS.
func (l *loop) recvSocket(c *conn, b []byte) (int, syscall.Errno) {
	if c.prefetched != 0 {
		return l.recvPrefetched(c, b)
	}
	n, errno := l.recvKernel(c, b)
	switch {
	case errno == syscall.EINTR:
		return l.recvSocket(c, b)
	case errno != 0:
		c.canRead = false
	case n < len(b) && !c.hup:
		c.canRead = false // out-of-band data also shortens a read, but brings another event
	}
	return n, errno
}

func (l *loop) recvKernel(c *conn, b []byte) (int, syscall.Errno) {
	n, errno := l.kernel.recv(c.fd, b)
	if l.bytesRead += n; n == 0 && errno == 0 && c.bridged && l.bridges[c.index].broke.Load() {
		return 0, syscall.ECONNRESET
	}
	return n, errno
}

// readInput reads once, and returns all bytes that are there to be used: those of earlier reads (saveInput) and the new
// ones. They stay valid until the next read. limit is how large the buffer of unused bytes may grow.
func (l *loop) readInput(c *conn, limit int) ([]byte, syscall.Errno) {
	return l.readInputUpTo(c, limit, readBufSize)
}

// readInputUpTo is readInput with a read of at most size bytes.
func (l *loop) readInputUpTo(c *conn, limit, size int) ([]byte, syscall.Errno) {
	if c.input == nil {
		n, errno := l.recv(c, l.readBuf[:min(size, len(l.readBuf))])
		if errno == 0 && n == 0 {
			return nil, errEnd
		}
		return l.readBuf[:n], errno
	}
	in := c.input
	in.grow(l, min(limit, 2*len(in.bytes())))
	n, errno := l.recv(c, in.b[len(in.b):cap(in.b)])
	if errno == 0 && n == 0 {
		errno = errEnd
	}
	in.b = in.b[:len(in.b)+n]
	return in.bytes(), errno
}

// readAgain has the next read look for the last words of a connection that broke, without waiting for their event.
func (c *conn) readAgain() {
	if c.canRead, c.hup = true, true; c.tls != nil {
		c.tls.socket.drained = false
	}
}

// errEnd is what readInput returns at the end of the other side's data. No read gives this errno.
const errEnd = syscall.ENOMSG

// input returns the bytes that were read and not used yet.
func (l *loop) input(c *conn) []byte {
	if c.input == nil {
		return nil
	}
	return c.input.bytes()
}

// saveInput keeps b, the bytes that nothing has used yet, for later. They replace what was saved before; b may be the
// end of that.
func (l *loop) saveInput(c *conn, b []byte) {
	switch {
	case len(b) == 0:
		l.freeInput(c)
	case c.input != nil && c.input.endsWith(b):
		c.input.off = len(c.input.b) - len(b)
	default:
		l.freeInput(c)
		c.input = l.buffers.get(len(b))
		c.input.b = append(c.input.b, b...)
	}
}

func (l *loop) freeInput(c *conn) {
	if c.input != nil {
		l.buffers.put(c.input)
		c.input = nil
	}
}

// write sends a and then b. What the socket does not take becomes unsent output, which goes out before anything else:
// the caller should stop reading what it writes here while writeBlocked. An errno means that the connection broke.
func (l *loop) write(c *conn, a, b []byte) syscall.Errno {
	if c.isStream() {
		return l.writeStream(c, a, b)
	}
	if c.tls != nil {
		return c.tls.send(l, c, a, b)
	}
	return l.writeSocket(c, a, b)
}

// writeSocket is write below TLS.
func (l *loop) writeSocket(c *conn, a, b []byte) syscall.Errno {
	if c.writeBlocked() {
		c.output = l.buffers.reserve(c.output, len(a)+len(b))
		c.output.b = append(append(c.output.b, a...), b...)
		return 0
	}
	if l.addToOutbox(c, a, b) {
		return 0
	}
	var n int
	var errno syscall.Errno
	switch {
	case len(a) == 0:
		n, errno = l.kernel.send(c.fd, b)
	case len(b) == 0:
		n, errno = l.kernel.send(c.fd, a)
	default:
		n, errno = l.kernel.send2(c.fd, a, b)
	}
	if errno == syscall.EINTR {
		return l.writeSocket(c, a, b)
	}
	if errno != 0 && errno != syscall.EAGAIN {
		return errno
	}
	if n == len(a)+len(b) {
		return 0
	}
	c.output = l.buffers.get(len(a) + len(b) - n)
	if n < len(a) {
		c.output.b = append(append(c.output.b, a[n:]...), b...)
	} else {
		c.output.b = append(c.output.b, b[n-len(a):]...)
	}
	return 0
}

// flush sends unsent output. If some is left, an event follows when the socket takes more.
func (l *loop) flush(c *conn) syscall.Errno {
	if c.isStream() {
		return l.flushStream(c)
	}
	if c.pipe != nil {
		if errno := l.flushPipe(c); errno != 0 || c.pipe != nil {
			return errno
		}
	}
	for c.output != nil {
		n, errno := l.kernel.send(c.fd, c.output.bytes())
		switch {
		case errno == syscall.EAGAIN:
			return 0
		case errno == syscall.EINTR:
			continue
		case errno != 0:
			return errno
		}
		l.wrote(c, n)
	}
	return 0
}

// wrote removes n bytes that the socket has taken from the output.
func (l *loop) wrote(c *conn, n int) {
	c.inOutbox = false
	if c.output.off += n; c.output.off == len(c.output.b) {
		l.buffers.put(c.output)
		c.output = nil
	}
}

// unsent returns how many bytes wait for the socket.
func (c *conn) unsent() (n int) {
	if c.output != nil {
		n = len(c.output.bytes())
	}
	if c.pipe != nil {
		n += c.pipe.n
	}
	return n
}

// writeBlocked reports whether there is unsent output.
func (c *conn) writeBlocked() bool { return c.output != nil || c.pipe != nil }

// freeOutput drops unsent output.
func (l *loop) freeOutput(c *conn) {
	c.inOutbox = false
	if c.output != nil {
		l.buffers.put(c.output)
		c.output = nil
	}
	if c.pipe != nil {
		l.pipes.put(l, c.pipe)
		c.pipe = nil
	}
}

// shutdownWrite tells the other side that no more will come. There must be no unsent output.
func (l *loop) shutdownWrite(c *conn) {
	if c.isStream() {
		l.shutdownStream(c.stream)
		return
	}
	l.kernel.shutdownWrite(c.fd)
}

// unacked reports whether the machine at the other end acknowledges nothing that is sent to it.
func (l *loop) unacked(c *conn, suspect bool) bool {
	if c = c.socket(); c != nil && c.bridged {
		return l.bridges[c.index].unacked(suspect)
	}
	return c != nil && l.kernel.unacked(c.fd, suspect)
}

// close closes a connection in order. The caller ends its exchange or tunnel.
func (l *loop) close(c *conn) {
	if c.tls != nil && !c.closed && !c.writeBlocked() {
		c.tls.closeNotify(l, c)
	}
	l.closeWith(c, l.kernel.close)
}

// abort closes a connection with a reset, so that what was sent does not look complete.
func (l *loop) abort(c *conn) {
	if c.bridged && !c.closed {
		l.bridges[c.index].abort()
	}
	l.closeWith(c, l.kernel.abort)
}

func (l *loop) closeWith(c *conn, closeFD func(int32)) {
	if c.closed {
		return
	}
	if c.tls != nil {
		c.tls.abandon()
	}
	if c.isStream() {
		l.closeStream(c)
	} else {
		closeFD(c.fd)
		l.engine.descriptors.open.Add(-1)
	}
	if c.bridged {
		l.bridges[c.index].release()
		delete(l.bridges, c.index)
	}
	l.release(c)
}

// release frees a connection whose socket is closed.
func (l *loop) release(c *conn) {
	l.unlink(c)
	l.freeInput(c)
	l.freeOutput(c)
	if c.idleConns != nil && c.state == idle {
		c.idleConns.remove(l, c)
	}
	if ln := c.listener; ln != nil {
		l.clientCount.Add(-1)
		ln.connClosed(c.counted)
	}
	l.slab.free(c)
}

// socketAddr returns the address of our side of the socket.
func (l *loop) socketAddr(c *conn) netip.AddrPort { return l.kernel.localAddr(c.fd) }
