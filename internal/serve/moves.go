package serve

import (
	"context"

	"roost/internal/core"
	"roost/internal/machine/upgrade"
	"roost/internal/plan/control"
	"roost/internal/plan/tables/moves"
	"roost/internal/plan/tables/place"
)

// Rebalance starts evening out the connections across a pool's nodes. With stop, it suspends
// rebalancing until it is started again.
func (b *Balancer) Rebalance(ctx context.Context, pool core.PoolID, stop bool) error {
	if err := b.acceptsChanges(); err != nil {
		return err
	}
	return b.control.Handle(ctx, control.RebalanceAsked{Pool: pool, Stop: stop})
}

func (b *Balancer) census() []core.Census { return b.older.AddCensus(b.engine.Census()) }

// histories returns the history of each pool that has groups. It fails unless control is running.
func (b *Balancer) histories(ctx context.Context) ([]moves.History, error) {
	if b.snapshot.Load() == nil {
		return nil, errNoTable
	}
	return b.control.Histories(ctx)
}

func tableCodec() upgrade.Tables {
	return upgrade.Tables{Encode: place.Encode, Decode: place.Decode, Delta: place.Delta, Patch: place.Patch}
}
