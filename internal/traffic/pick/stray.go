package pick

import "roost"

// Urgency says when a long connection has to leave its node.
type Urgency uint8

const (
	AtHome    Urgency = iota
	MoveLater         // it is a stray, but would not get to its owner now
	MovePaced
	MoveNow // its node is dead
)

// Stray says whether a long connection at a node belongs to another one, the owner of its key.
func Stray(p *roost.PoolView, k roost.KeyHash, at roost.NodeRef) (owner roost.NodeRef, u Urgency) {
	owner = p.Table.Owner(p.Liveness, k)
	if owner == at || owner == roost.NoNode {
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

// StrayWithoutKey returns the urgency for a node's long connections that have no key. They leave a draining node if another one can
// take them, unless the pool moves only idle keys.
func StrayWithoutKey(p *roost.PoolView, at roost.NodeRef) Urgency {
	if int(at) >= len(p.Nodes) || p.Settings.Moves.WhenIdle || !draining(p, at) {
		return AtHome
	}
	for i := 0; i < len(p.Nodes) && !p.Pace.Paused; i++ {
		ref := roost.NodeRef(i)
		if p.Table.Roster[i].Share > 0 && !draining(p, ref) && !p.Liveness.IsDead(ref) && reachable(&p.Nodes[i]) {
			return MovePaced
		}
	}
	return MoveLater
}

// draining also looks at the table, because a process that an upgrade has replaced gets no duties.
func draining(p *roost.PoolView, ref roost.NodeRef) bool {
	listed := &p.Table.Roster[ref]
	return p.Nodes[ref].Duty == roost.DutyDraining || listed.Closed && listed.Share > 0
}

func reachable(n *roost.NodeView) bool {
	return n.Addr != "" && !n.Barred && (n.Verdict != roost.Dead || n.Via != nil)
}
