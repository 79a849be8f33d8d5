package engine

import (
	"syscall"

	"roost/internal/core"
	"roost/internal/traffic/buffer"
	"roost/internal/traffic/proxy"
)

// If a request's key is in the first message of its WebSocket, the first attempt waits for that
// message. The client's bytes stay in its input buffer and are later forwarded to the node
// unchanged.
//
//	awaitMessage    the head is complete
//	readMessage     more data has arrived
//	peekMessage     search for the key, and continue in advance (http_exchange.go)
//	endWait         give up without a key (http_phase.go)

// keySearch is the state of the search for a key after the request head. It is separate from the
// exchange, because most requests need none.
type keySearch struct {
	peek    proxy.Peek
	message *buffer.Buffer // first message without its framing; Request.First points into it
	body    heldBody
}

func (ex *exchange) ownSearch() *keySearch { return &ex.useExtras().search }

func (l *loop) awaitMessage(ex *exchange, input []byte) {
	client := ex.client
	ex.StartPeek(&ex.ownSearch().peek)
	ex.phase = phaseKeyInMessage
	l.saveInput(client, input)
	l.arm(client, client.settings(l.engine.opts.Snapshot.Load()).HeadTimeout) // a WebSocket cannot extend this timeout with pings
	if l.peekMessage(ex, false) && client.canRead {
		l.requeue(client)
	}
}

// readMessage reads more of the message. It reads only once per turn, because each search restarts
// at the first byte.
func (l *loop) readMessage(ex *exchange) {
	client := ex.client
	b, errno := l.readInput(client, core.MaxMessage)
	switch {
	case errno == syscall.EAGAIN:
	case errno != 0 && errno != errEnd:
		l.clientGone(ex)
	default:
		l.saveInput(client, b)
		if l.peekMessage(ex, errno == errEnd) && client.canRead {
			l.requeue(client)
		}
	}
}

// peekMessage searches the buffered input for the key and reports whether more data is needed. end
// is true if the client has half-closed.
func (l *loop) peekMessage(ex *exchange, end bool) bool {
	client := ex.client
	input := l.input(ex.client)
	s := &ex.extras.search
	s.message = l.buffers.Reserve(s.message, len(input)-s.peek.Used)
	var out []byte
	s.message.B, out = ex.Unwrap(&s.peek, s.message.B, l.writeBuf[:0], input, end, l.now)
	if len(out) > 0 && l.write(client, out, nil) != 0 {
		l.clientGone(ex)
		return false
	}
	result, reply := ex.FindMessageKey(&s.peek, unsafeString(s.message.B), l.now)
	switch result {
	case proxy.Reject:
		l.endWait(ex, reply)
	case proxy.Ready:
		l.arm(client, 0)
		l.proceed(ex, input)
	}
	return result == proxy.NeedMore
}

func (l *loop) freeMessage(ex *exchange) {
	if ex.extras != nil && ex.extras.search.message != nil {
		s := &ex.extras.search
		l.buffers.Put(s.message)
		s.message = nil
		ex.Request.First = ""
	}
}
