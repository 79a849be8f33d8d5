package serve

import (
	"context"
	"errors"
	"slices"
	"time"

	"roost/internal/core"
	"roost/internal/plan/edits/intent"
)

// expireDrains lifts the holds that control reports as expired, until ctx is done.
func (b *Balancer) expireDrains(ctx context.Context) error {
	tick := b.activity.NewTimer(time.Second)
	defer tick.Stop()
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-tick.C:
		}
		expired, _ := b.control.ExpiredDrains(ctx) // fails only at shutdown
		for _, c := range expired.Lift {
			if b.sourcesRespond(c.Pool) && b.liftExpired(ctx, c) != nil {
				break // the store reports its own failures, and the next tick tries again
			}
		}
		tick.Next(expired.Soon)
	}
}

// sourcesRespond reports whether the node lists of a pool are current. Otherwise a node may only seem absent.
func (b *Balancer) sourcesRespond(pool core.PoolID) bool {
	status := []core.PoolStatus{{ID: pool}}
	b.sources.Describe(status)
	return !slices.ContainsFunc(status[0].Sources, func(s core.SourceStatus) bool { return s.Answered == nil || s.SilentSince != nil })
}

func (b *Balancer) liftExpired(ctx context.Context, c core.LiftHold) error {
	if err := b.lockChanges(ctx); err != nil {
		return err
	}
	defer b.changeLock.unlock()
	rev, changed, err := b.ledger.Change(c, func(before *core.Edits) (*core.Edits, error) {
		if expired, _ := b.control.ExpiredDrains(ctx); !slices.Contains(expired.Lift, c) {
			return nil, errors.New("the node has returned, or another balancer has lifted its hold")
		}
		all, sources, err := b.control.ClusterConfig(ctx)
		if err != nil {
			return nil, err
		}
		return intent.Apply(all, before, sources, c)
	})
	if changed {
		b.log.Info("drain expired, because its node is no longer listed", "pool", string(c.Pool), "node", string(c.Node), "revision", rev)
	}
	return err
}
