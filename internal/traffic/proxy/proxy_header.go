package proxy

import (
	"strings"

	"roost/internal/core"
	"roost/internal/format/proxyproto"
)

// PeekResult is the result of examining the first bytes of a connection.
type PeekResult uint8

const (
	Ready    PeekResult = iota
	NeedMore            // call again with all bytes once more have arrived, within HeadTimeout
	Reject              // the LocalReply gives the reason
)

// ReadProxyHeader reads the PROXY header at the start of a connection, if the listener expects one.
// It stores the header's contents in p and returns its size as n. Only the listener's trusted
// networks may send a header; other peers are rejected before they send anything. final reports
// that no more bytes will arrive.
func (p *Peer) ReadProxyHeader(set *core.ListenerSettings, text string, final bool) (n int, o PeekResult, r LocalReply) {
	if !set.ProxyProtocol {
		return 0, Ready, LocalReply{}
	}
	if p.Addr.IsValid() && !set.Trust.Contains(p.Addr) { // unix sockets rely on file permissions
		return 0, Reject, LocalReply{403, "proxy_untrusted", "PROXY headers are not accepted from this network"}
	}
	var h proxyproto.Header
	whole, err := proxyproto.Parse(text, &h)
	switch {
	case err == proxyproto.ErrChecksum:
		return 0, Reject, LocalReply{400, "proxy_invalid", "the checksum of the PROXY header is wrong"}
	case err != nil:
		return 0, Reject, LocalReply{400, "proxy_invalid", "the connection does not begin with a valid PROXY header"}
	case !whole && final:
		return 0, Reject, LocalReply{400, "proxy_invalid", "the connection ended inside its PROXY header"}
	case !whole:
		return 0, NeedMore, LocalReply{}
	case h.Local:
		return h.Size, Ready, LocalReply{} // the proxy's own connection, such as a health check
	}
	// If the sender has no source address to report, the socket's addresses apply
	// (proxy-protocol.txt, 2.1 and 2.2).
	if h.Src.IsValid() {
		p.Addr = h.Src.Addr()
		p.Port = h.Src.Port()
		p.To = h.Dst
	}
	p.TLVs = strings.Clone(string(h.TLVs)) // must outlive the input buffer
	return h.Size, Ready, LocalReply{}
}
