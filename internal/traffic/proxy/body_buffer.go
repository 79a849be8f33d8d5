package proxy

import "roost/internal/core/mono"

// With the pool's BufferBody, a request gets its node only once its body has arrived. The engine holds the body as it does
// for a key (body_key.go). A body that turns out to be too large is forwarded as far as it was read, and then streamed.

// awaitsWholeBody reports whether the request has yet to wait for its body.
func (x *Exchange) awaitsWholeBody() bool {
	if x.ReqBody.Body.Done() || x.flags.buffered || x.Pool == nil {
		return false
	}
	limit := x.bufferLimit()
	return limit > 0 && x.head.Length <= limit && !x.GRPC()
}

// bufferLimit returns the size up to which a body is buffered. A request for all nodes always waits for its body, so
// that no node's turn depends on the client.
func (x *Exchange) bufferLimit() int64 {
	if x.sendToAll {
		return int64(x.Pool.Settings.ReplayBody)
	}
	return int64(x.Pool.Settings.BufferBody)
}

// bufferBody decides whether a request that has its key must wait for more of its body. The wait ends once the body
// is complete or cannot be held. err is the error in the body's framing, if any.
func (x *Exchange) bufferBody(p *BodyPeek, err error, now mono.Time) (PeekResult, LocalReply) {
	if !x.awaitsWholeBody() {
		x.flags.buffered = true // a reload must not begin a second peek in the middle of the body
		return Ready, LocalReply{}
	}
	fits := p.body.Bytes <= x.bufferLimit() && p.framing <= maxBodyFraming
	switch {
	case err != nil:
		return Reject, framingReply(err)
	case p.body.Body.Done():
		x.declareLength(p)
	case fits && !p.outOfMemory:
		return NeedMore, LocalReply{}
	}
	x.flags.buffered = true
	x.Record.BodyMillis = uint32(now.Sub(x.Record.Start).Milliseconds())
	return Ready, LocalReply{}
}

// declareLength gives a complete chunked body a Content-Length, without which applications such as Django read none.
func (x *Exchange) declareLength(p *BodyPeek) {
	if x.head.Chunked && !p.hasTrailers {
		x.head.Chunked = false
		x.head.Length = p.body.Bytes
		x.ReqBody.Chunked = false
	}
}
