package serve

import (
	"fmt"

	"roost/internal/core"
	"roost/internal/format/human"
)

// checkBrokerDrain refuses to drain an independent broker that has groups, unless the change is forced. Elsewhere a drain
// is the gentle way to take a node out, but here it loses messages, and a plain restart does not.
func (b *Balancer) checkBrokerDrain(c core.Change) error {
	hold, isHold := c.(core.SetHold)
	if !isHold || hold.Force || hold.Hold.Kind != core.Draining {
		return nil
	}
	snapshot := b.snapshot.Load()
	if snapshot == nil {
		return nil
	}
	view := snapshot.Pool(hold.Pool)
	if view == nil || !view.Settings.Moves.OnDisk {
		return nil
	}
	groups := b.stayingGroups(view, hold.Node)
	if groups == 0 {
		return nil
	}
	return &core.ChangeError{Code: core.CodeLastNode, Text: fmt.Sprintf("a drain would move %s off broker %q, without the sessions, queued messages "+
		"and retained messages there; for maintenance, just stop the broker, and start it within %s; use --force to drain it anyway",
		human.Count(groups, "group"), hold.Node, human.DurationExact(view.Settings.Moves.Grace))}
}

// stayingGroups returns the number of groups of a node, or 0 if they are leaving it already.
func (b *Balancer) stayingGroups(view *core.PoolView, node core.NodeID) int {
	for i := range view.Nodes {
		if n := &view.Nodes[i]; n.ID == node && n.AdminState != core.AdminUp {
			return 0
		}
	}
	pools := b.Status().Pools
	for i := range pools {
		if pools[i].ID == view.ID {
			return pools[i].LoadOf(node).Groups
		}
	}
	return 0
}
