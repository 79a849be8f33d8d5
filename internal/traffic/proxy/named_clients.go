package proxy

// A cloud balancer or a gateway often has an address that an allow list admits. If it is missing from
// trusted_proxies, all of its clients would have that address. Its forwarding fields cannot be trusted to admit
// anyone, but they show that a stranger is behind it.

import (
	"roost/internal/core"
	"roost/internal/traffic/protocol/h1"
)

// CodeUnlistedProxy is the reason code of a request that is refused for an address in its forwarding fields.
const CodeUnlistedProxy = "trusted_proxies_missing"

func unlistedProxyReply() LocalReply {
	return LocalReply{403, "trusted_proxies_missing", "the request names a client that is not allowed, and its proxy is not in trusted_proxies"}
}

// NamesOutside implements [core.NamedClients]. It reads all kinds of fields, because a proxy writes one kind
// and passes on the others from its client.
func (x *Exchange) NamesOutside(networks core.Networks) bool {
	for i := range x.head.Fields {
		f := &x.head.Fields[i]
		if f.ID != h1.XForwardedFor && f.ID != h1.Forwarded && !equalFold(f.Name.In(x.text), "x-real-ip") {
			continue
		}
		for list := f.Value.In(x.text); list != ""; {
			var hop string
			list, hop = cutLast(list)
			a, ok := address(hop, f.ID == h1.Forwarded)
			if ok && core.IsPublic(a) && a != x.Request.Client && !x.trusts(a) && !networks.Contains(a) {
				return true
			}
		}
	}
	return false
}
