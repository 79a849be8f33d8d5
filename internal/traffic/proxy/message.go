package proxy

import (
	"roost/internal/core"
	"roost/internal/core/mono"
	"roost/internal/traffic/route"
)

// Peek tracks the search for a key in WebSocket frames. If Accept has set
// KeyInMessage, the engine calls StartPeek, then Unwrap and FindMessageKey. It repeats the last two
// with more bytes while FindMessageKey returns NeedMore.
type Peek struct {
	Used int // bytes consumed after the request head

	frames   frameReader
	searched SearchCost
	final    bool // no more of the message will be read
	failed   bool
	reply    LocalReply // the reply to send if failed is set
}

// maxHeld limits the buffered bytes of a message, including its framing and any pings.
const maxHeld = 2 * core.MaxMessage

// SearchCost counts the bytes that were searched for one client's key. Each search restarts at the
// first byte, so without a limit a long message sent in tiny pieces would take seconds.
type SearchCost int32

// maxSearchCost allows 4 KiB sent byte by byte, or core.MaxMessage sent in pieces of 256 bytes.
const maxSearchCost = 8 << 20

// Add counts an unsuccessful search of n bytes. If the total exceeds the limit, it returns the
// reply to send.
func (c *SearchCost) Add(n int) (reply LocalReply, ok bool) {
	*c += SearchCost(n)
	if *c > maxSearchCost {
		return LocalReply{400, "too_many_pieces", "the data before the key was sent in too many small pieces"}, false
	}
	return LocalReply{}, true
}

// needsMessage reports whether the key depends on the first message of a WebSocket.
func (x *Exchange) needsMessage(now mono.Time) bool {
	rt := x.Record.Route
	return x.upgrade && x.ReqBody.Body.Done() && rt.ReadsMessage() && x.OpensWebSocket() &&
		route.NeedsMoreBytes(rt, &x.Request, x.scratch, x.unixSeconds(now))
}

// StartPeek resets p for this exchange.
func (x *Exchange) StartPeek(p *Peek) {
	*p = Peek{frames: frameReader{mqtt: x.Record.Route.Reads(core.FromMQTT)}}
}

func (p *Peek) fail(reply LocalReply) {
	p.failed = true
	p.reply = reply
}

// Unwrap decodes the new bytes in held and appends their payload to message. held is everything
// that the client has sent after the head. Unwrap appends to out any response that the client needs
// in order to continue: a 101 or pongs. end reports whether the client has closed its side.
func (x *Exchange) Unwrap(p *Peek, message, out, held []byte, end bool, now mono.Time) (_, _ []byte) {
	if !x.Switched {
		out = x.AppendSwitch(out, now)
	}
	message, out = p.unwrapFrames(message, out, held[p.Used:min(len(held), maxHeld)], end)
	p.final = p.final || len(held) >= maxHeld
	return message, out
}

func (p *Peek) unwrapFrames(message, out, in []byte, end bool) (_, _ []byte) {
	message, out, used := p.frames.read(message, out, in)
	switch p.Used += used; {
	case p.frames.state == messageEnded:
		p.final = true
	case p.frames.state == framesInvalid:
		p.fail(LocalReply{400, "websocket_invalid", "invalid WebSocket client frame, or one that uses an extension"})
	case p.frames.state == clientCloses:
		p.fail(LocalReply{101, "client_gone", "client closed before sending the key"})
	case end:
		p.fail(LocalReply{})
	}
	return message, out
}

// FindMessageKey searches the output of Unwrap for the key. It ignores errors that come after the
// key, because those bytes could just as well have arrived later.
func (x *Exchange) FindMessageKey(p *Peek, message string, now mono.Time) (PeekResult, LocalReply) {
	x.Request.First = message
	if !p.final && route.NeedsMoreBytes(x.Record.Route, &x.Request, x.scratch, x.unixSeconds(now)) {
		if p.failed {
			return Reject, p.reply
		}
		if reply, ok := p.searched.Add(len(message)); !ok {
			return Reject, reply
		}
		return NeedMore, LocalReply{}
	}
	if reply, ok := x.findKey(now); !ok {
		return Reject, reply
	}
	return Ready, LocalReply{}
}

// MessageLate returns the reply for when the key did not arrive in time. slow is set if the client
// fell below the minimum rate of its Pace.
func (x *Exchange) MessageLate(slow bool) LocalReply {
	if x.Switched {
		return LocalReply{408, "peek_timeout", "timed out waiting for the first message"}
	}
	return lateBodyReply(slow)
}
