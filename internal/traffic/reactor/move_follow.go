package reactor

import (
	"strings"

	"roost"
	"roost/internal/traffic/mqtt"
	"roost/internal/traffic/redirect"
)

// A tunnel that may have to move follows the messages that go through it, to know where one ends.

func (r *redirector) followTCP(t *tunnel, first []byte) {
	if r.startFollowing(t, &t.session.settings) {
		r.follow(t, t.client, first)
	}
}

// followUpgrade takes the bytes that the client sent after its request, and the node after its response.
func (r *redirector) followUpgrade(t *tunnel, pool *roost.PoolSettings, protocol string, fromClient, fromNode []byte) {
	if !r.startFollowing(t, pool) {
		return
	}
	if strings.EqualFold(protocol, "websocket") {
		t.protocol = redirect.WebSocket()
	}
	r.follow(t, t.client, fromClient)
	r.follow(t, t.node, fromNode)
}

func (r *redirector) startFollowing(t *tunnel, pool *roost.PoolSettings) bool {
	how := t.Route().Redirect
	if how == nil && pool.Moves.Rate == 0 {
		return false
	}
	r.prepare()
	if t.flags |= followed; how != nil {
		t.flags |= keepsFirst
	}
	return true
}

func (c *conn) side() redirect.Side {
	if c.toNode {
		return redirect.Node
	}
	return redirect.Client
}

// needsBytes reports whether follow must see what a side sends, so that it can't go through a pipe.
func (t *tunnel) needsBytes(from *conn) bool {
	return t.is(followed) && t.protocol.Follows(from.side())
}

func (r *redirector) framingOf(t *tunnel) redirect.Framing {
	f := redirect.Framing{Protocol: t.protocol}
	if t.is(midMessage) {
		f.Partial = r.partial[t]
	}
	return f
}

// follow returns where the last message ends that ends in b; 0: none does.
func (r *redirector) follow(t *tunnel, from *conn, b []byte) (end int) {
	f := r.framingOf(t)
	end = f.Scan(from.side(), b)
	if t.protocol = f.Protocol; f.Partial != (redirect.Partial{}) {
		r.partial[t] = f.Partial
		t.flags |= midMessage
	} else if t.is(midMessage) {
		delete(r.partial, t)
		t.flags &^= midMessage
	}
	if t.is(keepsFirst) && !from.toNode {
		first := r.first[t]
		first = append(first, b[:min(len(b), redirect.MaxFirst-len(first))]...)
		if r.first[t] = first; f.Introduced() || len(first) == redirect.MaxFirst {
			r.endFirst(t, first)
		}
	}
	return end
}

// endFirst keeps what a move will need of a client's first bytes.
func (r *redirector) endFirst(t *tunnel, first []byte) {
	t.flags &^= keepsFirst
	if limit := packetLimit(t.protocol, first); limit > 0 && limit < redirect.MaxReference {
		r.limits[t] = limit
	}
	if t.Route().Redirect.Ask == "" {
		delete(r.first, t)
	}
}

func packetLimit(p redirect.Protocol, first []byte) uint32 {
	connect, _ := mqtt.ReadConnect(unsafeString(p.Payload(first)))
	return connect.MaxPacket
}

func (r *redirector) unfollow(t *tunnel) {
	if t.is(followed) {
		delete(r.partial, t)
		delete(r.first, t)
		delete(r.limits, t)
	}
}
