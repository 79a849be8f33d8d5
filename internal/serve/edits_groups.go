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
	if view == nil || !view.Settings.Moves.OnDisk || !b.keepsGroups(view, hold.Node) {
		return nil
	}
	return &core.ChangeError{Code: core.CodeLastNode, Text: fmt.Sprintf("a drain would move the groups of broker %q without their sessions, queued messages "+
		"and retained messages; for maintenance, just stop the broker, and start it within %s; use --force to drain it anyway, with --dry-run for a preview",
		hold.Node, human.DurationExact(view.Settings.Moves.Grace))}
}

// keepsGroups reports whether a node has groups that are not leaving it already.
func (b *Balancer) keepsGroups(view *core.PoolView, node core.NodeID) bool {
	for i := range view.Nodes {
		if n := &view.Nodes[i]; n.ID == node && n.AdminState != core.AdminUp {
			return false
		}
	}
	pools := b.Status().Pools
	for i := range pools {
		if pools[i].ID == view.ID {
			return pools[i].LoadOf(node).Groups > 0
		}
	}
	return false
}
