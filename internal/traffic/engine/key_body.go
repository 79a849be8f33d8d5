package engine

import (
	"slices"
	"syscall"

	"roost/internal/traffic/buffer"
	"roost/internal/traffic/proxy"
)

// If a request's key is in its body, the first attempt waits until the scan has found it. The bytes
// read so far are held, and later forwarded ahead of the rest of the body. If the body
// selects the route, or its pool buffers it, all of it is held.
//
//	awaitBody     the head is complete
//	readBody      more data has arrived
//	peekBody      scan the new bytes, and continue in advance (http_exchange.go)
//	nextHeld      upload (http_upload.go) sends the held blocks
//
// The client is read into its input buffer. When that is full and has at least ownBodyBytes, it
// joins the held blocks and a new block replaces it, so a long body is not copied as it grows.

// heldBody is the search for a key in a request body, and the blocks that it holds.
type heldBody struct {
	peek    proxy.BodyPeek
	scanned int              // bytes of the client's input that were scanned
	filling int64            // size of the block that is being filled, if it already counts as held
	blocks  []*buffer.Buffer // unsent bytes of the body that precede the client's input
}

// ownBodyBytes is the part of each body that is searched even if Options.BodyMemory is used up.
const ownBodyBytes = 64 << 10

func (l *loop) awaitBody(ex *exchange, input []byte) {
	client := ex.client
	h := &ex.ownSearch().body
	h.scanned = 0
	ex.phase = phaseKeyInBody
	l.probeBeforeReading(ex)
	if out := ex.StartBodyPeek(&h.peek, l.writeBuf[:0]); len(out) > 0 && l.write(client, out, nil) != 0 {
		l.clientGone(ex)
		return
	}
	if l.peekBody(ex, input, false) && client.canRead {
		l.readBody(ex)
	}
}

func (l *loop) readBody(ex *exchange) {
	client := ex.client
	for range readBudget {
		if in := client.input; in != nil && len(in.B) == cap(in.B) && len(in.Bytes()) >= ownBodyBytes && !l.startBlock(ex) {
			ex.extras.search.body.peek.Stop()
			l.peekBody(ex, in.Bytes(), false)
			return
		}
		before := len(l.input(client))
		b, errno := l.readInput(client, ownBodyBytes)
		if len(b) > before {
			ex.upload.lastProgress = l.now
		}
		switch {
		case errno == syscall.EAGAIN:
			return
		case errno != 0 && errno != errEnd:
			l.clientGone(ex)
			return
		case ex.uploadPace.Moved(int64(len(b)-before)+client.receivedMeanwhile(), l.now):
			l.endWait(ex, ex.MessageLate(true))
			return
		case !l.peekBody(ex, b, errno == errEnd) || !client.canRead:
			return
		}
	}
	l.requeue(client)
}

// peekBody scans the new part of input, the client's unconsumed bytes, and reports whether more data
// is needed. end is true if the client has half-closed.
func (l *loop) peekBody(ex *exchange, input []byte, end bool) bool {
	client := ex.client
	h := &ex.extras.search.body
	used, result, reply := ex.PeekBody(ex.snapshot, &h.peek, input[h.scanned:], end, l.now)
	h.scanned += used
	if result != proxy.NeedMore {
		ex.snapshot = nil
		l.endFilling(h)
	}
	switch result {
	case proxy.NeedMore:
		l.saveInput(client, input)
		ex.uploadPace.Wait(l.now)
		l.arm(client, ex.limits.body)
	case proxy.Reject:
		l.saveInput(client, input)
		l.endWait(ex, reply)
	default:
		if len(h.blocks) > 0 && h.scanned > 0 { // upload forwards input only after it has read more
			l.saveInput(client, input)
			rest := l.holdInput(ex)
			l.saveInput(client, rest)
			input = l.input(client)
		}
		l.arm(client, 0)
		l.proceed(ex, input)
	}
	return result == proxy.NeedMore
}

// startBlock holds the client's input buffer and replaces it with a new block. It returns false if
// the process already holds as much as it may.
func (l *loop) startBlock(ex *exchange) bool {
	e := l.engine
	limit := e.opts.BodyMemory
	if !ex.KeyInBody { // this body could be streamed, so it leaves room for those that hold a key or route
		limit = limit / 4 * 3
	}
	if limit > 0 && e.heldBodies.Load()+buffer.BlockSize > limit {
		if e.bodyMemoryWarning.due(l.now) {
			l.warnBodyMemory(ex, limit)
		}
		return false
	}
	rest := l.holdInput(ex)
	block := l.buffers.GetBlock()
	block.B = append(block.B, rest...)
	ex.client.input = block
	if !ex.KeyInBody { // such bodies may arrive slowly, and in great numbers
		ex.extras.search.body.filling = int64(block.Size())
		e.heldBodies.Add(ex.extras.search.body.filling)
	}
	return true
}

func (l *loop) endFilling(h *heldBody) {
	if h.filling > 0 {
		l.engine.heldBodies.Add(-h.filling)
		h.filling = 0
	}
}

func (l *loop) warnBodyMemory(ex *exchange, limit int64) {
	log := l.engine.opts.Log
	switch {
	case ex.RouteInBody():
		log.Warn("request bodies are at their memory limit, so large bodies that select a route are refused; give the process more memory", "limit_bytes", limit)
	case ex.KeyInBody:
		log.Warn("request bodies are at their memory limit, so keys late in a body count as missing; give the process more memory",
			"limit_bytes", limit, "route", ex.Record.Route.Name)
	default:
		log.Warn("request bodies are at their memory limit, so they are streamed despite buffer_body; give the process more memory",
			"limit_bytes", limit, "route", ex.Record.Route.Name)
	}
}

// holdInput moves the client's input buffer to the held blocks. It cuts off and returns the bytes
// that were not scanned: an incomplete trailer field, or the next request.
func (l *loop) holdInput(ex *exchange) (rest []byte) {
	h := &ex.extras.search.body
	in := ex.client.input
	rest = in.Bytes()[h.scanned:]
	in.B = in.B[:len(in.B)-len(rest)]
	h.blocks = append(h.blocks, in)
	h.scanned = 0
	l.endFilling(h)
	ex.client.input = nil
	l.engine.heldBodies.Add(int64(in.Size()))
	return rest
}

// holdsBody reports whether held bytes must be sent before the client's input.
func (ex *exchange) holdsBody() bool {
	return ex.extras != nil && len(ex.extras.search.body.blocks) > 0
}

// nextHeld returns the next held bytes, as many as should be written to the node at once.
func (ex *exchange) nextHeld() []byte {
	b := ex.extras.search.body.blocks[0].Bytes()
	if ex.node.isStream() {
		return b[:min(len(b), ex.node.readSize())]
	}
	return b
}

// consumeHeld drops n bytes from the first block.
func (l *loop) consumeHeld(ex *exchange, n int) {
	h := &ex.extras.search.body
	block := h.blocks[0]
	block.Off += n
	if len(block.Bytes()) == 0 {
		h.blocks = slices.Delete(h.blocks, 0, 1)
		l.releaseBlock(block)
	}
}

// discardHeld passes the held bytes through ReqBody without sending them. It reports whether their
// framing was valid.
func (l *loop) discardHeld(ex *exchange) bool {
	defer l.freeHeld(ex)
	for _, block := range ex.extras.search.body.blocks {
		out, _, err := ex.ReqBody.Next(l.writeBuf[:0], block.Bytes())
		l.keepWriteBuf(out)
		if err != nil {
			return false
		}
	}
	return true
}

func (l *loop) freeHeld(ex *exchange) {
	if ex.holdsBody() {
		h := &ex.extras.search.body
		l.endFilling(h)
		for _, block := range h.blocks {
			l.releaseBlock(block)
		}
		h.blocks = slices.Delete(h.blocks, 0, len(h.blocks))
	}
}

func (l *loop) releaseBlock(block *buffer.Buffer) {
	l.engine.heldBodies.Add(-int64(block.Size()))
	l.buffers.Put(block)
}
