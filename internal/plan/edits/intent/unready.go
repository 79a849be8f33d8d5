package intent

import (
	"cmp"
	"slices"

	"roost/internal/core"
	"roost/internal/core/sourcekind"
)

// A registry also lists nodes that are not ready:
//
//	not ready                  only shown
//	terminating, serving       drains; takes all traffic while the pool has no open node
//	terminating, not serving   drains in a pool with owners, so that its rooms can end; otherwise only shown

// readyNodes returns the nodes of a listing, without the terminating ones that stand in for ready ones.
func readyNodes(l *core.Listing) []core.Node {
	if len(l.Unready) == 0 {
		return l.Nodes
	}
	unready := make(map[string]bool, len(l.Unready))
	for i := range l.Unready {
		unready[l.Unready[i].Node.Addr] = true
	}
	return slices.DeleteFunc(slices.Clone(l.Nodes), func(n core.Node) bool { return unready[n.Addr] })
}

// terminatingNodes returns the nodes of a listing that drain in a pool.
func terminatingNodes(l *core.Listing, conf *core.Pool) (all []listedNode) {
	for _, u := range l.Unready {
		if !u.Terminating || (!u.Serving && conf.Intent.Policy.Owner == core.Shared) {
			continue
		}
		n := u.Node
		n.Sources = []core.Source{l.Source}
		n.Holds = []core.Hold{{Kind: core.Draining, Cause: core.CauseTerminating, Since: core.Stamp{Wall: uint64(u.Since)}}}
		all = append(all, listedNode{Node: n, strength: strength(l.Source.Kind), terminating: true})
	}
	return all
}

// useTerminatingNodes reopens the terminating nodes that still serve, if no other node is open.
func (m *merger) useTerminatingNodes(listed []core.Listing) {
	nodes := m.pool.Intent.Nodes
	if slices.ContainsFunc(nodes, func(n core.Node) bool { return len(n.Holds) == 0 && !n.IsAbsent() }) {
		return
	}
	serving := map[string]bool{}
	for i := range listed {
		for _, u := range listed[i].Unready {
			serving[u.Node.Addr] = serving[u.Node.Addr] || u.Serving
		}
	}
	for i := range nodes {
		if n := &nodes[i]; serving[n.Addr] {
			n.Holds = slices.DeleteFunc(n.Holds, func(h core.Hold) bool { return h.Cause == core.CauseTerminating })
		}
	}
}

// describeListings sets the fields of the pool that summarize its listings. The nodes must have been
// merged.
func (m *merger) describeListings(listed []core.Listing) {
	p := &m.pool
	for i := range listed {
		l := &listed[i]
		p.Exact = p.Exact || l.Exact
		p.Central = p.Central || (l.Exact && sourcekind.IsCentral(l.Source.Kind))
		for _, u := range l.Unready {
			if m.node(u.Node.ID) == nil && nodeProblem(&u.Node, true) == "" {
				u.Node.Sources = []core.Source{l.Source}
				p.Unready = append(p.Unready, u)
			}
		}
	}
	slices.SortFunc(p.Unready, func(a, b core.UnreadyNode) int {
		return cmp.Or(cmp.Compare(a.Node.ID, b.Node.ID), compareSources(a.Node.Sources[0], b.Node.Sources[0]))
	})
	p.Unready = slices.CompactFunc(p.Unready, func(a, b core.UnreadyNode) bool { return a.Node.ID == b.Node.ID })
}
