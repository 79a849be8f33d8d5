package pick

import (
	"roost/internal/core"
	"roost/internal/core/keymemory"
)

// An ID that a node has issued, such as that of an upload or a job, often names something that outlasts a restart of that
// node. Any other node responds with 404, and the client then starts over. So the ID stays for the grace of sessions, also if
// the node refuses connections or is silent. A cookie does not, because another node would let its user log in again.

// awaitsIssuer reports whether a request has an ID whose node cannot serve it now, but may return.
func (s *search) awaitsIssuer(m keymemory.Memory, known keymemory.Choice) bool {
	if !s.key.MayBeID || !known.Issued || known.Node == core.NoNode {
		return false
	}
	n := s.node(known.Node)
	hasLeft := !n.Listed || n.Dismissed.Has(s.hash) || (n.Draining && m.Idle(known, s.now))
	switch {
	case hasLeft:
		return false
	case !n.KeepsSessions:
		return n.MayReturn
	}
	// Package control has yet to see the failure.
	isAvoided := s.request.own == awaitsIssuer && n.InBackoff(s.now)
	return isAvoided || !s.servesOwnSessions(known.Node)
}

// waitForIssuer makes a request wait for the node that has issued its ID. While no node is healthy, the rules for an
// outage apply to that node alone.
func (s *search) waitForIssuer(ref core.NodeRef) choice {
	if s.pool.ActiveNodes > 0 {
		s.request.own = awaitsIssuer
		s.request.History.Allow(ref)
		return noNode(core.IssuerAway)
	}
	if sess := (session{former: ref}); sess.mayTryFormer(s) {
		return s.chooseOrWait(ref, core.WhyLastResort)
	}
	return noNode(core.PoolEmpty)
}
