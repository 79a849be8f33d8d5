package pick

import (
	"roost/internal/core"
	"roost/internal/core/keymemory"
	"roost/internal/core/mono"
)

// recordSession renews or binds the session of an attempt that begins.
//
// A session is bound to a new node only when that node responds; see Accepted. Otherwise a short outage of
// all nodes would bind the session to the last node that was tried. A session that has taken the least busy node is
// bound at once, so that its concurrent requests agree.
func recordSession(s *search, c choice) {
	if c.why == core.WhyRemembered || c.why == core.WhyLeastBusy {
		Bind(s.pool, s.hash, c.node, s.now)
	} else {
		s.request.facts.set(binds, true)
	}
}

// Bind makes a node the node of a session, if p remembers keys.
func Bind(p *core.PoolView, k core.KeyHash, node core.NodeRef, now mono.Time) {
	if m, ok := keymemory.Of(p); ok {
		m.Put(k, node, 0, now)
	}
}

// Offer records a new value of Roost's own cookie, if p remembers keys.
func Offer(p *core.PoolView, k core.KeyHash, node core.NodeRef, now mono.Time) {
	if m, ok := keymemory.Of(p); ok {
		m.Offer(k, node, now)
	}
}

// KeepInUse renews a session that has a connection to a node, unless the session has moved since.
func KeepInUse(p *core.PoolView, k core.KeyHash, node *core.Live, now mono.Time) {
	if m, ok := keymemory.Of(p); ok && m.KeepsSessions() {
		if ref := m.Get(k, now).Node; ref != core.NoNode && p.Nodes[ref].Live == node {
			m.Put(k, ref, 0, now)
		}
	}
}

// Accepted binds the key to the node of an attempt, if Begin has deferred the binding. Call it when the node has accepted a
// raw connection, or has sent a response that shows that it serves the key, which a busy response does not. p must be the
// view that was passed to Begin.
func Accepted(p *core.PoolView, a *core.Attempt, r *Request, now mono.Time) {
	if r.facts.has(binds) && !learnedMeanwhile(p, a, r, now) {
		Bind(p, a.Key, a.Node, now)
	}
}

// learnedMeanwhile reports whether a session is remembered on another node that can serve it, as when
// a peer's update arrives during the attempt. The attempt was then a wrong guess, and is no move.
func learnedMeanwhile(p *core.PoolView, a *core.Attempt, r *Request, now mono.Time) bool {
	m, ok := keymemory.Of(p)
	if !ok || !r.InSession() || a.Why == core.WhyCookie {
		return false
	}
	s := search{pool: p, request: r, hash: a.Key, now: now}
	known := m.Get(a.Key, now)
	failedForPeer := r.PeerDialFailed && r.History.Tried(known.Node) // the loss of only the peer moves no session
	return known.Node != a.Node && !failedForPeer && s.keepsSession(m, known)
}
