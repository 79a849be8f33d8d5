package serve

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"roost"
	"roost/internal/admin/api"
	"roost/internal/cluster/peers"
	"roost/internal/plan/control"
	"roost/internal/plan/intent"
	"roost/internal/plan/replica"
	"roost/internal/store"
)

// changeLock is held by whoever changes what is served: the start, a change, a listing, a reload, an upgrade, the end.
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

// unlockChanges also checks the store if reconcile could not do so meanwhile.
func (b *Balancer) unlockChanges() {
	b.changeLock.unlock()
	if b.edits.missed.Swap(false) {
		b.storage.Look()
	}
}

// lockChanges fails at once when nothing may be changed now.
func (b *Balancer) lockChanges(ctx context.Context) error {
	if err := b.acceptsChanges(); err != nil {
		return err
	}
	return b.waitForLock(ctx)
}

// waitForLock also waits for an upgrade under way, which may fail, but for no lock that is held for good.
func (b *Balancer) waitForLock(ctx context.Context) error {
	select {
	case b.changeLock <- struct{}{}:
		err := b.acceptsChanges()
		if err != nil { // since we began to wait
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
	errEnding   = &roost.ChangeError{Code: roost.CodeEnding, Text: "this balancer is draining and takes no changes any more"}
	errReplaced = &roost.ChangeError{Code: roost.CodeEnding, Text: "another process serves in the place of this one: ask again"}
)

// acceptsChanges says why nothing may be changed here now, or nil.
func (b *Balancer) acceptsChanges() error {
	switch {
	case b.draining.Load():
		return errEnding
	case b.upgrading.Load():
		return &roost.ChangeError{Code: roost.CodeEnding, Text: "an upgrade is under way: ask again in a moment"}
	}
	return nil
}

// condition is what other balancers must know of this one. With a shared store it is never read-only: it gives back the lease instead.
func (b *Balancer) condition() control.Condition {
	return control.Condition{ReadOnly: !b.sharesStore && (b.acceptsChanges() != nil || b.storage.Status().Fault != ""), Draining: b.draining.Load()}
}

const (
	// conflictTimeout bounds the retries of a change that loses the race for the next revision of a shared store. It is a time, not
	// a count: the loser has to reload first, so it can lose to every change of a burst on another balancer.
	conflictTimeout = 5 * time.Second
	// inForceLimit is how long a change waits for the balancer that leads to fold it into the tables. It is kept by then, and in force
	// soon after, or when there is a leader again.
	inForceLimit = 3 * time.Second
	// inForceCheckEvery is how often it checks without new tables: a later change may have undone this one.
	inForceCheckEvery = 100 * time.Millisecond
)

// Change makes one change, and returns once requests are served by it. With ifRev it is made only if nobody changed
// anything since that revision. The error is a *roost.ChangeError, or the end of ctx while another change was made.
func (b *Balancer) Change(ctx context.Context, c roost.Change, ifRev *uint64) (api.Changed, error) {
	return b.changeIf(ctx, c, func() error {
		if ifRev != nil && *ifRev != b.edits.stored.Rev {
			return revMoved(b.edits.stored.Rev)
		}
		return nil
	})
}

// changeIf calls check under changeLock before each try.
func (b *Balancer) changeIf(ctx context.Context, c roost.Change, check func() error) (api.Changed, error) {
	if err := b.control.CheckPeers(ctx, c); err != nil {
		return api.Changed{}, err
	}
	c = withTime(c, time.Now())
	rev, err := b.change(ctx, c, check)
	if err != nil {
		return api.Changed{}, err
	}
	b.waitInForce(c) // without changeLock: others may change something meanwhile
	return api.Changed{Revision: rev, Pool: c.On(), Epoch: epochOf(b.snapshot.Load(), c.On())}, nil
}

// change returns the revision that has the change.
func (b *Balancer) change(ctx context.Context, c roost.Change, check func() error) (rev uint64, err error) {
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
		err = b.saveEdits(next)
		if made, ok := errors.AsType[*roost.ChangeError](err); ok && made.Code == roost.CodeRevMoved && b.sharesStore && time.Now().Before(deadline) {
			continue // on top of the other one
		}
		if err != nil {
			return 0, err
		}
		b.log.Info("changed by an operator", "pool", string(c.On()), "what", describe(c), "revision", next.Rev)
		return next.Rev, nil
	}
}

// waitInForce waits until the table in force has a change: at once where this balancer leads.
func (b *Balancer) waitInForce(c roost.Change) {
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

// saveEdits makes a change. The tables are stored, too, before it returns: after a change that was answered, a restart moves no key.
func (b *Balancer) saveEdits(next *roost.Edits) error {
	next, err := b.markEdits(b.edits.stored, next)
	if err != nil {
		return &roost.ChangeError{Code: roost.CodeBadChange, Text: err.Error()}
	}
	err = b.storeEdits(next)
	if errors.Is(err, store.Conflict) { // it was made without knowing of another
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

// storeEdits stores next, and then puts it in force.
func (b *Balancer) storeEdits(next *roost.Edits) error {
	if err := b.storage.Save(b.edits.stored, next); err != nil {
		return err
	}
	if err := b.applyEdits(next); err != nil {
		return b.revertEdits(next, err)
	}
	b.edits.stored = next
	return nil
}

// storeAway makes an error of the store one that operators are told.
func storeAway(err error) error {
	if _, told := errors.AsType[*roost.ChangeError](err); err == nil || told {
		return err
	}
	return &roost.ChangeError{Code: roost.CodeStoreAway, Text: err.Error()}
}

// merges reports whether balancers send each other their edits.
func (b *Balancer) merges() bool { return !b.sharesStore && !b.peers.Alone() }

// markEdits marks what next changes with the time and this balancer's name, if balancers merge their edits.
func (b *Balancer) markEdits(prev, next *roost.Edits) (*roost.Edits, error) {
	if !b.merges() {
		return next, nil
	}
	return replica.Mark(prev, next, time.Now().UnixNano(), b.startConfig.Gossip.Member)
}

// applyEdits puts e in force.
func (b *Balancer) applyEdits(e *roost.Edits) error {
	before := b.edits.given.Swap(e)
	if err := b.control.Edit(b.support.ctx, e); err != nil {
		b.edits.given.Store(before)
		return err
	}
	b.edits.served.Store(e)
	return nil
}

// applyStored puts in force what the store has, if that is something else.
func (b *Balancer) applyStored() error {
	theirs, err := b.storage.Load()
	if err != nil {
		return storeAway(err)
	}
	served := b.edits.served.Load()
	if theirs.Rev == served.Rev { // a change of this balancer, seen just before it was in force
		return nil
	}
	if b.sharesStore && theirs.Rev < served.Rev {
		return b.restoreEdits(theirs, served)
	}
	if err := b.applyEdits(theirs); err != nil {
		return &roost.ChangeError{Code: roost.CodeStoreAway, Text: "another process put changes into the store that cannot be used: " + err.Error()}
	}
	b.edits.stored = theirs
	if b.sharesStore {
		b.log.Info("changed through another balancer", "revision", theirs.Rev)
	} else {
		b.log.Warn("the store holds other changes than were served; they are taken", "served", served.Rev, "revision", theirs.Rev)
	}
	return nil
}

// restoreEdits writes what is in force back to a shared store that lacks it: a backup was restored, which must not undo what all
// balancers have. Each of them tries. One is first, and the others find its revision.
func (b *Balancer) restoreEdits(theirs, served *roost.Edits) error {
	b.log.Error("the store has forgotten changes: a backup was restored. They stay in force, and are stored anew", "served", served.Rev, "revision", theirs.Rev)
	again := &roost.Edits{Rev: served.Rev, Pools: served.Pools} // not a later one, which another may have had already
	if err := b.storage.Save(theirs, again); err != nil {
		return storeAway(err)
	}
	if err := b.applyEdits(again); err != nil {
		return err
	}
	b.edits.stored = again
	return nil
}

// reconcile gets the revision that a check found in the store. If another one is in force here, another process wrote it, a backup was
// restored, or a write succeeded that seemed to fail. Otherwise it would come into force with the next restart.
func (b *Balancer) reconcile(found uint64) {
	served := b.edits.served.Load()
	if served == nil || found == served.Rev || b.acceptsChanges() != nil {
		return // it starts or ends
	}
	if b.edits.missed.Store(true); !b.changeLock.tryLock() {
		return // the change under way may be this one. If not, unlockChanges checks again
	}
	b.edits.missed.Store(false)
	defer b.changeLock.unlock()
	if err := b.applyStored(); err != nil {
		b.log.Warn("the store holds other changes than are served", "served", served.Rev, "revision", found, "error", err)
	}
}

// revertEdits stores the edits before again, under a new revision, in place of those that control refused: the store must not have
// what is not in force.
func (b *Balancer) revertEdits(next *roost.Edits, why error) error {
	again := *b.edits.stored
	again.Rev = next.Rev + 1
	before, err := b.markEdits(next, &again)
	if err == nil {
		err = b.storage.Save(next, before)
	}
	if err != nil {
		b.edits.stored = next // as far as the store is concerned; control still has the edits before
		return &roost.ChangeError{Code: roost.CodeStoreAway, Text: fmt.Sprintf("%v; and the store cannot take it back: %v", why, err)}
	}
	b.edits.stored = before
	return &roost.ChangeError{Code: roost.CodeBadChange, Text: errors.Join(why, b.applyEdits(before)).Error()}
}

// merge adds the changes of another balancer to those made here, stores the result and puts it in force.
func (b *Balancer) merge(ctx context.Context, theirs *roost.Edits) error {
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
	b.log.Info("changes of other balancers are in force", "revision", merged.Rev)
	return nil
}

// Mend gives new marks to changes that were made while a clock was far ahead. Balancers that merge changes refuse them otherwise,
// until that time has come.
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
	done.Revision, done.Changes = mended.Rev, remarked(b.edits.stored, mended)
	if err := b.storeEdits(mended); err != nil {
		return api.Mended{}, storeAway(err)
	}
	b.log.Info("changes that others refused are marked anew", "changes", len(done.Changes), "revision", mended.Rev)
	return done, nil
}

// remarked says in which marks two versions of edits differ.
func remarked(before, after *roost.Edits) (lines []string) {
	if after.Met != before.Met {
		lines = append(lines, "the day when it last met another balancer")
	}
	for k, s := range after.Marks {
		if s == before.Marks[k] {
			continue
		}
		line := "pool " + string(k.Pool) + ": "
		switch k.Kind {
		case "node":
			line += "node " + k.Name
		case "pin": // its name is a digest of the key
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
	return &roost.ChangeError{Code: roost.CodeRevMoved, Text: fmt.Sprintf("somebody else made a change; the ETag is now \"%d\": look again", rev)}
}

// List takes what a source lists in a pool now, in place of what it listed there before.
func (b *Balancer) List(ctx context.Context, l roost.Listing) error {
	if err := b.lockChanges(ctx); err != nil {
		return err
	}
	defer b.unlockChanges()
	if err := b.control.List(b.support.ctx, l); err != nil {
		return err
	}
	b.storage.Settle(b.support.ctx)
	return nil
}

// withTime gives a hold without a time the time of now: a deadline counts from when it was said, not from when it is made.
func withTime(c roost.Change, now time.Time) roost.Change {
	if h, ok := c.(roost.SetHold); ok && h.Hold.Since == (roost.Stamp{}) {
		h.Hold.Since.Wall = uint64(now.UnixNano())
		return h
	}
	return c
}

// describe says what a change is, for the log.
func describe(c roost.Change) string {
	switch c := c.(type) {
	case roost.AddNode:
		return fmt.Sprintf("add node %s at %s", c.Node.ID, c.Node.Addr)
	case roost.RemoveNode:
		return fmt.Sprintf("remove node %s", c.Node)
	case roost.SetWeight:
		return fmt.Sprintf("weigh node %s %v", c.Node, float64(c.Weight)/roost.WeightOne)
	case roost.SetHold:
		verb := "drain"
		if c.Hold.Kind == roost.Down {
			verb = "take down"
		}
		return fmt.Sprintf("%s node %s", verb, c.Node)
	case roost.LiftHold:
		return fmt.Sprintf("undrain node %s", c.Node)
	case roost.SetPin:
		return fmt.Sprintf("pin key %q", c.Pin.Key)
	case roost.RemovePin:
		return fmt.Sprintf("unpin key %q", c.Key)
	case roost.SetHomes:
		return fmt.Sprintf("set homes to %d", c.Homes)
	}
	panic(fmt.Sprintf("serve: a change of unknown type %T", c))
}

func epochOf(s *roost.Snapshot, pool roost.PoolID) string {
	for i := range s.Pools {
		if s.Pools[i].ID == pool {
			return s.Pools[i].Table.Epoch.String()
		}
	}
	return ""
}
