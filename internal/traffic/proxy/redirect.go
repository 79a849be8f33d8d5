package proxy

import (
	"strconv"

	"roost/internal/traffic/protocol/h1"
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
	return x.peer.TLS || (x.flags.trusted && x.originalScheme() == "https")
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
