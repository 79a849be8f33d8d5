package serve

import (
	"context"
	"iter"

	"roost/internal/cluster/namesync"
	"roost/internal/core"
)

// Groups returns the connected and sleeping groups of a pool. Only a copy is made in the control loop, and the
// iteration does the rest of the work.
func (b *Balancer) Groups(ctx context.Context, pool core.PoolID) (iter.Seq[core.Group], error) {
	inventory, err := b.control.Inventory(ctx, pool)
	if err != nil {
		return nil, err
	}
	b.groupNames.Refresh()
	return inventory.Groups(b.groupNames.AppendRange), nil
}

// PreviewRebalance returns the effect that a rebalance would have, or the error that Rebalance would return.
func (b *Balancer) PreviewRebalance(ctx context.Context, pool core.PoolID) (*core.RebalancePreview, error) {
	if err := b.acceptsChanges(); err != nil {
		return nil, err
	}
	played, err := b.control.TryRebalance(ctx, pool)
	if err != nil {
		return nil, err
	}
	return played.Compare(), nil
}

func (b *Balancer) newGroupNames() *namesync.Names {
	remembered := func(ctx context.Context, pool core.PoolID) (func(core.KeyHash) bool, error) {
		inventory, err := b.control.Inventory(ctx, pool)
		return inventory.Remembers, err
	}
	return namesync.New(namesync.Options{State: b.startConfig.State, Unsaved: b.unsaved, Peers: b.peers, Log: b.log, Activity: b.activity,
		Replaced: b.replaced, Remembered: remembered})
}

// groupNamesFeature saves twice in an upgrade. The second time adds the groups that connected while the
// new process was starting, whose connections stay in this process.
func (b *Balancer) groupNamesFeature() feature {
	names := b.groupNames
	return feature{name: "keys of groups", configured: names.Configure, run: names.Run, save: func(context.Context) { names.Save() }, replacing: names.Save}
}
