package proxy

import (
	"strconv"

	"roost/internal/core"
	"roost/internal/traffic/compress"
	"roost/internal/traffic/protocol/h1"
	"roost/internal/traffic/route"
)

// AppendRequest appends the request head for the chosen node. The client's fields keep their order
// and case, but fields meant only for this proxy are omitted. The framing, Host and forwarding
// fields are regenerated.
//
// Expect is forwarded, as RFC 9110, 10.1.1 requires, because only the node can decide whether to
// accept the body. The node's 100 (Continue) comes back through HandleResponse.
func (x *Exchange) AppendRequest(dst []byte) []byte {
	if x.InSubrequest() {
		return x.appendSubrequest(dst)
	}
	h := x.head
	t := x.text
	dst = append(dst, x.Request.Method...)
	dst = append(dst, ' ')
	dst = x.appendTarget(dst)
	dst = append(dst, " HTTP/1.1\r\n"...)
	start := len(dst)
	if !h.HasHost {
		// Only HTTP/1.0 requests can lack Host. Fall back to the node's address, which a direct
		// client would send.
		dst = h1.AppendField(dst, "Host", hostOf(x.Request.Host, x.Attempt.Addr))
	}
	lines := h1.Lines{Text: t}
	skip := x.notForwarded()
	plain := x.needsPlainResponse()
	for i := range h.Fields {
		switch f := &h.Fields[i]; {
		case skip.Has(f.ID):
		case f.ID == h1.Host && h.Authority.Len() > 0:
			dst = h1.AppendField(lines.Flush(dst), f.Name.In(t), x.Request.Host)
		case f.ID == h1.MaxForwards && (h.Method == h1.OPTIONS || h.Method == h1.TRACE):
			dst = appendHops(lines.Flush(dst), f.Name.In(t), f.Value.In(t))
		case f.ID == h1.Other && isForwardingField(f.Name.In(t)) && (!x.trustsX() || hasOddPunctuation(f.Name.In(t))):
		case x.Record.Route.DropsPathFields && route.NamesOtherPath(f.Name.In(t)):
		case namedInConnection(h, t, f):
		case x.Switched && x.isRuledOutField(f.Name.In(t)):
		case plain && equalFold(f.Name.In(t), "accept-encoding"):
			dst = h1.AppendField(lines.Flush(dst), f.Name.In(t), "identity")
		case f.ID == h1.Other && t[f.Name.Off]|0x20 == 'i' && compress.IsCondition(f.Name.In(t), f.Value.In(t)): // most fields save the call
			dst = x.appendCondition(lines.Flush(dst), f.Name.In(t), f.Value.In(t))
		default:
			dst = lines.Append(dst, f)
		}
	}
	dst = append(lines.Flush(dst), x.grantedFields()...)
	if x.flags.oneSubprotocol {
		dst = h1.AppendField(dst, "Sec-WebSocket-Protocol", x.Subprotocol)
	}
	if via := x.listener.Settings.Via; via != "" {
		dst = x.appendVia(dst, via, x.proto()[len("HTTP/"):])
	}
	if x.Trace != nil {
		dst = x.appendTraceparent(dst, x.attemptSpan().Span, x.Trace.Flags)
	}
	dst = x.appendForwarding(dst)
	return x.appendControl(x.editRequest(dst, start))
}

// appendTarget appends the request target in origin form, or "*" (RFC 9112, 3.2.1 and 3.2.4).
func (x *Exchange) appendTarget(dst []byte) []byte {
	h := x.head
	origin := x.head.Origin.In(x.text)
	switch {
	case h.Form == h1.AsteriskForm, h.Form == h1.AbsoluteForm && origin == "" && h.Method == h1.OPTIONS:
		return append(dst, '*')
	case x.Record.Route.Rewrite != nil:
		dst, _ = route.AppendUnchecked(dst, x.Record.Route.Rewrite, &x.Record.Route.Match, &x.Request, "") // Accept has checked it
		return dst
	case origin == "" || origin[0] != '/':
		dst = append(dst, '/')
	}
	return append(dst, origin...)
}

func (x *Exchange) appendTemplate(dst []byte, t *core.Template) (_ []byte, ok bool) {
	return route.AppendTarget(dst, t, &x.Record.Route.Match, &x.Request, x.scheme())
}

// hasSafeTarget reports whether t yields a target for this request. It must be called before the
// key is extracted, because it uses the key's buffer.
func (x *Exchange) hasSafeTarget(t *core.Template) (ok bool) {
	x.scratch, ok = x.appendTemplate(x.scratch[:0], t)
	x.scratch = x.scratch[:0]
	return ok
}

func unsafePathReply() LocalReply {
	return LocalReply{400, "path_unsafe", "the new path would have a dot segment or begin with two slashes"}
}

// hostOf returns the Host value for a request that has no Host field.
func hostOf(asked, addr string) string {
	switch {
	case asked != "":
		return asked
	case len(addr) > 5 && addr[:5] == "unix:":
		return "localhost"
	}
	return addr
}

// hopByHop is the set of fields that are never copied, because they apply to one connection or are
// regenerated.
const hopByHop h1.FieldSet = 1<<h1.Connection | 1<<h1.KeepAlive | 1<<h1.ProxyConnection | 1<<h1.TE | 1<<h1.TransferEncoding |
	1<<h1.ContentLength | 1<<h1.Upgrade | 1<<h1.HTTP2Settings | 1<<h1.RoostRelay | 1<<h1.Dropped

// notForwarded returns the fields of this request that are not sent to the node.
func (x *Exchange) notForwarded() h1.FieldSet {
	set := hopByHop | 1<<h1.Expect | 1<<h1.ProxyAuthorization
	if !x.ReqBody.Chunked || x.ReqBody.noTrailers {
		set |= 1 << h1.Trailer
	}
	return set | x.untrusted()
}

// namedInConnection reports whether Connection names the field, which makes it hop-by-hop (RFC
// 9110, 7.6.1).
func namedInConnection(h *h1.Head, text string, f *h1.Field) bool {
	for _, o := range h.ConnOptions[:h.NOptions] {
		if sameFold(f.Name.In(text), o.In(text)) {
			return true
		}
	}
	return false
}

func appendHops(dst []byte, name, value string) []byte {
	n, ok := number(value)
	if !ok {
		return h1.AppendField(dst, name, value) // not a number; forward it unchanged rather than reject it
	}
	dst = append(append(dst, name...), ": "...)
	return append(strconv.AppendInt(dst, max(n-1, 0), 10), "\r\n"...)
}

// appendVia appends a Via field with this proxy's pseudonym and the received protocol version (RFC
// 9110, 7.6.3).
func (x *Exchange) appendVia(dst []byte, via, version string) []byte {
	dst = append(append(dst, "Via: "...), version...)
	return append(append(append(dst, ' '), via...), "\r\n"...)
}

// appendControl appends framing, expectations, connection options and the empty line.
func (x *Exchange) appendControl(dst []byte) []byte {
	h := x.head
	switch {
	case x.ReqBody.Chunked:
		dst = append(dst, "Transfer-Encoding: chunked\r\n"...)
	case h.Length >= 0:
		dst = appendLength(dst, h.Length)
	}
	if x.AwaitsContinue() {
		dst = append(dst, "Expect: 100-continue\r\n"...)
	}
	switch {
	case h.TETrailers && x.upgrade:
		dst = append(dst, "TE: trailers\r\nConnection: TE, Upgrade\r\n"...)
	case h.TETrailers:
		dst = append(dst, "TE: trailers\r\nConnection: TE\r\n"...) // RFC 9110, 10.1.4
	case x.upgrade:
		dst = append(dst, "Connection: Upgrade\r\n"...)
	}
	if x.upgrade {
		dst = x.appendUpgrade(dst)
	}
	return append(dst, "\r\n"...)
}

func appendLength(dst []byte, n int64) []byte {
	dst = append(dst, "Content-Length: "...)
	return append(strconv.AppendInt(dst, n, 10), "\r\n"...)
}

// appendUpgrade appends the protocols that the client requested and the listener allows.
func (x *Exchange) appendUpgrade(dst []byte) []byte {
	dst = append(dst, "Upgrade: "...)
	list := x.head.Upgrade.In(x.text)
	sep := ""
	for list != "" {
		var token string
		token, list = cutList(list)
		if x.mayUpgrade(token) {
			dst = append(append(dst, sep...), token...)
			sep = ", "
		}
	}
	return append(dst, "\r\n"...)
}

// replay returns the facts that decide whether the request may be sent again.
func (x *Exchange) replay() core.Replay {
	return core.Replay{Idempotent: x.Idempotent(), Replayable: x.Replayable, EarlyData: x.flags.earlyData}
}
