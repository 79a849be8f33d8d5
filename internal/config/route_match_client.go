package config

import (
	"fmt"
	"iter"
	"net"
	"net/netip"
	"slices"
	"strings"

	"roost/internal/core"
	"roost/internal/traffic/route"
)

func (r *routeDraft) matchClient(d *decoder) setting {
	return d.someNetworks("client", &r.rt.Match.Clients, "leave the setting out for any client",
		"The addresses that the client may have. Unlike with `allow`, other clients go on to later routes. Behind a proxy, set the listener's `trusted_proxies`. A client on a unix socket has no address, unless a PROXY header gives it one. See [Matching clients](../guide/routes.md#matching-clients).").storeIn(&r.clients)
}

// blocksClients reports whether r refuses the clients that it matches. Such a route also applies to TCP
// listeners, which close the connection.
func (r *routeDraft) blocksClients() bool {
	return r.rt.Match.Clients != nil && r.rt.Reply != nil && r.rt.Reply.Status >= 400
}

// checkClientAddresses reports routes that match addresses which a listener cannot see, because it
// listens behind a local proxy and does not take the client's address from that proxy.
func (d *decoder) checkClientAddresses(f *configDraft) {
	warned := map[*listenerDraft]bool{} // one fix serves all open routes of a listener
	for _, r := range f.routes {
		if r.rt.Match.Clients == nil {
			continue
		}
		var blind *listenerDraft
		var found advice
		for i, l := range f.listeners {
			if !r.onListeners.has(i) {
				continue
			}
			found = hiddenClientsAdvice(&l.conf, &r.rt.Match)
			if found == (advice{}) { // a route for all listeners may be meant for this one
				blind = nil
				break
			}
			blind = l
		}
		if blind != nil && (!warned[blind] || route.Conceals(&r.rt)) {
			warned[blind] = true
			d.advise(d.item(r.clients, 0), CodeUnreachable, found)
		}
	}
}

// hiddenClientsAdvice reports a listener on which no client has one of m's addresses.
func hiddenClientsAdvice(l *core.Listener, m *core.Match) advice {
	if l.Settings.ProxyProtocol {
		return advice{}
	}
	if strings.HasPrefix(l.Address, "unix:") {
		return doubt(fmt.Sprintf("no client matches, because the clients of listener %s have no address", l.Name),
			"write proxy_protocol: true in the listener, and let the proxy in front send a PROXY header")

	}
	host, _, _ := net.SplitHostPort(l.Address)
	addr, _ := netip.ParseAddr(host)
	isLocal := host == "localhost" || addr.IsLoopback()
	matchesLocal := route.MatchesClient(m, netip.IPv6Loopback()) || slices.ContainsFunc(m.Clients, netip.MustParsePrefix("127.0.0.0/8").Overlaps)
	if !isLocal || matchesLocal || (len(l.Settings.Trust) > 0 && l.Settings.Protocol == core.ServesHTTP) {
		return advice{}
	}
	fix := "if a proxy is in front, add its address to the listener's trusted_proxies"
	if l.Settings.Protocol == core.ServesTCP {
		fix += ", and write proxy_protocol: true"
	}
	return doubt(fmt.Sprintf("no client matches, because all clients of listener %s have a loopback address", l.Name), fix)
}

// matchPerNetwork yields each of m's networks, and a copy of m with only that one. It yields nothing if m has
// a single network.
func matchPerNetwork(m *core.Match) iter.Seq2[netip.Prefix, *core.Match] {
	return func(yield func(netip.Prefix, *core.Match) bool) {
		part := *m
		for i := 0; len(m.Clients) > 1 && i < len(m.Clients); i++ {
			part.Clients = m.Clients[i : i+1]
			if !yield(m.Clients[i], &part) {
				return
			}
		}
	}
}
