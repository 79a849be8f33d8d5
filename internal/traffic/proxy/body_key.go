package proxy

import (
	"roost/internal/core"
	"roost/internal/core/mono"
	"roost/internal/traffic/h1"
	"roost/internal/traffic/route"
)

// BodyPeek tracks the search for a key in a request body. If Accept has set KeyInBody, the engine
// calls StartBodyPeek, and then FindBodyKey until that no longer returns NeedMore. The engine keeps
// the bytes, and later passes them through ReqBody as usual. If the body also selects the route, the
// search lasts until the end of the body; see body_route.go.
type BodyPeek struct {
	body    Flow // parses the framing ahead of Exchange.ReqBody
	scan    route.BodyScan
	open    int // scan.Open() when the route's keys were last evaluated
	framing int // bytes read that were not payload
}

// maxBodyFraming limits the chunk framing in the searched part of a body, which is buffered too.
const maxBodyFraming = route.MaxBodyScan / 4

// needsBody reports whether the key depends on the request body.
func (x *Exchange) needsBody(now mono.Time) bool {
	rt := x.Record.Route
	return !x.ReqBody.Body.Done() && route.ReadsBody(rt) && !x.GRPC() && route.NeedsMoreBody(rt, &x.Request, nil, x.scratch, x.unixSeconds(now))
}

// StartBodyPeek resets p for this exchange. If the client waits for permission to send the body, it
// appends a 100 response to out.
func (x *Exchange) StartBodyPeek(p *BodyPeek, out []byte) []byte {
	if x.RouteInBody() {
		p.scan.ResetForMatch(x.listener, &x.Request, x.mustRedirect())
	} else {
		p.scan.Reset(x.Record.Route)
	}
	p.body, p.open, p.framing = Flow{Body: x.ReqBody.Body, Limit: x.ReqBody.Limit}, p.scan.Open(), 0
	x.Request.Body = &p.scan
	if x.flags.expect {
		out, x.flags.continued = append(out, "HTTP/1.1 100 Continue\r\n\r\n"...), true
	}
	return out
}

// Stop makes the next call to FindBodyKey decide with the parts that were found so far. A request
// that has no route yet is refused.
func (p *BodyPeek) Stop() { p.scan.Stop() }

// FindBodyKey searches in, the client's next bytes. The first used of them belong to the body; the
// caller must pass the others again. end reports whether the client has closed its side. s is the
// snapshot that Accept got, so a reload does not change the routes of a request that has begun.
//
// An error in the framing after the key is left to ReqBody, because those bytes could just as well
// have arrived later.
func (x *Exchange) FindBodyKey(s *core.Snapshot, p *BodyPeek, in []byte, end bool, now mono.Time) (used int, _ PeekResult, _ LocalReply) {
	used, err := p.read(in)
	if err == nil && end && !p.body.Body.Done() {
		err = h1.ErrTruncated
	}
	if x.RouteInBody() {
		result, reply := x.findBodyRoute(s, p, err, now)
		return used, result, reply
	}
	if p.body.Body.Done() || p.framing > maxBodyFraming {
		p.Stop()
	}
	// Evaluating the keys may verify a JWT, so it is not repeated for every piece.
	unchanged := p.scan.Open() == p.open
	p.open = p.scan.Open()
	if unchanged || route.NeedsMoreBody(x.Record.Route, &x.Request, &p.scan, x.scratch, x.unixSeconds(now)) {
		if err != nil {
			return used, Reject, framingReply(err)
		}
		return used, NeedMore, LocalReply{}
	}
	if reply, ok := x.findKey(now); !ok {
		return used, Reject, reply
	}
	return used, Ready, LocalReply{}
}

func framingReply(err error) LocalReply {
	reason, _ := err.(h1.Reason)
	return badBodyReply(reason)
}

// read passes the payload in in to the scan, without copying it. After an error, all of in counts as
// used.
func (p *BodyPeek) read(in []byte) (used int, _ error) {
	for !p.body.Body.Done() {
		ev, n, payload, err := p.body.Body.Next(in[used:])
		p.body.Bytes += int64(len(payload))
		if err == nil && p.body.overLimit() {
			err = ErrTooLarge
		}
		if err != nil {
			return len(in), err
		}
		p.scan.Write(payload)
		p.framing += n - len(payload)
		used += n
		if ev == h1.NeedMore {
			break
		}
	}
	return used, nil
}
