package view

import (
	"fmt"
	"strings"

	"roost/internal/admin/api"
	"roost/internal/core"
	"roost/internal/format/human"
)

const maxDrains = 8

func groupCount(m *core.MovesStatus) (n int) {
	for _, node := range m.Nodes {
		n += node.Groups
	}
	return n
}

// groups describes the long connections of a pool, and adds each node's part to v.Nodes. It returns
// nil for a pool without moves, and for one that serves only requests.
func (s *scene) groups(v *api.View, m *core.MovesStatus) *api.Groups {
	if m == nil || s.pool.Kind == core.KeepsData || (m.Connections == 0 && v.Totals.Connections == 0 && s.meter.total.served > 0) {
		return nil
	}
	loads := map[core.NodeID]core.NodeLoad{}
	for _, n := range m.Nodes {
		loads[n.ID] = n
	}
	for i := range v.Nodes {
		n := &v.Nodes[i]
		load := loads[n.ID]
		n.Open = load.Open
		n.Share = load.Share
		n.Groups = load.Groups
		if load.Full && n.Reason == "" {
			n.Reason = fmt.Sprintf("uses %.0f %% of its memory", 100*load.Memory)
		}
	}
	g := &api.Groups{Connections: m.Connections, Count: groupCount(m), Split: m.SplitGroups, Strays: m.Strays, Balance: balanceText(m),
		Largest: []api.Group{}, Progress: progress(m)}
	for _, load := range m.Largest {
		group := api.Group{Name: strings.Join(load.Keys, " + "), Masked: len(load.Keys) != 1, Node: load.Node, Connections: load.Connections, Split: load.Split}
		if len(load.Keys) == 0 {
			group.Name = fmt.Sprintf("slot %d", load.Slot)
		} else if short := shorten(group.Name); short != group.Name {
			group.Name = short
			group.Masked = true
		}
		g.Largest = append(g.Largest, group)
	}
	return g
}

func balanceText(m *core.MovesStatus) string {
	var fullest core.NodeLoad
	for _, n := range m.Nodes {
		if n.Share > 0 && (fullest.Share == 0 || n.Open*fullest.Share > fullest.Open*n.Share) {
			fullest = n
		}
	}
	if fullest.Open == 0 {
		return ""
	}
	return fmt.Sprintf("The fullest node, %s, has %.0f %% of its share.", fullest.ID, 100*float64(fullest.Open)/float64(fullest.Share))
}

func progress(m *core.MovesStatus) []api.Progress {
	all := []api.Progress{}
	for _, p := range m.Progress[:min(len(m.Progress), 1+maxDrains)] {
		text := fmt.Sprintf("Draining %s: %s of %s left", p.Node, human.Thousands(p.Left), human.Count(p.Total, "connection"))
		switch {
		case p.Node == "":
			text = fmt.Sprintf("Rebalancing: %s of %s left to move", human.Thousands(p.Left), human.Count(p.Total, "connection"))
		case m.WhenIdle:
			text += ", until their keys are idle"
		}
		all = append(all, api.Progress{Text: text, Done: shareOf(float64(p.Total-p.Left), float64(p.Total))})
	}
	return all
}
