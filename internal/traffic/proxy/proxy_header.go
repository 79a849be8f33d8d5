package proxy

import (
	"net/netip"
	"strings"

	"roost"
	"roost/internal/format/proxyproto"
)

// PeekResult is what the first bytes of a connection lead to.
type PeekResult uint8

const (
	Ready    PeekResult = iota
	NeedMore            // call again with all bytes when more have come, within HeadTimeout
	Reject              // the LocalReply says why
)

// MaxProxyHeader is the most bytes that ReadProxyHeader needs.
const MaxProxyHeader = proxyproto.MaxHeader

// ReadProxyHeader reads the PROXY header at the start of a connection, if its listener wants one. p gets what it says,
// and n is its size. Only networks that the listener trusts may send one: others are rejected before they have sent
// anything. final: no more bytes will come.
func (p *Peer) ReadProxyHeader(set *roost.ListenerSettings, text string, final bool) (n int, o PeekResult, r LocalReply) {
	if !set.ProxyProtocol {
		return 0, Ready, LocalReply{}
	}
	if p.Addr.IsValid() && !trusts(set, p.Addr) { // a unix socket has permissions instead
		return 0, Reject, LocalReply{403, "proxy_untrusted", "a PROXY header is not taken from this network"}
	}
	var h proxyproto.Header
	whole, err := proxyproto.Parse(text, &h)
	switch {
	case err == proxyproto.ErrChecksum:
		return 0, Reject, LocalReply{400, "proxy_invalid", "the checksum of the PROXY header is wrong"}
	case err != nil:
		return 0, Reject, LocalReply{400, "proxy_invalid", "the connection does not begin with a PROXY header that can be read"}
	case !whole && final:
		return 0, Reject, LocalReply{400, "proxy_invalid", "the connection ended inside its PROXY header"}
	case !whole:
		return 0, NeedMore, LocalReply{}
	case h.Local:
		return h.Size, Ready, LocalReply{} // the proxy itself, as a health check
	}
	if h.Src.IsValid() { // else the sender does not know, and the socket's addresses count (proxy-protocol.txt, 2.1 and 2.2)
		p.Addr, p.Port, p.To = h.Src.Addr(), h.Src.Port(), h.Dst
	}
	p.TLVs = strings.Clone(string(h.TLVs)) // it outlives the bytes it was read from
	return h.Size, Ready, LocalReply{}
}

func trusts(set *roost.ListenerSettings, a netip.Addr) bool {
	for _, p := range set.Trust {
		if p.Contains(a) {
			return true
		}
	}
	return false
}
