package preview

import (
	"cmp"
	"fmt"
	"iter"
	"slices"

	"roost/internal/core"
	"roost/internal/format/human"
)

// maxFlowLines is the number of pairs of nodes that the preview of a rebalance lists.
const maxFlowLines = 10

// countMoves counts the groups for which target reports a move.
func countMoves(groups iter.Seq[core.Group], target func(core.Group) (to core.NodeID, moves bool)) core.GroupMoves {
	var all core.GroupMoves
	index := map[[2]core.NodeID]int{}
	for g := range groups {
		to, moves := target(g)
		if !moves || g.Node == "" {
			continue
		}
		i, found := index[[2]core.NodeID{g.Node, to}]
		if !found {
			i = len(all.Flows)
			index[[2]core.NodeID{g.Node, to}] = i
			all.Flows = append(all.Flows, core.GroupFlow{From: g.Node, To: to})
		}
		all.Add(g)
		all.Flows[i].Add(g)
	}
	slices.SortFunc(all.Flows, func(a, b core.GroupFlow) int {
		return cmp.Or(b.Groups()-a.Groups(), cmp.Compare(a.From, b.From), cmp.Compare(a.To, b.To))
	})
	return all
}

// newOwner returns a group's owner in t, and whether that differs from its present owner.
func newOwner(t *core.Table, dead *core.Liveness, g core.Group) (to core.NodeID, moves bool) {
	if ref := t.Owner(dead, g.Hash); ref != core.NoNode {
		to = t.Roster[ref].ID
	}
	return to, to != g.Node
}

// movedGroups counts the groups that the change moves. It returns nil if there are none.
func (c *comparison) movedGroups() *core.GroupMoves {
	if c.AllGroups == nil || c.Next == c.Edits {
		return nil
	}
	drains := c.drainsInSteps() && !c.After.Settings.Moves.WhenIdle
	moved := countMoves(c.AllGroups, func(g core.Group) (core.NodeID, bool) {
		if drains && g.Node == c.name(c.node) {
			return "", true
		}
		return newOwner(c.After.Table, c.After.Liveness, g)
	})
	if moved.Groups() == 0 {
		return nil
	}
	return &moved
}

// describeGroups returns the sentences about the groups that move, and the state that they leave.
func describeGroups(moved *core.GroupMoves, settings core.MoveSettings) []string {
	if moved == nil {
		return nil
	}
	return []string{
		human.Plural(moved.Groups(), "group moves", "groups move") + ": " + describeCount(moved.GroupCount) + ".",
		describeLeftBehind(moved, settings),
	}
}

func describeCount(c core.GroupCount) string {
	if c.Connected == 0 {
		return human.Thousands(c.Sleeping) + " sleeping"
	}
	return fmt.Sprintf("%s connected, with %s, and %s sleeping", human.Thousands(c.Connected), human.Count(c.Connections, "connection"), human.Thousands(c.Sleeping))
}

func describeLeftBehind(moved *core.GroupMoves, settings core.MoveSettings) string {
	var sources []core.NodeID
	for _, f := range moved.Flows {
		sources = append(sources, f.From)
	}
	slices.Sort(sources)
	from := list(slices.Compact(sources))
	whose := "Their"
	if moved.Groups() == 1 {
		whose = "Its"
	}
	if settings.OnDisk {
		return fmt.Sprintf("%s sessions, queued messages and retained messages stay behind on %s.", whose, from)
	}
	return fmt.Sprintf("%s state stays behind on %s, unless the nodes share it.", whose, from)
}

// Rebalance is the result of playing a rebalance on a copy of its pool.
type Rebalance struct {
	Groups   iter.Seq[core.Group] // with their owners before the rebalance
	After    *core.Table
	Dead     *core.Liveness
	Settings core.MoveSettings
	Complete bool // the rebalance has ended in After
	// Underway is set if a drain or a return is moving groups, which After includes.
	Underway bool
}

// Compare returns a preview of the rebalance.
func (r *Rebalance) Compare() *core.RebalancePreview {
	moved := countMoves(r.Groups, func(g core.Group) (core.NodeID, bool) { return newOwner(r.After, r.Dead, g) })
	return &core.RebalancePreview{Groups: moved, Lines: r.sentences(&moved)}
}

func (r *Rebalance) sentences(moved *core.GroupMoves) []string {
	switch {
	case r.Settings.WhenIdle:
		return []string{"No group moves: with moves: when_idle, the pool has no rebalances."}
	case moved.Groups() == 0 && r.Complete:
		return []string{"No group moves: no move would make the nodes more even."}
	case moved.Groups() == 0:
		return []string{"No group can move yet. The rebalance would keep running until one can."}
	}
	lines := describeGroups(moved, r.Settings)
	for _, f := range moved.Flows[:min(len(moved.Flows), maxFlowLines)] {
		lines = append(lines, fmt.Sprintf("From %s to %s: %s.", f.From, f.To, describeCount(f.GroupCount)))
	}
	if more := len(moved.Flows) - maxFlowLines; more > 0 {
		lines = append(lines, "The others move between "+human.Plural(more, "more pair", "more pairs")+" of nodes.")
	}
	if r.Underway {
		lines = append(lines, "This includes the groups that a drain or a return is moving anyway.")
	}
	if !r.Complete {
		lines = append(lines, "More groups may move: the preview has not reached the end of the rebalance.")
	}
	return append(lines, "The outcome may differ if clients connect or leave meanwhile.")
}
