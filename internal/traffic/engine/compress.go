package engine

import (
	"runtime/debug"
	"time"

	"roost/internal/core"
	"roost/internal/core/mono"
	"roost/internal/traffic/buffer"
	"roost/internal/traffic/compress"
	"roost/internal/traffic/compress/workers"
	"roost/internal/traffic/engine/kernel"
	"roost/internal/traffic/pick"
	"roost/internal/traffic/protocol/h1"
)

// A compressed body leaves the loop in pieces, one at a time. The node is not read while a worker has
// a piece or the client is blocked, so a slow reader holds one piece and no worker.
//
//	compressResponse    the head says that the body is compressed; compressReply for a route's reply
//	gatherResponse      add bytes from the node to the next piece
//	sendPiece           the piece is full, the last, or overdue (flushOverdue); encode it if it is short, or queue it for a worker
//	pieceEncoded        the worker has finished (package workers)
//	writePiece          write the piece as a chunk, and resume the response

// gatherFor is how long a piece waits for more bytes. Nodes often write a large body in small parts,
// which would compress badly one by one.
const gatherFor = 5 * time.Millisecond

// compression is the state of a response that is being compressed.
type compression struct {
	ex *exchange // nil if the exchange has ended while a worker has the piece

	head    []byte    // the response head, until it is written; it waits only for a body that has arrived whole
	end     []byte    // the last chunk and the trailers
	dueAt   mono.Time // when the piece is sent even if it is not full; 0 if it is not waiting
	lent    int       // memory of the buffers that a worker has
	working bool      // a worker owns the Job
	cutOff  bool      // the node has failed; the response is aborted after this piece

	workers.Job
}

// duePiece is an entry of loop.duePieces. It is stale if its time is no longer the compression's dueAt.
type duePiece struct {
	client kernel.Token
	at     mono.Time
}

// awaitsWorker reports whether a worker has a piece of the response.
func (ex *exchange) awaitsWorker() bool { return ex.compression != nil && ex.compression.working }

// memory returns the size of the buffers. c may be nil.
func (c *compression) memory() int {
	switch {
	case c == nil:
		return 0
	case c.working:
		return c.lent
	}
	return c.Piece.Size() + c.History.Size()
}

func (l *loop) beginCompression(ex *exchange) *compression {
	c, ok := l.freeCompressions.Get()
	if !ok {
		c = new(compression)
		finish := func(l *loop) { l.pieceEncoded(c) }
		c.Done = func() { l.post(finish) } // created once, so that a piece does not allocate
	}
	c.ex = ex
	c.Stream = compress.Stream{Coding: ex.Coding}
	ex.compression = c
	l.engine.compressors.Responses[ex.Coding].Add(1)
	return c
}

// compressResponse begins a compressed response with its head and b, the start of its body. It reports whether more of
// the response is expected.
func (l *loop) compressResponse(ex *exchange, head, b []byte, end bool) bool {
	c := l.beginCompression(ex)
	c.head = append(c.head, head...)
	l.keepWriteBuf(head)
	ex.Answered = true
	return l.gatherResponse(ex, b, end)
}

// flushHead writes the head of a compressed response if it is still unsent, and reports whether the attempt continues.
func (l *loop) flushHead(c *compression) bool {
	if len(c.head) == 0 {
		return true
	}
	head := append(l.writeBuf[:0], c.head...)
	c.head = c.head[:0]
	return l.writeHead(c.ex, head)
}

// writeHead writes a response head by itself, and reports whether the attempt continues.
func (l *loop) writeHead(ex *exchange, head []byte) bool {
	l.keepWriteBuf(head)
	ex.Answered = true
	if errno := l.write(ex.client, head, nil); errno != 0 {
		return l.failAttempt(ex, core.StageBody, core.FaultClientGone, errno)
	}
	return true
}

// sendNotModified writes the head of a 304 that replaces the node's response. Like endAttempt, it
// always returns false.
func (l *loop) sendNotModified(ex *exchange, head, b []byte, end bool) bool {
	if !l.writeHead(ex, head) {
		return false
	}
	reuse := l.discardResponse(ex, b, 0) && !end
	ex.ResBody.Bytes = 0
	if !ex.ResBody.Body.Done() {
		return l.endAttempt(ex, core.StageBody, core.NoFault, nil, false)
	}
	l.freeInput(ex.node)
	return l.endAttempt(ex, core.StageDone, core.NoFault, nil, reuse)
}

// compressReply queues the body of a route's own reply, whose head has been written.
func (l *loop) compressReply(ex *exchange) {
	c := l.beginCompression(ex)
	body := ex.Record.Route.Reply.Body
	c.Piece = l.buffers.Get(len(body))
	c.Piece.B = append(c.Piece.B, body...)
	c.end = append(h1.AppendLastChunk(c.end), "\r\n"...)
	c.Last = true
	if !l.sendPiece(c) {
		ex.Record.Aborted = true
		ex.Close = true
	}
}

// gatherResponse is forwardResponse for a compressed response.
func (l *loop) gatherResponse(ex *exchange, b []byte, end bool) bool {
	c := ex.compression
	node := ex.node
	body := &ex.ResBody
	var invalid error
	if len(b) > 0 {
		pick.BodyBegan(&ex.Attempt)
		c.Piece = l.buffers.Reserve(c.Piece, len(b))
		var used int
		c.Piece.B, c.end, used, invalid = body.Decode(c.Piece.B, c.end, b)
		b = b[used:]
	}
	c.Last = invalid == nil && body.Body.Done()
	if !c.Last && !l.flushHead(c) {
		return false
	}
	switch {
	case invalid != nil:
		return l.failAttempt(ex, core.StageBody, core.FaultProtocol, invalid)
	case end && !c.Last:
		return l.failAttempt(ex, core.StageBody, core.FaultReset, h1.ErrTruncated)
	case c.Last || ex.readSize() < compress.MinPiece:
		if !l.sendPiece(c) {
			return l.failAttempt(ex, core.StageBody, core.FaultClientGone, errClientGone)
		}
	case c.Piece != nil && c.dueAt == 0:
		c.dueAt = l.now.Add(gatherFor)
		l.duePieces = append(l.duePieces, duePiece{ex.client.token(), c.dueAt})
		l.wakeBy(c.dueAt)
	}
	if c.Last {
		l.freeInput(node)
		return l.endResponse(ex, len(b) == 0 && !end && l.reusable(ex))
	}
	l.saveInput(node, b)
	l.setResponseTimeouts(ex, ex.Settings().BodyTimeout)
	return true
}

// flushBeforeAbort sends the bytes that were gathered before the node cut its response off. It reports
// whether there are any. If so, endExchange aborts the response once they are written.
func (l *loop) flushBeforeAbort(ex *exchange) bool {
	c := ex.compression
	fault := ex.Record.Fault
	if c == nil || c.Piece == nil || (fault != core.FaultReset && fault != core.FaultProtocol) || (!c.working && !l.sendPiece(c)) {
		return false
	}
	c.cutOff = true
	l.endAfterFlush(ex, false)
	return true
}

// readSize returns the maximum size of the next read from the node. A piece is no larger than the read
// of an uncompressed response, so the same limits on memory hold.
func (ex *exchange) readSize() int {
	size := ex.client.readSize()
	if c := ex.compression; c != nil && c.Piece != nil {
		return max(1, min(size, compress.MaxPiece)-len(c.Piece.B))
	}
	return size
}

// flushOverdue sends the pieces that have waited for gatherFor.
func (l *loop) flushOverdue() {
	n := 0
	for ; n < len(l.duePieces); n++ {
		due := l.duePieces[n]
		client := l.slab.find(due.client)
		if client == nil || client.exchange == nil || client.exchange.compression == nil || client.exchange.compression.dueAt != due.at {
			continue
		}
		if due.at > l.now {
			l.wakeBy(due.at)
			break
		}
		l.flushPiece(client.exchange)
	}
	l.duePieces = l.duePieces[:copy(l.duePieces, l.duePieces[n:])]
}

func (l *loop) flushPiece(ex *exchange) {
	defer l.recoverPanic(ex.client)
	if !l.sendPiece(ex.compression) {
		l.clientGone(ex)
		return
	}
	l.setResponseTimeouts(ex, ex.Settings().BodyTimeout)
}

// sendPiece encodes and writes the piece, or queues it for a worker. If the piece is tiny or the queue is full, it writes the
// piece uncompressed within the coding's format. It returns false if the client's connection is broken.
func (l *loop) sendPiece(c *compression) bool {
	c.dueAt = 0
	var piece []byte
	if c.Piece != nil {
		piece = c.Piece.B
	}
	if len(piece) >= compress.MinPiece {
		if l.mayEncodeHere(c) && l.engine.compressors.EncodeHere(&c.Job) {
			return !c.Failed && l.writePiece(c)
		}
		if l.queuePiece(c) {
			return true
		}
	}
	l.freeBuffer(&c.History)
	if len(piece) == 0 && !c.Last {
		l.freeBuffer(&c.Piece)
		return true
	}
	stored := l.buffers.Get(len(piece) + pieceOverhead)
	stored.B = c.Stream.Store(stored.B, piece, c.Last)
	l.freeBuffer(&c.Piece)
	c.Piece = stored
	return l.writePiece(c)
}

// idleEncodeGap is the least time between two longer pieces that a loop encodes itself. Each takes up to 0.2 ms, so a
// request that arrives meanwhile is rare, and waits little.
const idleEncodeGap = 5 * time.Millisecond

// mayEncodeHere reports whether the loop should encode a piece itself, because waking a worker would cost too much.
func (l *loop) mayEncodeHere(c *compression) bool {
	switch {
	case !c.Last:
		return false
	case c.IsShort():
		// Many short pieces in one turn delay the loop's other requests. With a single loop, a worker would take the same CPU.
		return !l.manyEvents || l.engine.opts.Loops == 1
	case l.manyEvents || !c.SuitsIdleLoop() || l.now < l.nextIdleEncode:
		return false
	}
	l.nextIdleEncode = l.now.Add(idleEncodeGap)
	return true
}

// pieceOverhead is room for the headers and the trailer of a stored piece.
const pieceOverhead = 128

func (l *loop) queuePiece(c *compression) bool {
	if n := c.Stream.HistoryFor(len(c.Piece.B)); n > 0 && !c.Last {
		l.reserveHistory(c, n)
	}
	c.lent = c.memory()
	c.working = true
	if !l.engine.compressors.Submit(&c.Job) {
		c.working = false
	}
	return c.working
}

// reserveHistory makes room for a history of n bytes, so that the worker does not allocate.
func (l *loop) reserveHistory(c *compression, n int) {
	if c.History.Size() >= n {
		return
	}
	larger := l.buffers.Get(n)
	if c.History != nil {
		larger.B = append(larger.B, c.History.B...)
		l.buffers.Put(c.History)
	}
	c.History = larger
}

// pieceEncoded runs on the loop when a worker has finished.
func (l *loop) pieceEncoded(c *compression) {
	c.working = false
	ex := c.ex
	if ex == nil {
		return
	}
	client := ex.client
	defer l.recoverPanic(client)
	switch {
	case c.Failed:
		l.forceAbort(client)
	case !l.writePiece(c):
		l.clientGone(ex)
	case ex.phase == phaseFlushing:
		l.endAfterFlush(ex, ex.linger)
	default:
		l.setResponseTimeouts(ex, ex.Settings().BodyTimeout)
		l.requeue(ex.node)
	}
}

// writePiece writes an encoded piece as a chunk, after the head if that is still unsent. It returns false if the client's connection is broken.
func (l *loop) writePiece(c *compression) bool {
	out := h1.AppendChunk(append(l.writeBuf[:0], c.head...), len(c.Piece.B))
	c.head = c.head[:0]
	out = append(append(out, c.Piece.B...), "\r\n"...)
	if c.Last {
		out = append(out, c.end...)
	}
	l.keepWriteBuf(out)
	c.ex.Record.BytesOut += int64(len(c.Piece.B))
	l.freeBuffer(&c.Piece)
	if c.Last && c.ex.withholdsEnd() {
		out = l.withholdEnd(c.ex, out)
	} else if c.Last {
		return l.writeBatched(c.ex.client, out, nil) == 0
	}
	return l.write(c.ex.client, out, nil) == 0
}

// endCompression detaches the compression from an exchange that has ended.
func (l *loop) endCompression(ex *exchange) {
	c := ex.compression
	ex.compression = nil
	c.ex = nil
	if c.working { // the loop may have stopped when the worker finishes
		l.buffers.Abandon(c.Piece)
		l.buffers.Abandon(c.History)
		return
	}
	l.freeBuffer(&c.Piece)
	l.freeBuffer(&c.History)
	*c = compression{Job: workers.Job{Done: c.Done}, head: emptied(c.head), end: emptied(c.end)}
	l.freeCompressions.Put(c, l.buffers.Share(maxFreeExchanges))
}

// shrinkCompression frees the history of a stream that has made no progress for a while.
func (l *loop) shrinkCompression(ex *exchange) {
	if c := ex.compression; c != nil && !c.working && l.now.Sub(ex.lastProgress) >= sweepEvery {
		l.freeBuffer(&c.History)
	}
}

func (l *loop) freeBuffer(b **buffer.Buffer) {
	if *b != nil {
		l.buffers.Put(*b)
		*b = nil
	}
}

func (e *Engine) initCompressors() {
	p := &e.compressors
	*p = workers.Pool{Go: e.background.Go, Stop: e.ctx.Done(), ReserveProcs: e.opts.ReserveProcs, Freed: e.opts.Freed}
	p.Workers = max(1, e.opts.Loops/2) // the other CPUs stay free for the loops
	p.Backlog = int64(p.Workers) * workers.BacklogPerWorker
	if e.opts.Memory > 0 {
		p.Workers = min(p.Workers, max(1, int(e.opts.Memory/8/compress.EncoderSize)))
		p.Backlog = min(p.Backlog, e.opts.Memory/16)
	}
	p.Panicked = func(cause any) {
		e.Panics.Add(1)
		e.opts.Log.Error("recovered from a panic during compression; response aborted", "panic", cause, "stack", string(debug.Stack()))
	}
}

// Compression returns the statistics of compression.
func (e *Engine) Compression() core.CompressionStats {
	p := &e.compressors
	return core.CompressionStats{Gzip: p.Responses[compress.Gzip].Load(), Zstd: p.Responses[compress.Zstd].Load(),
		Busy: p.Responses[compress.Identity].Load(), StoredPieces: p.Stored.Load()}
}
