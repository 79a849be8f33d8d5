package reactor

import (
	"syscall"

	"roost"
	"roost/internal/traffic/proxy"
)

// A request whose key is in its body, or in the first message of its WebSocket, waits for that before its first attempt. What the
// client sends stays in its input, and goes to the node as if nobody had looked.
//
//	awaitMessage    the head is complete
//	readMessage     more has come
//	peekMessage     look for the key, and go on with useKey (http_exchange.go)
//	endKeyWait      there will be none

// keyWait is what an exchange waits for before its first attempt.
type keyWait uint8

const (
	keyKnown keyWait = iota
	awaitsMessage
	awaitsLookup // key_lookup.go
)

func (l *loop) awaitMessage(ex *exchange, input []byte) {
	client := ex.client
	if ex.peek == nil {
		ex.peek = new(proxy.Peek)
	}
	ex.StartPeek(ex.peek)
	ex.keyWait = awaitsMessage
	l.saveInput(client, input)
	l.arm(client, ex.limits.head) // for a WebSocket, however many pings it sends
	if l.peekMessage(ex, false) && client.canRead {
		l.requeue(client)
	}
}

// readMessage reads once in a turn, because each search begins at the first byte.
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

// peekMessage reports whether more is needed. end: the client has closed its side.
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
		if !ex.Switched { // the response may take days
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
