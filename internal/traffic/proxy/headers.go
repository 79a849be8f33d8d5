package proxy

import (
	"encoding/binary"

	"roost/internal/core"
	"roost/internal/traffic/protocol/h1"
	"roost/internal/traffic/route"
)

// maxGivenID limits the length of a request ID from a trusted proxy. A UUID has 36 bytes.
const maxGivenID = 128

// identify gives the request an ID. It keeps the X-Request-ID of a trusted proxy.
func (x *Exchange) identify() {
	id := &x.Record.RequestID
	if x.flags.trusted { // never set without a head
		if given := fieldValue(x.head, x.text, "x-request-id"); isRequestID(given) {
			id.Given = given
			return
		}
	}
	id.Random = x.randomBytes()
}

func isRequestID(s string) bool {
	for i := range len(s) {
		if s[i] <= ' ' || s[i] >= 0x7f {
			return false
		}
	}
	return s != "" && len(s) <= maxGivenID
}

func (x *Exchange) randomBytes() (b [16]byte) {
	binary.BigEndian.PutUint64(b[:8], x.Env.Random())
	binary.BigEndian.PutUint64(b[8:], max(x.Env.Random(), 1))
	return b
}

// scheme returns the scheme that the client used, possibly towards a trusted proxy.
func (x *Exchange) scheme() string {
	if x.cameByHTTPS() {
		return "https"
	}
	return "http"
}

// editRequest applies the request header rules to the field lines in dst[start:].
func (x *Exchange) editRequest(dst []byte, start int) []byte {
	ofListener := x.listener.Settings.Headers.Request
	ofRoute := x.Record.Route.Headers.Request
	if ofListener == nil && ofRoute == nil {
		return dst
	}
	if !x.flags.hasAuth && !mayReplace(ofListener, x.head, x.text) && !mayReplace(ofRoute, x.head, x.text) {
		start = len(dst)
	}
	return x.edit(dst, start, ofListener, ofRoute, route.AnyCaching)
}

// mayReplace reports whether one of the rules may replace a field of a forwarded head: a field of h, or
// a field that this proxy adds. A replacement is rare, and much cheaper to rule out here than by searching the new head.
func mayReplace(rules []core.HeaderRule, h *h1.Head, text string) bool {
	if rules == nil {
		return false
	}
	var lengths uint64
	for i := range rules {
		if isOwnField(rules[i].Name) {
			return true
		}
		lengths |= 1 << (uint(len(rules[i].Name)) % 64)
	}
	fields := h.Fields
	for j := range fields {
		if name := fields[j].Name; lengths>>((name.End-name.Off)%64)&1 != 0 {
			for i := range rules {
				if route.SameField(name.In(text), rules[i].Name) {
					return true
				}
			}
		}
	}
	return false
}

// isOwnField is true for the fields that this proxy adds to a forwarded head, and for a few others.
func isOwnField(name string) bool {
	switch lower(name[0]) {
	case 'x':
		return len(name) > 2 && lower(name[2]) == 'f' // X-Forwarded-*
	case 's':
		return len(name) == len(protocolField)
	case 'd', 'f', 'h', 'r', 't', 'v': // Date, Forwarded, Host, Roost-*, traceparent, Via
		return true
	}
	return false
}

// editResponse applies the response header rules to the field lines in dst[start:], and adds the cookies
// of authentication services. h is the node's head, or nil for a local reply.
func (x *Exchange) editResponse(dst []byte, start int, h *h1.Head, text string, caching route.Caching) []byte {
	rt := x.Record.Route
	if !x.flags.hasAuth {
		return x.applyResponseRules(dst, start, rt, h, text, caching)
	}
	if x.InSubrequest() { // rules that are meant for the node's content must not make caches keep a login redirect
		caching = route.LessCaching
	}
	return x.addGrantedCookies(x.applyResponseRules(dst, start, rt, h, text, caching), start)
}

func (x *Exchange) applyResponseRules(dst []byte, start int, rt *core.Route, h *h1.Head, text string, caching route.Caching) []byte {
	var ofRoute []core.HeaderRule
	if rt != nil {
		ofRoute = rt.Headers.Response
	}
	ofListener := x.listener.Settings.Headers.Response
	if ofListener == nil && ofRoute == nil {
		return dst
	}
	if h != nil && !mayReplace(ofListener, h, text) && !mayReplace(ofRoute, h, text) {
		start = len(dst)
	}
	return x.edit(dst, start, ofListener, ofRoute, caching)
}

func (x *Exchange) edit(dst []byte, start int, ofListener, ofRoute []core.HeaderRule, caching route.Caching) []byte {
	f := route.Facts{Request: &x.Request, ID: &x.Record.RequestID, Scheme: x.scheme(), Now: x.unixSeconds(x.Record.Start)}
	if ofListener != nil {
		dst = caching.EditFields(dst, start, ofListener, &f)
	}
	if ofRoute != nil {
		dst = caching.EditFields(dst, start, ofRoute, &f)
	}
	return dst
}

// noteForLog records the fields that only the access log needs.
func (x *Exchange) noteForLog() {
	for i := range x.head.Fields {
		switch f := &x.head.Fields[i]; {
		case f.ID != h1.Other:
		case equalFold(f.Name.In(x.text), "user-agent"):
			x.Record.UserAgent = f.Value.In(x.text)
		case equalFold(f.Name.In(x.text), "referer"):
			x.Record.Referer = f.Value.In(x.text)
		}
	}
}
