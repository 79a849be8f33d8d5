package pick

import "roost/internal/core"

// Urgency indicates how soon a long connection must leave its node.
type Urgency uint8

const (
	AtHome    Urgency = iota
	MoveLater         // a stray that cannot move to its owner now
	MovePaced
	MoveNow // the current node has failed
)

// Stray returns the owner of key k, and how urgently a long connection on the node at must move
// there.
func Stray(p *core.PoolView, k core.KeyHash, at core.NodeRef) (owner core.NodeRef, u Urgency) {
	owner = p.Table.Owner(p.Liveness, k)
	if owner == at || owner == core.NoNode {
		return at, AtHome
	}
	if p.Liveness.IsDead(at) {
		return owner, MoveNow
	}
	if p.Pace.Paused || p.Minority || !reachable(&p.Nodes[owner]) {
		return owner, MoveLater
	}
	return owner, MovePaced
}

// StrayWithoutKey returns the urgency for a node's long connections that have no key. They leave a
// draining node if another node can accept them, unless the pool moves only idle keys.
func StrayWithoutKey(p *core.PoolView, at core.NodeRef) Urgency {
	if int(at) >= len(p.Nodes) || p.Settings.Moves.WhenIdle || !draining(p, at) {
		return AtHome
	}
	for i := 0; i < len(p.Nodes) && !p.Pace.Paused; i++ {
		ref := core.NodeRef(i)
		if p.Table.Roster[i].Weight > 0 && !draining(p, ref) && !p.Liveness.IsDead(ref) && reachable(&p.Nodes[i]) {
			return MovePaced
		}
	}
	return MoveLater
}

// draining reports whether a node is draining. It also checks the table, because a process replaced
// by a binary upgrade receives no admin states.
func draining(p *core.PoolView, ref core.NodeRef) bool {
	listed := &p.Table.Roster[ref]
	return p.Nodes[ref].AdminState == core.AdminDraining || listed.Closed && listed.Weight > 0
}

func reachable(n *core.NodeView) bool {
	return n.Addr != "" && !n.Unannounced && (n.Health != core.Unhealthy || n.Via != nil)
}
