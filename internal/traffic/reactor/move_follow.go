package reactor

import (
	"strings"

	"roost"
	"roost/internal/traffic/mqtt"
	"roost/internal/traffic/redirect"
)

// A tunnel that may have to move follows the messages that go through it, to know where one ends.

func (l *loop) followTCP(t *tunnel, first []byte) {
	if l.startFollowing(t, &t.session.settings) {
		l.follow(t, t.client, first)
	}
}

// followUpgrade takes what the node has sent after its response.
func (l *loop) followUpgrade(t *tunnel, ex *exchange, protocol string, input []byte) {
	if !l.startFollowing(t, ex.Settings()) {
		return
	}
	if strings.EqualFold(protocol, "websocket") {
		t.protocol = redirect.WebSocket()
	}
	l.follow(t, t.client, l.input(t.client))
	l.follow(t, t.node, input)
}

func (l *loop) startFollowing(t *tunnel, pool *roost.PoolSettings) bool {
	how := t.Route().Redirect
	if how == nil && pool.Moves.Rate == 0 {
		return false
	}
	l.redirects.prepare()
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

func (l *loop) framingOf(t *tunnel) redirect.Framing {
	f := redirect.Framing{Protocol: t.protocol}
	if t.is(midMessage) {
		f.Partial = l.redirects.partial[t]
	}
	return f
}

// follow returns where the last message ends that ends in b; 0: none does.
func (l *loop) follow(t *tunnel, from *conn, b []byte) (end int) {
	r, f := &l.redirects, l.framingOf(t)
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
			l.endFirst(t, first)
		}
	}
	return end
}

// endFirst keeps what a move will need of a client's first bytes.
func (l *loop) endFirst(t *tunnel, first []byte) {
	t.flags &^= keepsFirst
	if limit := packetLimit(t.protocol, first); limit > 0 && limit < redirect.MaxReference {
		l.redirects.limits[t] = limit
	}
	if t.Route().Redirect.Ask == "" {
		delete(l.redirects.first, t)
	}
}

func packetLimit(p redirect.Protocol, first []byte) uint32 {
	connect, _ := mqtt.ReadConnect(unsafeString(p.Payload(first)))
	return connect.MaxPacket
}

func (l *loop) unfollow(t *tunnel) {
	if t.is(followed) {
		delete(l.redirects.partial, t)
		delete(l.redirects.first, t)
		delete(l.redirects.limits, t)
	}
}
