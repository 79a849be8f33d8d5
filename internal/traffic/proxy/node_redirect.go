package proxy

import "roost/internal/traffic/h1"

// MayRedirect reports whether the request can be sent to its node by a 307. Clients follow that by themselves, so one that came under
// TLS is never sent to clear text.
func (x *Exchange) MayRedirect() bool {
	return !x.GRPC() && x.head.Form != h1.AsteriskForm && (x.Pool.Settings.TLS != nil || !x.cameByHTTPS())
}

// HasOrigin reports whether the request has the field that browsers send with each upgrade.
func (x *Exchange) HasOrigin() bool { return fieldValue(x.head, x.text, "origin") != "" }

// AppendNodeRedirect appends the response that sends the request to a host and port.
func (x *Exchange) AppendNodeRedirect(dst []byte, address string, now int64) []byte {
	x.Record.Status = 307
	dst = append(appendDate(append(x.appendVersion(dst), "307 Temporary Redirect\r\n"...), now), "Location: http"...)
	if x.Pool.Settings.TLS != nil {
		dst = append(dst, 's')
	}
	dst = append(append(append(dst, "://"...), address...), x.Request.Target...)
	return append(x.appendPersistence(append(dst, "\r\n"...)), "Cache-Control: no-store\r\nContent-Length: 0\r\n\r\n"...)
}
