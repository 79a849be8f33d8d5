package proxy

import (
	"net/netip"

	"roost/internal/core"
	"roost/internal/traffic/h1"
)

// Origin holds the facts about a request that depend on whether its peer is a trusted proxy.
type Origin struct {
	Client    netip.Addr
	Scheme    string // as the client used it
	RequestID string // from a trusted proxy; "" if the balancer makes one
}

// FindOrigin returns the Origin that an Exchange would find for a parsed request head. It is for
// explaining requests, and is not used on the data path.
func FindOrigin(lv *core.ListenerView, p *Peer, h *h1.Head, text string) Origin {
	x := &Exchange{head: h, text: text, Env: &Env{Random: func() uint64 { return 0 }}}
	x.listener, x.peer = lv, p
	client := x.findClient()
	x.identify()
	return Origin{Client: client, Scheme: x.scheme(), RequestID: x.Record.RequestID.Given}
}
