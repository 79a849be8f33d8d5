package serve

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"roost/internal/admin/api"
	"roost/internal/cluster/peers"
	"roost/internal/core"
	"roost/internal/plan/control"
	"roost/internal/plan/intent"
	"roost/internal/plan/replica"
	"roost/internal/store"
)

// changeLock serializes operations that change the served state: startup, operators' changes, node
// listings, reloads, upgrades and shutdown.
type changeLock chan struct{}

func (l changeLock) tryLock() bool {
	select {
	case l <- struct{}{}:
		return true
	default:
		return false
	}
}

func (l changeLock) unlock() { <-l }

// unlockChanges releases changeLock, and triggers a check of the store if reconcile had to skip one
// while the lock was held.
func (b *Balancer) unlockChanges() {
	b.changeLock.unlock()
	if b.edits.missed.Swap(false) {
		b.storage.Look()
	}
}

// lockChanges acquires changeLock. It fails immediately if the balancer is not accepting changes.
func (b *Balancer) lockChanges(ctx context.Context) error {
	if err := b.acceptsChanges(); err != nil {
		return err
	}
	return b.waitForLock(ctx)
}

// waitForLock is like lockChanges, but also waits for an upgrade in progress, since that may fail.
// It gives up when the lock will never be released, after an upgrade or at shutdown.
func (b *Balancer) waitForLock(ctx context.Context) error {
	select {
	case b.changeLock <- struct{}{}:
		err := b.acceptsChanges()
		if err != nil { // the state changed while we waited
			b.changeLock.unlock()
		}
		return err
	case <-b.replaced:
		return errReplaced
	case <-b.ending.Done():
		return errEnding
	case <-ctx.Done():
		return fmt.Errorf("wait for another change: %w", context.Cause(ctx))
	}
}

var (
	errEnding   = &core.ChangeError{Code: core.CodeShuttingDown, Text: "this balancer is draining and no longer accepts changes"}
	errReplaced = &core.ChangeError{Code: core.CodeShuttingDown, Text: "this process was replaced by an upgrade; try again"}
)

// acceptsChanges returns nil if changes are allowed now, and otherwise the reason why not.
func (b *Balancer) acceptsChanges() error {
	switch {
	case b.draining.Load():
		return errEnding
	case b.upgrading.Load():
		return &core.ChangeError{Code: core.CodeShuttingDown, Text: "an upgrade is in progress; try again in a moment"}
	}
	return nil
}

// condition returns the state that this balancer reports to its peers. With a shared store it is
// never read-only, because it releases the lease instead.
func (b *Balancer) condition() control.Condition {
	return control.Condition{ReadOnly: !b.sharesStore && (b.acceptsChanges() != nil || b.storage.Status().Fault != ""), Draining: b.draining.Load()}
}

const (
	// conflictTimeout bounds the retries of a change that loses the race for the next revision of a
	// shared store. It is a time, not a count: the loser has to reload first, so it can lose to
	// every change of a burst on another balancer.
	conflictTimeout = 5 * time.Second
	// inForceLimit is how long a change waits for the leader to apply it to the tables. The change
	// is already stored, so after a timeout it still takes effect soon, or once there is a leader
	// again.
	inForceLimit = 3 * time.Second
	// inForceCheckEvery is how often waitInForce rechecks when no new tables arrive, because a
	// later change may have undone the awaited one.
	inForceCheckEvery = 100 * time.Millisecond
)

// Change applies one change and returns once it is in effect for requests. If ifRev is not nil, the
// change is applied only if that is still the current revision. The error is a *core.ChangeError,
// or ctx's error if ctx was done while waiting for another change.
func (b *Balancer) Change(ctx context.Context, c core.Change, ifRev *uint64) (api.Changed, error) {
	return b.changeIf(ctx, c, func() error {
		if ifRev != nil && *ifRev != b.edits.stored.Rev {
			return revMoved(b.edits.stored.Rev)
		}
		return nil
	})
}

// changeIf applies c if check succeeds. It calls check with changeLock held, before each attempt.
func (b *Balancer) changeIf(ctx context.Context, c core.Change, check func() error) (api.Changed, error) {
	if err := b.control.CheckPeers(ctx, c); err != nil {
		return api.Changed{}, err
	}
	c = withTime(c, time.Now())
	rev, err := b.change(ctx, c, check)
	if err != nil {
		return api.Changed{}, err
	}
	b.waitInForce(c) // without changeLock, so that other changes can proceed
	return api.Changed{Revision: rev, Pool: c.On(), Epoch: epochOf(b.snapshot.Load(), c.On())}, nil
}

// change applies and stores c, and returns the revision that includes it.
func (b *Balancer) change(ctx context.Context, c core.Change, check func() error) (rev uint64, err error) {
	if err := b.lockChanges(ctx); err != nil {
		return 0, err
	}
	defer b.unlockChanges()
	for deadline := time.Now().Add(conflictTimeout); ; {
		if err := check(); err != nil {
			return 0, err
		}
		all, sources, err := b.control.ClusterConfig(b.support.ctx)
		if err != nil {
			return 0, errEnding
		}
		next, err := intent.Apply(all, b.edits.stored, sources, c)
		if err != nil || next == b.edits.stored {
			return b.edits.stored.Rev, err
		}
		if err := b.checkLoop(c, next); err != nil {
			return 0, err
		}
		err = b.saveEdits(next)
		if made, ok := errors.AsType[*core.ChangeError](err); ok && made.Code == core.CodeRevisionChanged && b.sharesStore && time.Now().Before(deadline) {
			continue // retry on top of the conflicting change
		}
		if err != nil {
			return 0, err
		}
		b.log.Info("changed by an operator", "pool", string(c.On()), "what", describe(c), "revision", next.Rev)
		return next.Rev, nil
	}
}

// waitInForce waits until the current table reflects c, which is immediately if this balancer is
// the leader.
func (b *Balancer) waitInForce(c core.Change) {
	ctx, cancel := context.WithTimeout(b.support.ctx, inForceLimit)
	defer cancel()
	for {
		changed := b.tables.Changed()
		if shows, err := b.control.InForce(ctx, c); err != nil || shows {
			return
		}
		select {
		case <-changed:
		case <-time.After(inForceCheckEvery):
		case <-ctx.Done():
			return
		}
	}
}

// saveEdits stores and applies next. It also waits for the new tables to be stored, so that a
// restart after an acknowledged change moves no keys.
func (b *Balancer) saveEdits(next *core.Edits) error {
	next, err := b.markEdits(b.edits.stored, next)
	if err != nil {
		return &core.ChangeError{Code: core.CodeBadChange, Text: err.Error()}
	}
	err = b.storeEdits(next)
	if errors.Is(err, store.Conflict) { // next is based on a stale revision
		if err := b.applyStored(); err != nil {
			return err
		}
		return revMoved(b.edits.stored.Rev)
	}
	if err == nil {
		b.storage.Settle(b.support.ctx)
	}
	return storeAway(err)
}

// storeEdits stores next and then applies it.
func (b *Balancer) storeEdits(next *core.Edits) error {
	if err := b.storage.Save(b.edits.stored, next); err != nil {
		return err
	}
	if err := b.applyEdits(next); err != nil {
		return b.revertEdits(next, err)
	}
	b.edits.stored = next
	return nil
}

// storeAway converts a store error to a ChangeError for operators.
func storeAway(err error) error {
	if _, told := errors.AsType[*core.ChangeError](err); err == nil || told {
		return err
	}
	return &core.ChangeError{Code: core.CodeStoreUnavailable, Text: err.Error()}
}

// merges reports whether balancers exchange and merge their edits.
func (b *Balancer) merges() bool { return !b.sharesStore && !b.peers.Alone() }

// markEdits marks the differences between prev and next with the time and this balancer's name, if
// balancers merge their edits.
func (b *Balancer) markEdits(prev, next *core.Edits) (*core.Edits, error) {
	if !b.merges() {
		return next, nil
	}
	return replica.Mark(prev, next, time.Now().UnixNano(), b.startConfig.Gossip.Member)
}

// applyEdits puts e into effect.
func (b *Balancer) applyEdits(e *core.Edits) error {
	before := b.edits.given.Swap(e)
	if err := b.control.Edit(b.support.ctx, e); err != nil {
		b.edits.given.Store(before)
		return err
	}
	b.edits.served.Store(e)
	return nil
}

// applyStored loads the edits from the store and applies them if their revision differs from the
// one in effect.
func (b *Balancer) applyStored() error {
	theirs, err := b.storage.Load()
	if err != nil {
		return storeAway(err)
	}
	served := b.edits.served.Load()
	if theirs.Rev == served.Rev { // our own change, detected just before it took effect
		return nil
	}
	if b.sharesStore && theirs.Rev < served.Rev {
		return b.restoreEdits(theirs, served)
	}
	if err := b.applyEdits(theirs); err != nil {
		return &core.ChangeError{Code: core.CodeStoreUnavailable, Text: "cannot apply edits that another process wrote to the store: " + err.Error()}
	}
	b.edits.stored = theirs
	if b.sharesStore {
		b.log.Info("applied edits made through another balancer", "revision", theirs.Rev)
	} else {
		b.log.Warn("stored edits differed from those in effect; applied the stored edits", "served", served.Rev, "revision", theirs.Rev)
	}
	return nil
}

// restoreEdits writes the edits in effect back to a shared store that has lost them. This happens
// when a backup is restored, which must not undo edits that all balancers already use. Every
// balancer attempts the write; one succeeds, and the others load its revision.
func (b *Balancer) restoreEdits(theirs, served *core.Edits) error {
	b.log.Error("the store lost edits because a backup was restored; keeping them in effect and storing them again", "served", served.Rev, "revision", theirs.Rev)
	// Keep the revision, because another balancer may already have seen the next number.
	again := &core.Edits{Rev: served.Rev, Pools: served.Pools}
	if err := b.storage.Save(theirs, again); err != nil {
		return storeAway(err)
	}
	if err := b.applyEdits(again); err != nil {
		return err
	}
	b.edits.stored = again
	return nil
}

// reconcile is called with the revision that a check found in the store, and applies the stored
// edits if that revision is not the one in effect. Otherwise they would take effect only at the
// next restart. Revisions differ if another process wrote to the store, a backup was restored, or a
// write that reported failure actually succeeded.
func (b *Balancer) reconcile(found uint64) {
	served := b.edits.served.Load()
	if served == nil || found == served.Rev || b.acceptsChanges() != nil {
		return // starting or shutting down
	}
	if b.edits.missed.Store(true); !b.changeLock.tryLock() {
		return // the change in progress may be the one found; unlockChanges checks again
	}
	b.edits.missed.Store(false)
	defer b.changeLock.unlock()
	if err := b.applyStored(); err != nil {
		b.log.Warn("stored edits differ from those in effect; failed to apply them", "served", served.Rev, "revision", found, "error", err)
	}
}

// revertEdits replaces next, which control rejected, with the previous edits under a new revision.
// The store must not hold edits that are not in effect.
func (b *Balancer) revertEdits(next *core.Edits, why error) error {
	again := *b.edits.stored
	again.Rev = next.Rev + 1
	before, err := b.markEdits(next, &again)
	if err == nil {
		err = b.storage.Save(next, before)
	}
	if err != nil {
		b.edits.stored = next // the store has next, but control still has the previous edits
		return &core.ChangeError{Code: core.CodeStoreUnavailable, Text: fmt.Sprintf("%v; reverting the change in the store also failed: %v", why, err)}
	}
	b.edits.stored = before
	return &core.ChangeError{Code: core.CodeBadChange, Text: errors.Join(why, b.applyEdits(before)).Error()}
}

// merge merges a peer's edits into the local ones, then stores and applies the result.
func (b *Balancer) merge(ctx context.Context, theirs *core.Edits) error {
	if err := b.lockChanges(ctx); err != nil {
		return err
	}
	defer b.changeLock.unlock()
	merged, err := replica.Merge(b.edits.stored, theirs, time.Now().UnixNano())
	if err != nil {
		return fmt.Errorf("%w: %w", peers.ErrUnusable, err)
	}
	if merged == b.edits.stored {
		return nil
	}
	if err := b.storeEdits(merged); err != nil {
		return err
	}
	b.log.Info("merged edits from other balancers", "revision", merged.Rev)
	return nil
}

// Mend gives new timestamps to edits that were made while a clock was far ahead. Otherwise,
// balancers that merge edits reject them until that time is reached.
func (b *Balancer) Mend(ctx context.Context) (api.Mended, error) {
	if err := b.lockChanges(ctx); err != nil {
		return api.Mended{}, err
	}
	defer b.unlockChanges()
	done := api.Mended{Merges: b.merges(), Revision: b.edits.stored.Rev, Clock: time.Now()}
	if !done.Merges {
		return done, nil
	}
	mended := replica.Mend(b.edits.stored, done.Clock.UnixNano(), b.startConfig.Gossip.Member)
	if mended == b.edits.stored {
		return done, nil
	}
	done.Revision, done.Changes = mended.Rev, describeRemarkedEdits(b.edits.stored, mended)
	if err := b.storeEdits(mended); err != nil {
		return api.Mended{}, storeAway(err)
	}
	b.log.Info("reset the timestamps of edits that other balancers rejected", "changes", len(done.Changes), "revision", mended.Rev)
	return done, nil
}

// describeRemarkedEdits describes the edits whose marks differ between before and after.
func describeRemarkedEdits(before, after *core.Edits) (lines []string) {
	if after.LastMerge != before.LastMerge {
		lines = append(lines, "date of the last contact with another balancer")
	}
	for k, s := range after.Stamps {
		if s == before.Stamps[k] {
			continue
		}
		line := "pool " + string(k.Pool) + ": "
		switch k.Kind {
		case "node":
			line += "node " + k.Name
		case "pin": // k.Name is only a digest of the key
			line += "pins"
		case "homes":
			line += "homes"
		default:
			line += k.Kind + " of node " + k.Name
		}
		lines = append(lines, line)
	}
	slices.Sort(lines)
	return slices.Compact(lines)
}

func revMoved(rev uint64) error {
	return &core.ChangeError{Code: core.CodeRevisionChanged, Text: fmt.Sprintf("another change was made in the meantime; the ETag is now \"%d\": review the current state and try again", rev)}
}

// List replaces the nodes that one node source lists for a pool.
func (b *Balancer) List(ctx context.Context, l core.Listing) error {
	if err := b.lockChanges(ctx); err != nil {
		return err
	}
	defer b.unlockChanges()
	before, _ := b.reminders()
	if err := b.control.List(b.support.ctx, l); err != nil {
		return err
	}
	b.logReminders(before)
	b.storage.Settle(b.support.ctx)
	return nil
}

// withTime sets the start of a hold to now if it has none, so that a deadline counts from the
// request rather than from when the change is applied.
func withTime(c core.Change, now time.Time) core.Change {
	if h, ok := c.(core.SetHold); ok && h.Hold.Since == (core.Stamp{}) {
		h.Hold.Since.Wall = uint64(now.UnixNano())
		return h
	}
	return c
}

// describe returns a description of c for the log.
func describe(c core.Change) string {
	switch c := c.(type) {
	case core.AddNode:
		return fmt.Sprintf("add node %s at %s", c.Node.ID, c.Node.Addr)
	case core.RemoveNode:
		return fmt.Sprintf("remove node %s", c.Node)
	case core.SetWeight:
		return fmt.Sprintf("set weight of node %s to %v", c.Node, float64(c.Weight)/core.WeightOne)
	case core.SetHold:
		verb := "drain"
		if c.Hold.Kind == core.Down {
			verb = "take down"
		}
		return fmt.Sprintf("%s node %s", verb, c.Node)
	case core.LiftHold:
		return fmt.Sprintf("undrain node %s", c.Node)
	case core.SetPin:
		return fmt.Sprintf("pin key %q", c.Pin.Key)
	case core.RemovePin:
		return fmt.Sprintf("unpin key %q", c.Key)
	case core.SetHomes:
		return fmt.Sprintf("set homes to %d", c.Homes)
	}
	panic(fmt.Sprintf("serve: a change of unknown type %T", c))
}

func epochOf(s *core.Snapshot, pool core.PoolID) string {
	for i := range s.Pools {
		if s.Pools[i].ID == pool {
			return s.Pools[i].Table.Epoch.String()
		}
	}
	return ""
}
