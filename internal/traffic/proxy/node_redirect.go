package proxy

import (
	"roost/internal/core/mono"
	"roost/internal/traffic/protocol/h1"
	"roost/internal/traffic/route"
)

// MayRedirect reports whether the request can be redirected to its node with a 307. Clients follow
// a 307 automatically, so a request that arrived over TLS is never redirected to cleartext.
func (x *Exchange) MayRedirect() bool {
	return !x.GRPC() && x.head.Form != h1.AsteriskForm && (x.Pool.Settings.TLS != nil || !x.cameByHTTPS())
}

// HasOrigin reports whether the request has an Origin field, which browsers send with every
// upgrade.
func (x *Exchange) HasOrigin() bool { return fieldValue(x.head, x.text, "origin") != "" }

// AppendNodeRedirect appends a 307 response that redirects the request to address, a host and port.
func (x *Exchange) AppendNodeRedirect(dst []byte, address string, now mono.Time) []byte {
	x.Record.Status = 307
	dst = append(x.appendVersion(dst), "307 Temporary Redirect\r\n"...)
	start := len(dst)
	dst = append(appendDate(dst, x.unixNano(now)), "Location: http"...)
	if x.Pool.Settings.TLS != nil {
		dst = append(dst, 's')
	}
	dst = append(x.appendTarget(append(append(dst, "://"...), address...)), "\r\n"...)
	dst = x.editResponse(append(x.appendPersistence(dst), "Cache-Control: no-store\r\n"...), start, nil, "", route.NoCaching)
	if x.flags.setsCookie {
		dst = x.appendCookie(dst, start)
	}
	return append(dst, "Content-Length: 0\r\n\r\n"...)
}
