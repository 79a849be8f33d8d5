package pick

import (
	"time"

	"roost/internal/core"
	"roost/internal/core/choices"
	"roost/internal/core/mono"
	"roost/internal/traffic/sticky"
)

// chooseSession chooses the node that has a session, however busy it is. That is the node that
// Roost's cookie names, or else the remembered one.
//
// A new key, and a cookie whose node is gone, take the least busy node if all their concurrent requests
// will agree on it. Other keys go by the table. ok is false if no node is available.
func (s *search) chooseSession(o *order, k *core.Key) (_ choice, ok bool) {
	p := s.pool
	m, remembers := choices.Of(p)
	own := core.NoNode
	tag, named := core.CookieTag(0), false
	if k.Cookie {
		tag, named = sticky.Node(k.Bytes)
	}
	if named {
		own = s.findTag(o, tag)
		age := time.Duration(k.CookieAge) * time.Second
		if k.AwaitNode && s.isUnknown(own, age) {
			return choice{refusal: core.RefusedUnknownNode}, true
		}
		// The age counts too, because the memory may lack a value that comes back for the first time.
		if s.hasSessions(own) && !(remembers && draining(p, own) && age >= p.Settings.Remember && m.Idle(m.Get(k.Hash, s.now), s.now)) {
			return s.chooseOrWait(own, core.WhyCookie), true
		}
	}
	isNew := false // the memory will keep the key on whichever node it gets
	if remembers {
		c := m.Get(k.Hash, s.now)
		isNew = c.Free || c.Found
		switch {
		case !c.Found && !named && k.Recall:
			return choice{refusal: core.RefusedUnknownKey}, true
		case c.Found && k.AwaitNode && s.isUnknown(c.Node, c.Age):
			return choice{refusal: core.RefusedUnknownNode}, true
		case s.hasSessions(c.Node) && !(draining(p, c.Node) && m.Idle(c, s.now)):
			return s.chooseOrWait(c.Node, core.WhyRemembered), true
		case k.MayBeNew && m.PlacesByLoad(c, p.Settings.NewKeys, s.now):
			if ref := m.Propose(k.Hash, s.leastBusy(o, core.RowLen)); s.hasSessions(ref) {
				return s.chooseOrWait(ref, core.WhyLeastBusy), true
			}
		case own == core.NoNode:
			own = c.Node
		}
	}
	ref := core.NoNode
	if named || own != core.NoNode {
		ref = s.adopter(own)
	}
	if named && ref == core.NoNode {
		ref = s.leastBusy(o, core.RowLen)
	}
	if ref != core.NoNode {
		return choice{node: ref, why: core.WhyLeastBusy}, true
	}
	if c, ok := s.chooseByTable(k, isNew); ok {
		return c, true
	}
	// If all nodes seem to have failed, the checks may be wrong. The session must then not be lost.
	if own != core.NoNode && !p.Settings.RefuseUnhealthy && s.isListed(own) && !s.wasTried(own) {
		return s.chooseOrWait(own, core.WhyPanic), true
	}
	return choice{}, false
}

// chooseByTable chooses the first node in service in a key's order, however busy it is. A new key
// prefers a node that admits it.
func (s *search) chooseByTable(k *core.Key, isNew bool) (_ choice, ok bool) {
	p := s.pool
	w := p.Table.Walk(k.Hash)
	first := choice{node: core.NoNode}
	for i := 0; ; i++ {
		ref, home := w.Next()
		if ref == core.NoNode {
			break
		}
		switch {
		case !takesRequests(p, ref) || !s.hasSessions(ref):
		case !isNew || s.wants(ref):
			return s.chooseOrWait(ref, why(&w, i, home, false)), true
		case first.node == core.NoNode:
			first = s.chooseOrWait(ref, why(&w, i, home, false))
		}
	}
	return first, first.node != core.NoNode
}

// findTag returns the node with a tag, or NoNode.
func (s *search) findTag(o *order, tag core.CookieTag) core.NodeRef {
	nodes := s.pool.Nodes
	if home := o.row[0]; home != core.NoNode && nodes[home].Tag == tag {
		return home // the usual case; see sticky.AppendValue
	}
	for ref := range nodes {
		if nodes[ref].Tag == tag {
			return core.NodeRef(ref)
		}
	}
	return core.NoNode
}

// tableLag is ample time for a table to reach all balancers, even if their clocks differ.
const tableLag = 30 * time.Second

// isUnknown reports whether a session's node may have been added so recently that this balancer
// lacks the table or the address. age is the time since the session was known to be on that node.
func (s *search) isUnknown(ref core.NodeRef, age time.Duration) bool {
	if ref == core.NoNode {
		// A long roster may have forgotten the node, and then no table will bring it back.
		return age < tableLag || len(s.pool.Nodes) <= core.MinRemovedNodes
	}
	return s.pool.Table.Roster[ref].Weight > 0 && s.pool.Nodes[ref].Addr == ""
}

// isListed reports whether a node is up or draining.
func (s *search) isListed(ref core.NodeRef) bool {
	n := &s.pool.Nodes[ref]
	return s.pool.Table.Roster[ref].Weight > 0 && n.Addr != "" && n.AdminState != core.AdminDown && !n.Unannounced
}

// hasSessions reports whether the sessions of a node can be served there.
func (s *search) hasSessions(ref core.NodeRef) bool {
	if ref == core.NoNode || !s.isListed(ref) || s.wasTried(ref) {
		return false
	}
	n := &s.pool.Nodes[ref]
	if n.InGrace && (s.pool.ActiveNodes > 0 || !s.pool.Settings.RefuseUnhealthy) {
		return !s.isHeld(ref)
	}
	return !s.pool.Liveness.IsDead(ref) && (n.Via != nil || n.Health != core.Unhealthy) && !s.isHeld(ref)
}

// chooseOrWait chooses a node, or makes the request wait for it if it is at its hard limit.
func (s *search) chooseOrWait(ref core.NodeRef, why core.Why) choice {
	if s.full(ref) {
		return choice{node: ref, refusal: core.RefusedFull, onlyNode: true}
	}
	return choice{node: ref, why: why}
}

// Bind makes a node the node of a session, if p remembers keys.
func Bind(p *core.PoolView, k core.KeyHash, node core.NodeRef, now mono.Time) {
	if m, ok := choices.Of(p); ok {
		m.Put(k, node, 0, now)
	}
}

// Offer records a new value of Roost's own cookie, if p remembers keys.
func Offer(p *core.PoolView, k core.KeyHash, node core.NodeRef, now mono.Time) {
	if m, ok := choices.Of(p); ok {
		m.Offer(k, node, now)
	}
}

// KeepInUse renews a session that has a connection to a node, unless the session has moved since.
func KeepInUse(p *core.PoolView, k core.KeyHash, node *core.Live, now mono.Time) {
	if m, ok := choices.Of(p); ok && m.KeepsSessions() {
		if ref := m.Get(k, now).Node; ref != core.NoNode && p.Nodes[ref].Live == node {
			m.Put(k, ref, 0, now)
		}
	}
}

// Accepted must be called when the node of an attempt has responded, unless it was busy, or has
// accepted a raw connection. p must be the view that was passed to Begin.
func Accepted(p *core.PoolView, a *core.Attempt, t *core.Tried, now mono.Time) {
	if t.Binds && !learnedMeanwhile(p, a, t, now) {
		Bind(p, a.Key, a.Node, now)
	}
}

// learnedMeanwhile reports whether a session is remembered on another node that can serve it, as when
// a peer's update arrives during the attempt. The attempt was then a wrong guess, and is no move.
func learnedMeanwhile(p *core.PoolView, a *core.Attempt, t *core.Tried, now mono.Time) bool {
	m, ok := choices.Of(p)
	if !ok || !t.Session || a.Why == core.WhyCookie {
		return false
	}
	s := search{pool: p, tried: t, now: now}
	c := m.Get(a.Key, now)
	return c.Node != a.Node && s.hasSessions(c.Node) && !(draining(p, c.Node) && m.Idle(c, now))
}
