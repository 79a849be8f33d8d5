package engine

import (
	"roost/internal/core"
	"roost/internal/format/pki"
)

// A handshake refuses a revoked certificate, but a device may keep its connection for months. Open connections are
// therefore checked whenever the revocation lists change.

// AbortRevoked aborts the listener's connections whose client certificates are revoked. revoked returns the current
// set, and must not block. The engine keeps it for handshakes that began before the change. AbortRevoked does not block.
func (e *Engine) AbortRevoked(id core.ListenerID, revoked func() pki.Revoked) {
	for _, ln := range e.allListeners() {
		if ln.id != id {
			continue
		}
		ln.revoked.Store(&revoked)
		for _, l := range e.loops {
			l.post(func(l *loop) { l.abortRevoked(ln) })
		}
	}
}

func (l *loop) abortRevoked(ln *listener) {
	aborted := 0
	l.slab.all(func(c *conn) {
		if c.listener == ln && c.isRevoked() {
			l.forceAbort(c)
			aborted++
		}
	})
	l.runStreams()
	if aborted > 0 {
		l.engine.opts.Log.Warn("closed connections whose client certificates are revoked", "connections", aborted)
	}
}

// isRevoked reports whether c is a client's socket whose handshake has verified a certificate that is now revoked.
func (c *conn) isRevoked() bool {
	if c.toNode || c.isStream() || c.tls == nil || c.tls.socket.handshake != nil || c.tls.cert == nil {
		return false
	}
	current := c.listener.revoked.Load()
	if current == nil {
		return false
	}
	revoked := (*current)()
	return revoked.Len() > 0 && revoked.Check(c.tls.tls.ConnectionState().VerifiedChains) != nil
}
