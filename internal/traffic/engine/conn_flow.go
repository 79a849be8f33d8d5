package engine

import (
	"math"
	"time"

	"roost/internal/traffic/engine/kernel"
	"roost/internal/traffic/engine/sockbuf"
)

// This file applies the levels of package sockbuf to sockets. A slow transfer thus holds one default receive buffer, a
// piece in this process, and little more than a piece in the socket to which it is sent.

// sizing states what decides the size of a socket's receive buffer.
type sizing uint8

const (
	byKernel sizing = iota
	byLevel         // the peer is near
	// awaitingMemory is for a near peer that began while memory was tight. Its buffer keeps its first size, which may be
	// small, until the transfer is fast or the default size fits.
	awaitingMemory
	// onProbation keeps the buffer of a distant peer at its first size, because many transfers compete for memory. The
	// kernel takes over once the transfer is fast, or once the buffer limits it after probationTime.
	onProbation
	largeBuffer // see http_large_buffer.go
	fixedSize   // as for a unix socket, whose sender decides
)

// probationTime is long enough to fill the buffers on the way to a slow reader.
const probationTime = 500 * time.Millisecond

// readLimit returns the most that one read may take from c's socket.
func (c *conn) readLimit() int {
	if !c.inflow.Begun() {
		return sockbuf.FirstBytes
	}
	return c.inflow.Level.Piece()
}

// beforeRead lowers the level of a socket that has been read slowly. Its buffer can shrink only while it is full.
func (l *loop) beforeRead(c *conn) {
	m := &c.inflow
	if m.Level == sockbuf.Slow {
		return
	}
	want := m.Add(0, l.now)
	wasIdle := c.state == awaitingRequest || (c.state == responding && c.exchange.phase == phaseResponseHead)
	if want >= m.Level || wasIdle {
		return
	}
	if c.sizing != byLevel || l.kernel.ShrinkReceiveBuffer(c.fd, want.Buffer()) {
		m.Level = want
	}
}

// noteRead accounts for n bytes from c's socket. emptied is true if it had no more.
func (l *loop) noteRead(c *conn, n int, emptied bool) {
	l.bytesRead += n
	m := &c.inflow
	if !m.Begun() {
		if m.AddFirst(n) {
			l.beginInflow(c)
		}
		return
	}
	if c.sizing == awaitingMemory && l.fitsDefaultBuffers() {
		c.sizing = byLevel
		l.kernel.GrowReceiveBuffer(c.fd, sockbuf.Slow.Buffer())
	}
	if want := m.Add(n, l.now); want > m.Level && l.mayGrow(want) {
		m.Level = want
		if c.sizing == byLevel || c.sizing == awaitingMemory {
			c.sizing = byLevel
			l.kernel.GrowReceiveBuffer(c.fd, want.Buffer())
		}
	}
	if c.sizing == onProbation && l.mayGrow(sockbuf.Slow) {
		l.checkProbation(c, emptied)
	}
}

func (l *loop) checkProbation(c *conn, emptied bool) {
	limitsRate := func(buffer int) bool {
		roundTrip := time.Duration(c.roundTripMillis) * time.Millisecond
		return emptied && l.now.Sub(c.created) >= probationTime && c.inflow.FillsWindow(buffer, roundTrip)
	}
	needsMore := c.inflow.Level > sockbuf.Slow || limitsRate(sockbuf.Slow.Buffer())
	switch {
	case needsMore && l.mayGrow(sockbuf.Fast):
		// The kernel grows a buffer only after a new record of bytes in a round trip, so make room for one.
		l.kernel.GrowReceiveBuffer(c.fd, sockbuf.Fast.Buffer())
		l.leaveToKernel(c)
	case limitsRate(kernel.SmallBuffer):
		l.kernel.GrowReceiveBuffer(c.fd, sockbuf.Slow.Buffer())
	}
}

func (l *loop) beginInflow(c *conn) {
	c.inflow.Begin(l.now)
	if c.state == multiplexing { // it is always read at once, and its windows limit its streams
		return
	}
	tight := l.engine.transfersTight.Load()
	roundTrip, locked := l.kernel.LockReceiveBuffer(c.fd, tight)
	if !locked {
		if roundTrip == 0 {
			c.sizing = fixedSize
		}
		return
	}
	if !tight {
		l.kernel.GrowReceiveBuffer(c.fd, sockbuf.Slow.Buffer()) // it may have started small
	}
	switch {
	case roundTrip < sockbuf.Distant && tight:
		c.sizing = awaitingMemory
	case roundTrip < sockbuf.Distant:
		c.sizing = byLevel
	case tight || l.transfersCompete():
		c.sizing = onProbation
		c.roundTripMillis = uint8(min(roundTrip.Milliseconds(), math.MaxUint8))
	default:
		l.leaveToKernel(c)
	}
}

func (l *loop) leaveToKernel(c *conn) {
	c.sizing = byKernel
	l.kernel.UnlockReceiveBuffer(c.fd)
}

// maxSessionUnsent limits the unsent bytes in the socket of a client's HTTP/2 session, because every later
// response queues behind them.
const maxSessionUnsent = 128 << 10

// beforeWrite accounts for n bytes for c's socket.
func (l *loop) beforeWrite(c *conn, n int) {
	m := &c.outflow
	if units := int(c.unwatched) + 1 + n>>8; units < minTransfer>>8 {
		c.unwatched = uint8(units)
	} else {
		c.unwatched = 0
		l.watchMemory(c)
	}
	if !m.Begun() {
		if m.AddFirst(n) {
			m.Begin(l.now)
			l.limitUnsent(c)
		}
		return
	}
	if want := m.Add(n, l.now); want < m.Level || (want > m.Level && l.mayGrow(want)) {
		m.Level = want
		l.limitUnsent(c)
	}
}

func (l *loop) limitUnsent(c *conn) {
	limit := c.outflow.Level.Piece()
	if c.state == multiplexing && !c.toNode {
		limit = min(limit, maxSessionUnsent)
	}
	if c.holdsResponse() && !l.transfersCompete() && !l.engine.transfersTight.Load() {
		limit = grownBuffer // lets a short upload end before the node begins to read
	}
	l.kernel.LimitUnsent(c.fd, limit)
}

// stillDelivers returns the bytes that c's peer has acknowledged, and how much of a send timeout is left since data last
// flowed to it. A socket becomes writable only after it has sent up to 80 KiB, which can take longer on a slow link.
func (l *loop) stillDelivers(c *conn, timeout time.Duration) (delivered int64, left time.Duration) {
	if c.isStream() {
		return 0, 0
	}
	delivered, ago := l.kernel.Delivered(c.fd)
	if delivered == 0 {
		return 0, 0
	}
	return delivered, timeout - ago
}

// hasSlowReader reports whether a stream from a near peer goes to a socket that has not shown a high rate. The first
// bytes only fill the buffers on the way, so their speed is no reason to grow the stream's window.
func (st *stream) hasSlowReader() bool {
	reader := st.conn.node()
	if st.conn.toNode {
		reader = st.conn.client()
	}
	if reader == nil || reader.socket() == nil || st.session.roundTrip >= sockbuf.Distant {
		return false
	}
	return reader.socket().outflow.Level == sockbuf.Slow
}
