package engine

import (
	"errors"
	"slices"
	"sync/atomic"
	"time"

	"roost/internal/core"
	"roost/internal/core/mono"
	"roost/internal/traffic/engine/kernel"
	"roost/internal/traffic/engine/sockbuf"
	"roost/internal/traffic/protocol/h1"
)

// The buffers of sockets count against the memory limit of a container, and the kernel kills the process before it
// refuses them. So each loop measures its transfers, in the kernel and in the process. Their budget is 5/8 of
// Options.TotalMemory, less the memory of the Go runtime and of the sockets themselves.
// That counts the process's buffers twice, which allows for garbage.
//
//   - Above half of the budget, no level or window grows (conn_flow.go). Readers that seem to be gone time out
//     early, unless their send timeout allows long pauses. Nothing is refused yet, so status lists no problem.
//   - Above the budget, new uploads and downloads with a large Content-Length get a 503. Other requests pass.
//     Readers that seem to be gone are cut off until the rest fits, however long their send timeout is.
//   - Above 9/8 of it, transfers are reset until they fit: paused ones first, then stalled ones that are unusually
//     large, then the newest. One whose data is all on its way first gets a second to deliver it.

// transferMemory is a loop's accounting of transfers.
type transferMemory struct {
	watched []transfer   // oldest first
	held    atomic.Int64 // their bytes at the last measurement
	changed int64        // estimate for those that have begun or ended since
	dueAt   mono.Time    // time of the next measurement
}

// transfer is a client's connection or stream, together with its connection to a node.
type transfer struct {
	client kernel.Token
	bytes  int64
	since  mono.Time // when it began to hold data
}

// accounting is the state of a client in its loop's transferMemory.
type accounting uint8

const (
	notWatched accounting = iota
	isWatched
	wasShed // reset for lack of memory
)

const (
	// largeBody is the length from which a body may be refused.
	largeBody = 128 << 10
	// minTransfer is the memory below which a transfer is not watched.
	minTransfer = 16 << 10
	// emptySocket is the kernel's memory for a socket without data.
	emptySocket = 4 << 10
	// grownBuffer is the size to which most kernels grow a receive buffer by default.
	grownBuffer = 6 << 20

	// deliveryTime is how long a message may wait for its acknowledgment before its connection can be reset.
	deliveryTime = time.Second
	// A reader that takes no data has paused after pausedAfter, and seems to be gone after goneAfter.
	pausedAfter = 5 * time.Second
	goneAfter   = 30 * time.Second
	// usualSendTimeout is the default for HTTP.
	usualSendTimeout = time.Minute

	// A measurement takes about 2 µs for each transfer. The pause keeps that below 1 % of the time.
	measureEvery     = 100 * time.Millisecond
	pausePerTransfer = 200 * time.Microsecond
)

var errTransferMemory = errors.New("transfers are at their memory limit")

// watchMemory adds the transfer to which c belongs, because it may begin to hold data.
func (l *loop) watchMemory(c *conn) {
	client := c.client()
	m := &l.transfers
	if client.accounting != notWatched || client.toNode || l.engine.opts.TotalMemory == 0 {
		return
	}
	client.accounting = isWatched
	m.watched = append(m.watched, transfer{client: client.token(), since: l.now})
	level := client.inflow.Level
	if node := client.node(); node != nil {
		level = max(level, node.inflow.Level)
	}
	m.changed += int64(2 * level.Buffer())
}

// client returns the client that a node connection serves, or else c.
func (c *conn) client() *conn {
	switch {
	case c.toNode && c.exchange != nil:
		return c.exchange.client
	case c.toNode && c.tunnel != nil:
		return c.tunnel.client
	}
	return c
}

// node returns the node connection of a client, or nil.
func (c *conn) node() *conn {
	switch {
	case c.exchange != nil:
		return c.exchange.node
	case c.tunnel != nil:
		return c.tunnel.node
	}
	return nil
}

// memoryOf returns the bytes in the buffers, the pipe and the socket of c, which may be nil.
func (l *loop) memoryOf(c *conn) int64 {
	if c == nil || c.closed {
		return 0
	}
	n := c.buffered()
	if c.pipe != nil {
		n += c.pipe.N
	}
	if !c.isStream() && !l.engine.opts.TotalOmitsSockets {
		n += l.kernel.SocketMemory(c.fd)
	}
	if ex := c.exchange; ex != nil && !c.toNode {
		n += ex.upload.memory()
	}
	return int64(n)
}

// checkTransfers measures the transfers when that is due, and resets some if they are far above their budget.
func (l *loop) checkTransfers() {
	m := &l.transfers
	e := l.engine
	isDue := l.now >= m.dueAt || m.changed*int64(len(e.loops)) >= e.opts.TotalMemory/32
	if !isDue || (len(m.watched) == 0 && !e.transfersTight.Load() && !e.transfersFull.Load()) {
		return
	}
	own := l.measureTransfers()
	all := e.heldByTransfers()
	budget := e.opts.TotalMemory / 8 * 5
	if leastBudget := e.opts.TotalMemory / 8; all > leastBudget/2 && e.opts.MemoryInUse != nil {
		budget = max(budget-e.opts.MemoryInUse()-e.heldBySockets(), leastBudget)
	}
	if all > budget/2 {
		own -= l.timeOutGoneReaders()
		all = e.heldByTransfers()
	}
	if all > budget {
		want := int64(float64(all-budget) / float64(all) * float64(own))
		want = l.shedWhere(want, func(c *conn, t transfer) bool { return l.hasPaused(c, t, goneAfter) })
		if all > budget/8*9 {
			l.shedTransfers(want)
		}
	}
	e.transfersTight.Store(all > budget/2)
	e.transfersFull.Store(all > budget)
}

func (l *loop) measureTransfers() (sum int64) {
	m := &l.transfers
	kept := m.watched[:0]
	for _, t := range m.watched {
		c := l.slab.find(t.client)
		if c == nil {
			continue
		}
		t.bytes = l.memoryOf(c) + l.memoryOf(c.node())
		if t.bytes < minTransfer && !c.isStalled() {
			c.accounting = notWatched
			continue
		}
		kept = append(kept, t)
		sum += t.bytes
	}
	m.watched = kept
	m.changed = 0
	m.held.Store(sum)
	m.dueAt = l.now.Add(max(measureEvery, time.Duration(len(kept))*pausePerTransfer))
	return sum
}

func (e *Engine) heldByTransfers() (n int64) {
	for _, l := range e.loops {
		n += l.transfers.held.Load()
	}
	return n
}

// heldBySockets returns the memory that all sockets take without their data.
func (e *Engine) heldBySockets() int64 {
	if e.opts.TotalOmitsSockets {
		return 0
	}
	return e.descriptors.open.Load() * emptySocket
}

// timeOutGoneReaders ends the transfers whose readers seem to be gone and may not pause for long. It returns their bytes.
func (l *loop) timeOutGoneReaders() (freed int64) {
	m := &l.transfers
	for _, t := range m.watched {
		if c := l.slab.find(t.client); c != nil && t.bytes > minTransfer && !c.mayPauseLong() && l.hasPaused(c, t, goneAfter) {
			l.timeOutReader(c)
			freed += t.bytes
		}
	}
	m.held.Add(-freed)
	return freed
}

// timeOutReader ends a response or a tunnel as its send timeout would. It aborts any other connection, such as one with HTTP/2.
func (l *loop) timeOutReader(client *conn) {
	defer l.recoverPanic(client)
	ex := client.exchange
	t := client.tunnel
	switch {
	case ex != nil && ex.phase == phaseResponseBody:
		l.clientTooSlow(ex, errClientWriteTimeout)
	case t != nil && t.session == nil:
		l.endTunnel(t, true, causeWriteTimeout, l.abort)
	default:
		l.forceAbort(client)
	}
}

// shedTransfers resets transfers until want bytes are free.
func (l *loop) shedTransfers(want int64) {
	m := &l.transfers
	mean := m.held.Load() / int64(max(len(m.watched), 1))
	want = l.shedWhere(want, func(c *conn, t transfer) bool { return l.hasPaused(c, t, pausedAfter) })
	want = l.shedWhere(want, func(c *conn, t transfer) bool { return c.isStalled() && t.bytes > 4*mean })
	want = l.shedWhere(want, func(c *conn, _ transfer) bool { return c.isStalled() })
	l.shedWhere(want, func(c *conn, t transfer) bool { return c.hasBacklog() || l.now.Sub(t.since) >= deliveryTime })
}

// shedWhere resets matching transfers, newest first, until want bytes are free. It returns the bytes that are still wanted.
func (l *loop) shedWhere(want int64, matches func(client *conn, t transfer) bool) int64 {
	m := &l.transfers
	for _, t := range slices.Backward(m.watched) {
		if want <= 0 {
			break
		}
		if c := l.slab.find(t.client); c != nil && t.bytes > minTransfer && matches(c, t) {
			l.shedTransfer(c)
			want -= t.bytes
			m.held.Add(-t.bytes)
		}
	}
	return want
}

// hasPaused reports whether a transfer has waited for its reader for d. The time before it had data does not count.
func (l *loop) hasPaused(client *conn, t transfer, d time.Duration) bool {
	return l.now.Sub(t.since) >= d && l.pauseOfReader(client) >= d
}

// mayPauseLong reports whether a client's send timeout is longer than usual.
func (c *conn) mayPauseLong() bool {
	switch {
	case c.exchange != nil:
		return c.exchange.limits.send > usualSendTimeout
	case c.tunnel != nil:
		return c.tunnel.sendTimeout > coarsely(usualSendTimeout)
	case c.state == multiplexing:
		return c.stream.session.sendTimeout > usualSendTimeout
	}
	return false
}

// pauseOfReader returns for how long a blocked reader has taken no data, or 0 if the send timeout does not apply to it.
func (l *loop) pauseOfReader(client *conn) time.Duration {
	reader := client
	if t := client.tunnel; t != nil && t.node != nil && !client.writeBlocked() {
		reader = t.node
	}
	switch ex := reader.exchange; {
	case !reader.writeBlocked():
		return 0
	case !reader.isStream():
		if delivered, ago := l.kernel.Delivered(reader.fd); delivered > 0 {
			return ago
		}
	case ex != nil && ex.Answered && ex.limits.send > 0:
		return l.now.Sub(ex.lastProgress)
	}
	return 0
}

func (l *loop) shedTransfer(client *conn) {
	defer l.recoverPanic(client)
	l.warnOfTransferMemory()
	client.accounting = wasShed
	if client.state == multiplexing {
		l.endSession(client.stream.session, errTransferMemory)
	}
	l.forceAbort(client)
}

// mayGrow reports whether a socket may get the buffers of a higher level.
func (l *loop) mayGrow(to sockbuf.Level) bool {
	total := l.engine.opts.TotalMemory
	return total == 0 || (int64(to.Buffer()) <= total/128 && !l.engine.transfersTight.Load())
}

// dialsSmall reports whether new node connections start with a small receive buffer. Nodes can fill those buffers
// before the loop has seen any response, so the default is safe only while all of them fit into a quarter of the memory.
func (l *loop) dialsSmall(d *dialing) bool {
	awaited := int64(len(l.exchanges) * len(l.engine.loops))
	if d.tunnel != nil {
		awaited = l.engine.descriptors.open.Load() / 2
	}
	return !d.http2 && !l.fitsInAQuarter(awaited, sockbuf.Slow.Buffer())
}

// fitsDefaultBuffers reports whether a receive buffer that has stayed small may get the default size. It also counts the
// transfers, because a measurement sees such buffers only once they have filled.
func (l *loop) fitsDefaultBuffers() bool {
	transfers := int64(len(l.transfers.watched) * len(l.engine.loops))
	return !l.engine.transfersTight.Load() && l.fitsInAQuarter(transfers, sockbuf.Slow.Buffer())
}

// transfersCompete reports whether there are too many transfers to let the kernel size their buffers.
func (l *loop) transfersCompete() bool {
	return !l.fitsInAQuarter(int64(len(l.transfers.watched)*len(l.engine.loops)), grownBuffer)
}

func (l *loop) fitsInAQuarter(buffers int64, size int) bool {
	total := l.engine.opts.TotalMemory
	return total == 0 || buffers*int64(size) <= total/4
}

// isStalled reports whether a client's transfer waits for its reader, and so may fill a receive buffer without any
// further read or write.
func (c *conn) isStalled() bool {
	node := c.node()
	ex := c.exchange
	if node != nil && node.state != connecting {
		return c.writeBlocked() || node.writeBlocked()
	}
	return c.writeBlocked() || (c.state == exchanging && !ex.ReqBody.Body.Done())
}

// hasBacklog reports whether a client's transfer has data that the loop has yet to read.
func (c *conn) hasBacklog() bool {
	node := c.node()
	return c.hasUnread() || (node != nil && node.hasUnread())
}

// admitsUpload reports whether there is memory for the body of a request that has just arrived.
func (l *loop) admitsUpload(ex *exchange) bool {
	if ex.req.Length >= largeBody && l.engine.transfersFull.Load() {
		l.warnOfTransferMemory()
		return false
	}
	if (ex.req.Length >= minTransfer || ex.req.Chunked) && !ex.client.isStream() {
		l.watchMemory(ex.client)
	}
	return true
}

// refuseDownload ends the attempt if there is no memory for the response whose head has just arrived. It spares other
// methods than GET, because their effect has already happened.
func (l *loop) refuseDownload(ex *exchange) bool {
	isDownload := ex.res.Length >= largeBody && ex.req.Method == h1.GET && ex.res.Status/100 == 2
	if !isDownload || ex.InSubrequest() || !l.engine.transfersFull.Load() {
		return false
	}
	l.warnOfTransferMemory()
	l.failAttempt(ex, core.StageHead, core.FaultLocal, errTransferMemory)
	return true
}

func (l *loop) warnOfTransferMemory() {
	if e := l.engine; e.transferWarning.due(l.now) {
		e.opts.Log.Warn("refusing or resetting large transfers near the memory limit; give the process more memory",
			"held_bytes", e.heldByTransfers(), "limit_bytes", e.opts.TotalMemory)
	}
}
