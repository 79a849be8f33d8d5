package reactor

import (
	"syscall"

	"roost"
	"roost/internal/traffic/proxy"
)

// If a request's key is in its body or in the first message of its WebSocket, the first attempt
// waits for that data. The client's bytes stay in its input buffer and are later forwarded to the
// node unchanged.
//
//	awaitMessage    the head is complete
//	readMessage     more data has arrived
//	peekMessage     search for the key, and continue in useKey (http_exchange.go)
//	endKeyWait      give up without a key

// keyWait is the reason, if any, that an exchange is waiting for its key.
type keyWait uint8

const (
	keyKnown keyWait = iota
	awaitsMessage
	awaitsLookup // see key_lookup.go
)

func (l *loop) awaitMessage(ex *exchange, input []byte) {
	client := ex.client
	if ex.peek == nil {
		ex.peek = new(proxy.Peek)
	}
	ex.StartPeek(ex.peek)
	ex.keyWait = awaitsMessage
	l.saveInput(client, input)
	l.arm(client, ex.limits.head) // a WebSocket cannot extend this timeout with pings
	if l.peekMessage(ex, false) && client.canRead {
		l.requeue(client)
	}
}

// readMessage reads more of the message. It reads only once per turn, because each search restarts
// at the first byte.
func (l *loop) readMessage(ex *exchange) {
	client := ex.client
	before := len(l.input(client))
	b, errno := l.readInput(client, roost.MaxMessage)
	switch {
	case errno == syscall.EAGAIN:
	case errno != 0 && errno != errEnd:
		l.clientGone(ex)
	case ex.uploadPace.Moved(int64(len(b)-before), l.mono):
		l.endKeyWait(ex, ex.MessageLate(true))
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
	client, input := ex.client, l.input(ex.client)
	ex.message = l.buffers.reserve(ex.message, len(input)-ex.peek.Used)
	var out []byte
	ex.message.b, out = ex.Unwrap(ex.peek, ex.message.b, l.writeBuf[:0], input, end, l.now)
	if len(out) > 0 && l.write(client, out, nil) != 0 {
		l.clientGone(ex)
		return false
	}
	result, reply := ex.FindMessageKey(ex.peek, unsafeString(ex.message.b), l.now)
	switch {
	case result == proxy.Reject:
		l.endKeyWait(ex, reply)
	case result == proxy.Ready:
		ex.keyWait = keyKnown
		l.arm(client, 0)
		if !ex.Switched { // free it now, because the response may last for days
			l.freeMessage(ex)
		}
		ex.Refresh(l.engine.opts.Snapshot.Load())
		l.useKey(ex, input)
	case !ex.Switched:
		ex.uploadPace.Wait(l.mono)
		l.arm(client, ex.limits.body)
	}
	return result == proxy.NeedMore
}

func (l *loop) endKeyWait(ex *exchange, reply proxy.LocalReply) {
	ex.keyWait = keyKnown
	l.sendLocalReply(ex, reply)
}

func (l *loop) freeMessage(ex *exchange) {
	if ex.message != nil {
		l.buffers.put(ex.message)
		ex.message, ex.Request.First = nil, ""
	}
}
