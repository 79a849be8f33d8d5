package ledger

import (
	"fmt"

	"roost/internal/core"
	"roost/internal/plan/edits/replica"
)

// Merge applies a peer's edits, whether or not they can be saved.
func (l *Ledger) Merge(theirs *core.Edits) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.o.Shared {
		return l.adopt(theirs)
	}
	return l.merge(theirs)
}

// adopt applies a later revision of a shared store.
func (l *Ledger) adopt(theirs *core.Edits) error {
	if theirs.Rev <= l.Edits().Rev {
		return nil
	}
	if err := l.apply(theirs); err != nil {
		return err
	}
	l.stored = theirs
	l.o.Log.Info("applied edits made through another balancer", "revision", theirs.Rev)
	if l.o.Writable() {
		l.o.Store.Copy(theirs)
	}
	return nil
}

func (l *Ledger) merge(theirs *core.Edits) error {
	merged, err := replica.Merge(l.Edits(), theirs, l.o.Now().UnixNano())
	if err != nil {
		return fmt.Errorf("%w: %w", replica.ErrUnusable, err)
	}
	if merged == l.Edits() {
		return nil
	}
	if err := l.apply(merged); err != nil {
		return err
	}
	l.o.Log.Info("merged edits from other balancers", "revision", merged.Rev)
	l.save()
	return nil
}

// save stores the edits in effect if they are unsaved. The store reports its own failures, and Check
// tries again.
func (l *Ledger) save() {
	if e := l.Edits(); e != l.stored && l.o.Writable() && l.o.Store.Save(l.stored, e) == nil {
		l.stored = e
	}
}

// Check takes the revision that a periodic check has found in the store, and reloads the edits if it differs from the last known
// revision. The two differ if another process has written, a backup was restored, or a write that reported a failure
// has succeeded. Check does nothing during a change, because that change may have written the revision.
func (l *Ledger) Check(found uint64) {
	if !l.mu.TryLock() {
		return
	}
	defer l.mu.Unlock()
	if found != l.stored.Rev && l.o.Writable() {
		if err := l.reload(); err != nil {
			l.o.Log.Warn("stored edits differ from those in effect; failed to apply them", "served", l.Edits().Rev, "revision", found, "error", err)
			return
		}
	}
	l.save()
}

// reload loads the edits from the store, and applies them if they have changed.
func (l *Ledger) reload() error {
	theirs, err := l.o.Store.Load()
	served := l.Edits()
	switch {
	case err != nil || theirs.Rev == l.stored.Rev:
		return unavailable(err)
	case l.o.Shared && theirs.Rev < served.Rev:
		return l.restore(theirs)
	case served != l.stored: // merged edits are unsaved, and must stay in effect
		l.stored = theirs
		return unavailable(l.merge(theirs))
	}
	if err := l.apply(theirs); err != nil {
		return &core.ChangeError{Code: core.CodeStoreUnavailable, Text: "cannot apply edits that another process wrote to the store: " + err.Error()}
	}
	l.stored = theirs
	if l.o.Shared {
		l.o.Log.Info("applied edits made through another balancer", "revision", theirs.Rev)
	} else {
		l.o.Log.Warn("stored edits differed from those in effect; applied the stored edits", "served", served.Rev, "revision", theirs.Rev)
	}
	return nil
}

// restore writes the edits in effect back to a shared store that has lost them. A restored backup must
// not undo edits that all balancers already use. Every balancer attempts the write, and one succeeds.
func (l *Ledger) restore(theirs *core.Edits) error {
	l.o.Log.Error("the store lost edits because a backup was restored; keeping them in effect and storing them again", "served", l.stored.Rev, "revision", theirs.Rev)
	// Keep the revision, because another balancer may already have seen the next number.
	return unavailable(l.o.Store.Save(theirs, l.stored))
}
