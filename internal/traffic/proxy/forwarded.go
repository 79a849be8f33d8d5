package proxy

import (
	"net/netip"
	"strings"

	"roost/internal/core"
	"roost/internal/traffic/h1"
	"roost/internal/traffic/route"
)

// This file handles the forwarding fields, which record where a request came from. They are easy to
// forge, so they are dropped unless they come from a trusted network. If they do, they are kept and
// the peer's address is appended. The last element is therefore always an address that this
// balancer observed itself.

func (x *Exchange) writesX() bool {
	s := x.listener.Settings.Forwarded
	return s == core.ForwardX || s == core.ForwardBoth
}

func (x *Exchange) writesForwarded() bool {
	s := x.listener.Settings.Forwarded
	return s == core.ForwardRFC || s == core.ForwardBoth
}

// untrusted returns the forwarding fields that are not copied: all of them if the peer is
// untrusted, and otherwise those that appendForwarding extends. A trusted peer's X-Forwarded-Proto
// and X-Forwarded-Host are copied, because that peer saw the client's original request.
func (x *Exchange) untrusted() (set h1.FieldSet) {
	if !x.flags.trusted {
		return 1<<h1.XForwardedFor | 1<<h1.XForwardedProto | 1<<h1.XForwardedHost | 1<<h1.Forwarded
	}
	if x.writesX() {
		set = 1 << h1.XForwardedFor
	}
	if x.writesForwarded() {
		set |= 1 << h1.Forwarded
	}
	return set
}

// isForwardingField reports whether a field without an h1.FieldID is a forwarding field. Nodes
// trust X-Real-IP and X-Forwarded-Port just as they trust X-Forwarded-For. An underscore counts as
// a dash, because CGI and WSGI map both to the same variable name.
func isForwardingField(name string) bool {
	const real, family = "x-real-ip", "x-forwarded-"
	if len(name) < len(real) || name[0]|0x20 != 'x' {
		return false
	}
	return route.SameField(name, real) || len(name) >= len(family) && route.SameField(name[:len(family)], family)
}

// findClient returns the client's address, and records whether the peer's forwarding fields are
// trusted. The client is the first untrusted address going backwards from the peer, or the farthest
// address if all are trusted.
func (x *Exchange) findClient() netip.Addr {
	peer := x.peer.Addr
	x.flags.trusted = x.trusts(peer)
	if !x.flags.trusted {
		return peer
	}
	id := h1.XForwardedFor
	if s := x.listener.Settings.Forwarded; s == core.ForwardRFC || s == core.ForwardBoth && x.head.Seen.Has(h1.Forwarded) {
		id = h1.Forwarded
	}
	best := peer
	for i := len(x.head.Fields) - 1; i >= 0; i-- {
		f := &x.head.Fields[i]
		if f.ID != id {
			continue
		}
		list, hop := f.Value.In(x.text), ""
		for list != "" {
			list, hop = cutLast(list)
			a, ok := address(hop, id == h1.Forwarded)
			if !ok {
				return best // unknown or invalid element; use the hop that wrote it
			}
			best = a
			if !x.trusts(a) {
				return best
			}
		}
	}
	return best
}

func (x *Exchange) trusts(a netip.Addr) bool { return trusts(&x.listener.Settings, a) }

// address parses an element of X-Forwarded-For or, if rfc is set, the "for" parameter of an element
// of Forwarded (RFC 7239, 4). A port is allowed and ignored.
func address(s string, rfc bool) (netip.Addr, bool) {
	if rfc {
		if s = forwardedParam(s, "for"); s == "" {
			return netip.Addr{}, false
		}
	}
	if len(s) > 0 && s[0] == '[' {
		end := strings.IndexByte(s, ']')
		if end < 0 {
			return netip.Addr{}, false
		}
		s = s[1:end]
	} else if i := strings.IndexByte(s, ':'); i >= 0 && strings.IndexByte(s[i+1:], ':') < 0 {
		s = s[:i] // IPv4 with a port; IPv6 has at least two colons
	}
	if len(s) > maxAddress || strings.IndexByte(s, '%') >= 0 {
		return netip.Addr{}, false // a zone means nothing outside its host
	}
	a, err := netip.ParseAddr(s)
	return a.Unmap(), err == nil
}

// maxAddress is the maximum length of an IPv6 address in text form, including an IPv4 tail.
const maxAddress = 45

// forwardedParam returns a parameter of a Forwarded element, unquoted.
func forwardedParam(s, param string) string {
	for s != "" {
		var pair string
		pair, s, _ = strings.Cut(s, ";")
		name, v, ok := strings.Cut(trim(pair), "=")
		if !ok || !equalFold(name, param) {
			continue
		}
		if len(v) >= 2 && v[0] == '"' && v[len(v)-1] == '"' {
			v = v[1 : len(v)-1]
		}
		return v
	}
	return ""
}

// appendForwarding appends the configured forwarding fields.
func (x *Exchange) appendForwarding(dst []byte) []byte {
	if x.writesX() {
		dst = x.appendInherited(append(dst, "X-Forwarded-For: "...), h1.XForwardedFor)
		dst = append(appendAddr(dst, x.peer.Addr), "\r\n"...)
		if !x.flags.trusted || !x.head.Seen.Has(h1.XForwardedProto) {
			dst = h1.AppendField(dst, "X-Forwarded-Proto", x.Request.Scheme)
		}
		if x.Request.Host != "" && (!x.flags.trusted || !x.head.Seen.Has(h1.XForwardedHost)) {
			dst = h1.AppendField(dst, "X-Forwarded-Host", x.Request.Host)
		}
	}
	if x.writesForwarded() {
		dst = x.appendInherited(append(dst, "Forwarded: "...), h1.Forwarded)
		dst = append(dst, "for="...)
		if a := x.peer.Addr; a.Is6() {
			dst = append(appendAddr(append(dst, `"[`...), a), `]"`...)
		} else {
			dst = appendAddr(dst, a)
		}
		if x.Request.Host != "" {
			dst = append(append(append(dst, `;host="`...), x.Request.Host...), '"')
		}
		dst = append(append(append(dst, ";proto="...), x.Request.Scheme...), "\r\n"...)
	}
	return dst
}

// appendInherited appends all elements that a trusted peer sent, each followed by a comma. They are
// merged into one field line, because many nodes read only the first line.
func (x *Exchange) appendInherited(dst []byte, id h1.FieldID) []byte {
	if !x.flags.trusted || !x.head.Seen.Has(id) {
		return dst
	}
	for i := range x.head.Fields {
		f := &x.head.Fields[i]
		if v := f.Value.In(x.text); f.ID == id && v != "" && !namedInConnection(x.head, x.text, f) {
			dst = append(append(dst, v...), ", "...)
		}
	}
	return dst
}

func appendAddr(dst []byte, a netip.Addr) []byte {
	if !a.IsValid() {
		return append(dst, "unknown"...) // RFC 7239, 6.2
	}
	return a.AppendTo(dst)
}
