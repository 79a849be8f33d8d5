package problems

import (
	"cmp"
	"fmt"
	"slices"

	"roost/internal/admin/api"
	"roost/internal/core"
	"roost/internal/format/human"
)

func (f *finder) groups(p *core.PoolStatus) {
	m := p.Moves
	if m == nil {
		return
	}
	subject := poolSubject(p.ID, "")
	flag := PoolFlag(f.status, p.ID)
	if m.SplitGroups > 0 || m.Strays > 0 {
		f.warnf("groups_split", subject, "Pool %s has %s", p.ID, SplitGroups(m)).fix("This ends by itself. If it does not, run 'roost rebalance%s' and 'roost members'.", flag)
	}
	if m.Saturated {
		f.warnf("memory_full", subject, "Pool %s has more groups than it can track, so a new node takes sleeping groups or gets few new ones", p.ID).
			fix("Shorten moves.remember, or split the pool.")
	}
	if m.Rebalance == "stopped" && !m.WhenRequired { // otherwise nothing is suspended
		f.warnf("rebalance_stopped", subject, "The rebalance of pool %s is stopped", p.ID).fix("Resume it with 'roost rebalance start%s'.", flag)
	}
	if m.Surplus > 0 && m.Rebalance != "running" {
		f.unevenGroups(p)
	}
}

// unevenGroups reports nodes that are far from their shares, in a pool that does not rebalance by itself. That is only
// a remark while a new broker is being filled, because it is the expected state after a join.
func (f *finder) unevenGroups(p *core.PoolStatus) {
	m := p.Moves
	sharing := slices.DeleteFunc(slices.Clone(m.Nodes), func(n core.NodeLoad) bool { return n.Share == 0 || n.Full })
	if len(sharing) == 0 {
		return
	}
	byUse := func(a, b core.NodeLoad) int { return cmp.Compare(a.Connections*b.Share, b.Connections*a.Share) }
	most := slices.MaxFunc(sharing, byUse)
	least := slices.MinFunc(sharing, byUse)
	level := api.LevelWarn
	text := fmt.Sprintf("The nodes of pool %s are uneven: %s has %s for a share of %s, and %s has %s", p.ID, most.ID,
		human.Count(most.Connections, "connection"), human.Thousands(most.Share), least.ID, human.Thousands(least.Connections))
	if least.Filling {
		level = api.LevelInfo
		text += fmt.Sprintf(". %s gets all new groups until it has its share", least.ID)
	}
	f.add(level, "groups_uneven", poolSubject(p.ID, ""), text).
		fix("%s", f.costOfMoves(p, "about "+human.Count(m.Surplus, "connection")))
}

// memoryRemedy returns the advice for a node that is short of memory.
func (f *finder) memoryRemedy(p *core.PoolStatus, load core.NodeLoad) string {
	const remedy = "Add a node, or give it more memory."
	switch {
	case !p.Moves.WhenRequired || load.Connections == 0:
		return remedy
	case load.Memory > core.ShedsAbove:
		return "Give it more memory, or move groups. " + f.costOfMoves(p, "its smallest groups")
	}
	return fmt.Sprintf("%s Above %.0f %%, groups can be moved. %s", remedy, 100*core.ShedsAbove, f.costOfMoves(p, "its smallest groups"))
}

// costOfMoves names both ways of moving groups in a pool that does not move them by itself, and what each would cost.
func (f *finder) costOfMoves(p *core.PoolStatus, moved string) string {
	state := "any state on their old nodes stays behind"
	if p.Moves.OnDisk {
		state = "their sessions, queued messages and retained messages stay behind"
	}
	return fmt.Sprintf("'roost rebalance start%s' moves %s once: those clients reconnect, and %s. "+
		"With 'moves: when_needed', Roost does the same unasked whenever it is needed, so write that only if the nodes share their state.",
		PoolFlag(f.status, p.ID), moved, state)
}

// SplitGroups describes the groups that have connections at more than their owner.
func SplitGroups(m *core.MovesStatus) string {
	text := human.Count(m.SplitGroups, "split group") + ", with " + human.Count(m.Strays, "connection") + " still to move"
	if m.SplitGroups >= core.MaxSplit {
		text = "at least " + text
	}
	if m.Paused {
		text += "; moves are paused until the balancers agree and the network is stable"
	}
	return text
}
