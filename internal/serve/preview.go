package serve

import (
	"cmp"
	"context"
	"time"

	"roost/internal/admin/api"
	"roost/internal/core"
)

// Preview returns the effect that Change would have, or the error that it would return. It does not
// block other changes.
func (b *Balancer) Preview(ctx context.Context, c core.Change) (api.Changed, error) {
	if err := b.acceptsChanges(); err != nil {
		return api.Changed{}, err
	}
	if err := cmp.Or(b.checkTenantsServed(c), b.checkBrokerDrain(c), b.previewPlace(ctx, c)); err != nil {
		return api.Changed{}, err
	}
	t, err := b.control.Try(ctx, b.withListing(withTime(c, time.Now())))
	if err == nil && t.Next != t.Edits {
		err = b.checkLoop(c, t.Next)
	}
	if err != nil {
		return api.Changed{}, err
	}
	if fault := b.storage.Status().Fault; fault != "" && t.Next != t.Edits {
		return api.Changed{}, &core.ChangeError{Code: core.CodeStoreUnavailable, Text: fault}
	}
	return api.Changed{Revision: t.Edits.Rev, Pool: c.On(), Epoch: t.Before.Table.Epoch.String(), Preview: t.Compare(b.view.Keys(c.On()))}, nil
}

// ChangeAsShown is like Change, but applies c only if its preview still has the given etag.
func (b *Balancer) ChangeAsShown(ctx context.Context, c core.Change, etag string) (api.Changed, error) {
	return b.changeIf(ctx, c, func() error {
		t, err := b.control.Try(ctx, b.withListing(withTime(c, time.Now())))
		if err == nil && t.ETag() != etag {
			return &core.ChangeError{Code: core.CodeRevisionChanged, Text: "something has changed since the dry run; repeat the dry run"}
		}
		return err
	})
}
