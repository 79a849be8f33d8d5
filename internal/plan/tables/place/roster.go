package place

import (
	"cmp"
	"fmt"
	"math"
	"slices"

	"roost/internal/core"
	"roost/internal/core/mono"
)

// StillInUse is the value in Input.RemovedAt for a node that must not be forgotten.
const StillInUse = math.MaxInt64

// buildRoster builds the roster. Nodes from prev keep their positions. New nodes, in name order,
// replace nodes that may be forgotten, or else are appended. changed lists the nodes whose weight has
// changed.
func buildRoster(prev *core.Table, in *Input) (roster []core.RosterNode, changed []core.NodeRef, err error) {
	refs := make(map[core.NodeID]int, len(in.Nodes))
	if prev != nil {
		roster = slices.Clone(prev.Roster)
		for ref := range roster {
			roster[ref].Weight = 0
			refs[roster[ref].ID] = ref
		}
	}
	nodes := slices.Clone(in.Nodes)
	slices.SortFunc(nodes, func(a, b core.Node) int { return cmp.Compare(a.ID, b.ID) })
	var added []core.RosterNode
	for i, n := range nodes {
		switch {
		case n.ID == "":
			return nil, nil, fmt.Errorf("a node at %q has no id", n.Addr)
		case i > 0 && nodes[i-1].ID == n.ID:
			return nil, nil, fmt.Errorf("node %q is listed twice", n.ID)
		case n.Weight < 1 || n.Weight > core.MaxWeight:
			return nil, nil, fmt.Errorf("node %q has a weight of %d thousandths: must be 1 to %d", n.ID, n.Weight, core.MaxWeight)
		}
		entry := core.RosterNode{ID: n.ID, Weight: n.Weight, Closed: core.AdminStateOf(n.Holds) >= core.AdminDraining, Zone: n.Zone}
		if ref, ok := refs[n.ID]; ok {
			roster[ref] = entry
		} else {
			added = append(added, entry)
		}
	}
	if prev != nil && len(added) > 0 {
		roster = replaceForgotten(prev, in, roster, added)
	} else {
		roster = append(roster, added...)
	}
	if len(roster) > core.MaxNodes {
		return nil, nil, fmt.Errorf("cannot add node %q: a pool holds at most %d nodes, including those that are being removed",
			roster[core.MaxNodes].ID, core.MaxNodes)
	}
	for ref := range roster {
		if prev == nil || ref >= len(prev.Roster) || roster[ref].Weight != prev.Roster[ref].Weight {
			changed = append(changed, core.NodeRef(ref))
		}
	}
	return roster, changed, nil
}

// replaceForgotten adds nodes to roster, which has the names of prev. They take the lowest free
// positions, so that the end of a roster that is far too long becomes free and can be cut off.
func replaceForgotten(prev *core.Table, in *Input, roster, added []core.RosterNode) []core.RosterNode {
	limit := min(len(in.Nodes)+max(len(in.Nodes), core.MinRemovedNodes), core.MaxNodes)
	free := forgettable(prev, in, roster)
	free = free[:min(len(free), max(0, len(roster)+len(added)-limit))]
	slices.Sort(free)
	reused := min(len(free), len(added))
	for i, ref := range free[:reused] {
		roster[ref] = added[i]
	}
	if len(roster) > 2*limit {
		for _, ref := range slices.Backward(free[reused:]) {
			if ref == len(roster)-1 {
				roster = roster[:ref]
			}
		}
	}
	return slices.Concat(roster, added[reused:])
}

// forgettable returns the positions of the removed nodes that nothing refers to, earliest removal
// first. They have no weight in prev either, so a NodeRef in a row of prev keeps its meaning.
func forgettable(prev *core.Table, in *Input, roster []core.RosterNode) (refs []int) {
	named := map[core.NodeID]bool{}
	for _, ex := range exceptionsOf(prev) {
		for _, ref := range ex.Homes {
			named[roster[ref].ID] = true
		}
	}
	for _, pin := range in.Pins {
		for _, id := range pin.Nodes {
			named[id] = true
		}
	}
	removedAt := make([]mono.Time, len(roster))
	for ref, n := range roster {
		removedAt[ref] = in.RemovedAt[n.ID]
		if n.Weight == 0 && prev.Roster[ref].Weight == 0 && !named[n.ID] && removedAt[ref] != StillInUse {
			refs = append(refs, ref)
		}
	}
	slices.SortStableFunc(refs, func(a, b int) int { return cmp.Compare(removedAt[a], removedAt[b]) })
	return refs
}
