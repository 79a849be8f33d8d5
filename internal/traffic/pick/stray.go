package pick

import "roost/internal/core"

// Urgency indicates how soon a long connection must leave its node.
type Urgency uint8

const (
	AtHome    Urgency = iota
	MoveLater         // a stray that cannot move to its owner now
	MovePaced
	MoveNow // the connection's current node is dead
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
	if p.Pace.Paused || p.Minority || !p.Nodes[owner].Reachable || p.IsTentative(k) {
		return owner, MoveLater
	}
	return owner, MovePaced
}

// StrayWithoutKey returns the urgency for a node's long connections that have no key. They leave a
// draining node if another node can accept them, unless the pool moves only idle keys.
func StrayWithoutKey(p *core.PoolView, at core.NodeRef) Urgency {
	if int(at) >= len(p.Nodes) || p.Settings.Moves.WhenIdle || !p.Nodes[at].Draining {
		return AtHome
	}
	for i := 0; i < len(p.Nodes) && !p.Pace.Paused; i++ {
		if n := &p.Nodes[i]; n.MayOwn && n.Reachable && !n.Draining {
			return MovePaced
		}
	}
	return MoveLater
}
