package engine

import (
	"strings"

	"roost/internal/core"
	"roost/internal/traffic/protocol/mqtt"
	"roost/internal/traffic/protocol/redirect"
)

// A tunnel that may have to move tracks the boundaries of the messages that pass through it.

func (r *redirector) followTCP(t *tunnel, first []byte) {
	if r.startFollowing(t, t.session.settings.Moves.Rate > 0) {
		r.follow(t, t.client, first)
	}
}

// followUpgrade starts tracking an upgraded connection. fromClient and fromNode are the bytes that
// followed the request and the response.
func (r *redirector) followUpgrade(t *tunnel, pool *core.PoolSettings, protocol string, fromClient, fromNode []byte) {
	isWebSocket := strings.EqualFold(protocol, "websocket")
	if !r.startFollowing(t, pool.Moves.Rate > 0 || (isWebSocket && pool.Keeps == core.KeepsData)) {
		return
	}
	if isWebSocket {
		t.protocol = redirect.WebSocket()
	}
	r.follow(t, t.client, fromClient)
	r.follow(t, t.node, fromNode)
}

func (r *redirector) startFollowing(t *tunnel, mayMove bool) bool {
	how := t.Route().Redirect
	if how == nil && !mayMove {
		return false
	}
	r.prepare()
	t.flags |= followed
	if how != nil {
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

// needsBytes reports whether follow must inspect the data from this side, which rules out splicing.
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

// follow scans b and returns the offset of the last message boundary in it, or 0 if there is none.
func (r *redirector) follow(t *tunnel, from *conn, b []byte) (end int) {
	f := r.framingOf(t)
	end = f.Scan(from.side(), b)
	t.protocol = f.Protocol
	if f.Partial != (redirect.Partial{}) {
		r.partial[t] = f.Partial
		t.flags |= midMessage
	} else if t.is(midMessage) {
		delete(r.partial, t)
		t.flags &^= midMessage
	}
	if t.is(keepsFirst) && !from.toNode {
		first := r.first[t]
		first = append(first, b[:min(len(b), redirect.MaxFirst-len(first))]...)
		r.first[t] = first
		if f.Introduced() || len(first) == redirect.MaxFirst {
			r.stopCollectingFirstBytes(t, first)
		}
	}
	return end
}

// stopCollectingFirstBytes stops collecting a client's first bytes and keeps only the data that a
// move will need.
func (r *redirector) stopCollectingFirstBytes(t *tunnel, first []byte) {
	t.flags &^= keepsFirst
	if limit := packetLimit(t.protocol, first); limit > 0 && limit < redirect.MaxReference {
		r.limits[t] = limit
	}
	if t.Route().Redirect.CallbackURL == "" {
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
