// Package forwardauth decides what an authentication service receives, and what its response adds to
// a request. The request to the service is called the subrequest.
//
// The subrequest is a GET without a body. It has the client's fields, and describes the original request
// in the fields that Traefik and Caddy use. Services base their decision on that description, so no
// part of it comes from a field that the client has chosen.
package forwardauth

import (
	"net/netip"

	"roost/internal/core"
	"roost/internal/traffic/protocol/h1"
	"roost/internal/traffic/route"
)

// AppendDescription appends the fields that describe r to the service, with the given reading of its
// path. scheme is the one that the client used.
//
// The host is the one that selected the route, and X-Forwarded-For has only the client's address, even
// behind a trusted proxy. Services read the first address of a list, which the client can choose.
func AppendDescription(dst []byte, r *core.Request, reading route.Reading, scheme string) []byte {
	dst = append(append(dst, "X-Forwarded-Method: "...), r.Method...)
	dst = append(append(dst, "\r\nX-Forwarded-Proto: "...), scheme...)
	dst = append(append(dst, "\r\nX-Forwarded-Host: "...), r.Host...)
	dst = append(dst, "\r\nX-Forwarded-Uri: "...)
	dst = append(reading.Append(dst, r.Target), "\r\n"...)
	return appendClient(dst, r.Client)
}

func appendClient(dst []byte, client netip.Addr) []byte {
	if !client.IsValid() { // a unix socket; without the field, the service would take Roost for the client
		return append(dst, "X-Forwarded-For: unknown\r\nX-Real-IP: unknown\r\n"...)
	}
	dst = append(dst, "X-Forwarded-For: "...)
	start := len(dst)
	dst = route.AppendAddr(dst, client)
	addr := dst[start:]
	return append(append(append(dst, "\r\nX-Real-IP: "...), addr...), "\r\n"...)
}

// withheld is the set of fields that describe the request's origin or its body.
const withheld h1.FieldSet = 1<<h1.Forwarded | 1<<h1.XForwardedFor | 1<<h1.XForwardedHost | 1<<h1.XForwardedProto |
	1<<h1.ContentType | 1<<h1.Expect | 1<<h1.Trailer | 1<<h1.MaxForwards

// Withholds reports whether a field of the client is left out of the subrequest. Such a field describes
// the original request, or its body, or could turn the service's 200 into a 206, 304 or 412.
func Withholds(id h1.FieldID, name string) bool {
	if id != h1.Other {
		return withheld.Has(id)
	}
	switch name[0] | 0x20 {
	case 'x':
		return hasPrefix(name, "x-forwarded-") || hasPrefix(name, "x-original-") || route.SameField(name, "x-real-ip") || route.SameField(name, "x-rewrite-url")
	case 'c':
		return hasPrefix(name, "content-")
	case 'i':
		return hasPrefix(name, "if-")
	}
	return route.SameField(name, "range")
}
