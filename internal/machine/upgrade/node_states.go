package upgrade

import (
	"cmp"
	"slices"

	"roost/internal/core"
	"roost/internal/core/mono"
)

// NodeStates returns a NodeState for each node that is not in normal use. status provides the drain
// deadlines.
func NodeStates(s *core.Snapshot, status func() core.Status) []NodeState {
	deadlines := map[[2]string]int64{}
	drains := func(n core.NodeView) bool { return n.AdminState == core.AdminDraining }
	// status is expensive, so call it only if a node is draining.
	if slices.ContainsFunc(s.Pools, func(p core.PoolView) bool { return slices.ContainsFunc(p.Nodes, drains) }) {
		for _, p := range status().Pools {
			for _, n := range p.Nodes {
				if n.Held != nil && n.Held.Deadline != nil {
					deadlines[[2]string{string(p.ID), string(n.ID)}] = n.Held.Deadline.UnixNano()
				}
			}
		}
	}
	all := []NodeState{}
	for i := range s.Pools {
		p := &s.Pools[i]
		for j := range p.Nodes {
			n := &p.Nodes[j]
			r := NodeState{Pool: p.ID, Node: n.ID, Closed: n.AdminState >= core.AdminDraining, Cut: n.Cut,
				CutAt: deadlines[[2]string{string(p.ID), string(n.ID)}], Unhealthy: n.Health == core.Unhealthy, Lost: n.Live.Lost.Load() != 0,
				Agreed: p.Liveness.IsDead(core.NodeRef(j)), InGrace: n.InGrace, Barred: n.Barred}
			if r != (NodeState{Pool: p.ID, Node: n.ID, InGrace: n.InGrace}) {
				all = append(all, r)
			}
		}
	}
	return all
}

// markLost marks nodes from which neither the latest process nor this one receives anything, so
// that the engine closes their connections.
func markLost(s *core.Snapshot, states []NodeState, now mono.Time) {
	for i := range s.Pools {
		p := &s.Pools[i]
		for j := range p.Nodes {
			n := &p.Nodes[j]
			lost := n.Health == core.Unhealthy && now.Sub(n.Live.LastData.Load()) >= lostAfter &&
				slices.ContainsFunc(states, func(r NodeState) bool { return r.Lost && r.Pool == p.ID && r.Node == n.ID })
			if was := n.Live.Lost.Load() != 0; lost && !was {
				n.Live.Lost.Store(now)
			} else if was && !lost {
				n.Live.Lost.Store(0)
			}
		}
	}
}

// cutDue sets Cut for nodes whose drain deadline has passed, because the latest process may have
// exited before sending that rule. offset is from the time when the deadlines arrived.
func cutDue(states []NodeState, offset mono.Offset, now mono.Time) []NodeState {
	due := func(r NodeState) bool { return !r.Cut && r.CutAt != 0 && offset.FromUnixNano(r.CutAt) <= now }
	if slices.ContainsFunc(states, due) {
		states = slices.Clone(states)
		for i := range states {
			states[i].Cut = states[i].Cut || due(states[i])
		}
	}
	return states
}

// applyNodeStates returns a copy of s with the node states from rules. Nodes without a rule are in
// normal use.
func applyNodeStates(s *core.Snapshot, states []NodeState, seq uint64) *core.Snapshot {
	type nodeKey struct {
		pool core.PoolID
		node core.NodeID
	}
	by := make(map[nodeKey]*NodeState, len(states))
	for i := range states {
		by[nodeKey{states[i].Pool, states[i].Node}] = &states[i]
	}
	out := *s
	out.Seq = seq
	out.Pools = slices.Clone(s.Pools)
	for i := range out.Pools {
		p := &out.Pools[i]
		p.Nodes = slices.Clone(p.Nodes)
		dead := &core.Liveness{Rev: p.Liveness.Rev + seq, Dead: make([]uint64, (len(p.Nodes)+63)/64)}
		p.Liveness = dead
		for j := range p.Nodes {
			n := &p.Nodes[j]
			r := cmp.Or(by[nodeKey{p.ID, p.Nodes[j].ID}], &NodeState{})
			n.AdminState = core.AdminUp
			n.Cut = r.Cut
			n.Health = core.Healthy
			n.EffectiveWeight = p.Table.Roster[j].Weight
			n.Barred = r.Barred
			if n.Addr == "" || n.Unannounced || n.Barred {
				n.EffectiveWeight = 0
			}
			if r.Closed {
				n.AdminState = core.AdminDraining
				n.EffectiveWeight = 0
			}
			if r.Cut {
				n.AdminState = core.AdminDown
			}
			if r.Unhealthy {
				n.Health = core.Unhealthy
				n.EffectiveWeight = 0
			}
			n.InGrace = r.InGrace
			n.Paced = false // this process no longer judges responses, so nothing else would end it
			if r.Agreed {
				dead.Dead[j>>6] |= 1 << (j & 63)
			}
		}
		p.Seal()
	}
	return &out
}
