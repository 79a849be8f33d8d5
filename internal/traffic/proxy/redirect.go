package proxy

import (
	"strconv"

	"roost/internal/traffic/h1"
	"roost/internal/traffic/route"
)

// redirect returns the reply that redirects a client to HTTPS.
func (x *Exchange) redirect() LocalReply {
	if route.WithoutPort(x.Request.Host) == "" {
		return LocalReply{400, "https_required", "use https://"}
	}
	return LocalReply{308, "https_required", "use https://"}
}

// cameByHTTPS reports whether the client used TLS, either to this balancer or to a trusted proxy.
func (x *Exchange) cameByHTTPS() bool {
	if x.peer.TLS || !x.flags.trusted {
		return x.peer.TLS
	}
	for i := range x.head.Fields {
		f := &x.head.Fields[i]
		if (f.ID == h1.XForwardedProto || f.ID == h1.Forwarded) && saysHTTPS(f.Name.In(x.text), f.Value.In(x.text)) {
			return true
		}
	}
	return false
}

// saysHTTPS reports whether a header field indicates that the client reached the first proxy over
// HTTPS.
func saysHTTPS(name, value string) bool {
	first, _ := cutList(value)
	if equalFold(name, "forwarded") {
		return equalFold(forwardedParam(first, "proto"), "https")
	}
	return equalFold(name, "x-forwarded-proto") && equalFold(first, "https")
}

func (x *Exchange) appendLocation(dst []byte) []byte {
	dst = append(append(dst, "Location: https://"...), route.WithoutPort(x.Request.Host)...)
	if port := x.listener.Settings.RedirectPort; port != 443 {
		dst = strconv.AppendUint(append(dst, ':'), uint64(port), 10)
	}
	if x.head.Form != h1.AsteriskForm {
		dst = append(dst, x.Request.Target...)
	}
	return append(dst, "\r\n"...)
}
