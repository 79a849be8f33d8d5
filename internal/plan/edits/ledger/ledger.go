// Package ledger keeps a balancer's edits consistent between its store, its control loop and its peers.
//
// An operator's change is stored before it takes effect, so an acknowledged change survives a crash. A
// peer's edits take effect first, and are stored when that is possible, so a balancer with a full disk
// or without its database still routes as the others do.
//
// The package does no I/O of its own, so the simulator runs it too.
package ledger

import (
	"cmp"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"roost/internal/core"
	"roost/internal/plan/edits/replica"
	"roost/internal/store"
)

// conflictTimeout bounds the retries of a change that loses the race for the next revision of a shared
// store. It is a time, not a count: the loser has to reload first, so it can lose to every change of a
// burst on another balancer.
const conflictTimeout = 5 * time.Second

// Store holds the edits beyond the life of the process.
type Store interface {
	Load() (*core.Edits, error)
	// Save fails with store.Conflict if the store is not at the revision of before.
	Save(before, after *core.Edits) error
	// Revision returns the current revision, never that of a local copy.
	Revision() (uint64, error)
	// Copy updates the local copy of a shared store with edits that a peer has read from it.
	Copy(*core.Edits)
}

// Options configures a Ledger.
type Options struct {
	Store  Store
	Shared bool          // other balancers write to the same store
	Self   core.MemberID // "" if this balancer is not in a cluster
	// Apply puts edits into effect. After an error, the previous edits stay in effect.
	Apply func(*core.Edits) error
	// Writable reports whether this process still owns the store and its copy.
	Writable func() bool
	Now      func() time.Time
	Log      *slog.Logger
}

// Ledger holds the edits of one balancer. It is safe for concurrent use.
type Ledger struct {
	o Options
	// current is set before the edits are applied, because peers then request them at once.
	current atomic.Pointer[core.Edits]

	mu     sync.Mutex  // serializes changes, and guards stored
	stored *core.Edits // the same as current, unless the current edits could not be saved
}

// Open loads the stored edits. Start puts them into effect.
func Open(o Options) (*Ledger, error) {
	stored, err := o.Store.Load()
	if err != nil {
		return nil, err
	}
	l := &Ledger{o: o, stored: stored}
	l.current.Store(stored)
	return l, nil
}

// Start puts the loaded edits into effect.
func (l *Ledger) Start() error {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.o.Apply(l.Edits())
}

// Edits returns the edits in effect. It does not block.
func (l *Ledger) Edits() *core.Edits { return l.current.Load() }

// Merges reports whether the balancers have their own stores, and merge their edits.
func (l *Ledger) Merges() bool { return !l.o.Shared && l.o.Self != "" }

// Wait returns when no write is in progress. No further write begins if Writable is false by then.
func (l *Ledger) Wait() {
	l.mu.Lock()
	defer l.mu.Unlock()
}

// Change stores and applies an operator's change, and returns the revision that includes it. result
// returns the edits after the change, or its argument if they are the same. It may be called repeatedly.
// changed is false if nothing was written.
//
// This balancer's edits may be stale, so a change that has no effect on them is not simply dropped. It is
// checked against a shared store, and otherwise marked as the latest change of its subject.
func (l *Ledger) Change(c core.Change, result func(*core.Edits) (*core.Edits, error)) (rev uint64, changed bool, err error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for deadline := l.o.Now().Add(conflictTimeout); ; {
		before := l.Edits()
		next, err := result(before)
		if err == nil && l.Merges() {
			next, err = l.mark(before, next, replica.Subjects(c, next)...)
		}
		if err == nil && next != before {
			err = l.commit(next)
			if !errors.Is(err, store.Conflict) {
				return next.Rev, err == nil, unavailable(err)
			}
			if err := l.reload(); err != nil {
				return 0, false, err
			}
		} else if stale, unread := l.catchUp(); !stale {
			return before.Rev, false, cmp.Or(err, unread)
		}
		if !l.o.Shared || !l.o.Now().Before(deadline) {
			return 0, false, RevisionMoved(l.Edits().Rev)
		}
	}
}

// catchUp reloads a shared store if its revision has changed, and reports whether the edits in effect were stale.
func (l *Ledger) catchUp() (stale bool, err error) {
	if !l.o.Shared {
		return false, nil
	}
	found, err := l.o.Store.Revision()
	if err != nil || found == l.stored.Rev {
		return false, unavailable(err)
	}
	err = l.reload()
	return err == nil, err
}

// mark returns next with new marks on the subjects, and on the edits that differ from before. It returns before if
// there is nothing to mark.
func (l *Ledger) mark(before, next *core.Edits, subjects ...core.EditKey) (*core.Edits, error) {
	if next == before {
		if len(subjects) == 0 {
			return before, nil
		}
		next = withRevision(before, before.Rev+1)
	}
	next, err := replica.Mark(before, next, l.o.Now().UnixNano(), l.o.Self, subjects...)
	if err != nil {
		return nil, &core.ChangeError{Code: core.CodeBadChange, Text: err.Error()}
	}
	return next, nil
}

func withRevision(e *core.Edits, rev uint64) *core.Edits {
	next := *e
	next.Rev = rev
	return &next
}

// commit stores next and then applies it.
func (l *Ledger) commit(next *core.Edits) error {
	if err := l.o.Store.Save(l.stored, next); err != nil {
		return err
	}
	if err := l.apply(next); err != nil {
		return l.revert(next, err)
	}
	l.stored = next
	return nil
}

func (l *Ledger) apply(e *core.Edits) error {
	before := l.current.Swap(e)
	err := l.o.Apply(e)
	if err != nil {
		l.current.Store(before)
	}
	return err
}

// revert replaces next, which is stored but could not be applied, with the edits in effect under a new
// revision.
func (l *Ledger) revert(next *core.Edits, why error) (err error) {
	again := withRevision(l.Edits(), next.Rev+1)
	if l.Merges() {
		again, err = l.mark(next, again)
	}
	if err == nil {
		err = l.o.Store.Save(next, again)
	}
	if err != nil {
		return &core.ChangeError{Code: core.CodeStoreUnavailable, Text: fmt.Sprintf("%v; reverting the change in the store also failed: %v", why, err)}
	}
	l.stored = again
	err = l.o.Apply(again)
	l.current.Store(again) // it has the same contents as the edits in effect
	return &core.ChangeError{Code: core.CodeBadChange, Text: errors.Join(why, err).Error()}
}

// Mend gives new marks to edits that were made while a clock was far ahead. It returns the edits before
// and after, which are the same if no mark was too far ahead.
func (l *Ledger) Mend() (before, after *core.Edits, err error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	before = l.Edits()
	after = replica.Mend(before, l.o.Now().UnixNano(), l.o.Self)
	if after != before {
		err = l.commit(after)
	}
	return before, after, unavailable(err)
}

// Replace stores and applies the edits that change makes of a shallow copy of the current ones. The store must not be shared.
func (l *Ledger) Replace(change func(*core.Edits) error) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	before := l.Edits()
	next := withRevision(before, before.Rev+1)
	err := change(next)
	if err == nil && l.Merges() {
		next, err = l.mark(before, next)
	}
	if err != nil {
		return err
	}
	return unavailable(l.commit(next))
}

// RevisionMoved returns the error for a conditional change whose revision is not the current one.
func RevisionMoved(current uint64) error {
	return &core.ChangeError{Code: core.CodeRevisionChanged, Text: fmt.Sprintf("another change was made in the meantime; the ETag is now \"%d\": review the current state and try again", current)}
}

// unavailable converts a store's error to a ChangeError for operators.
func unavailable(err error) error {
	if _, converted := errors.AsType[*core.ChangeError](err); err == nil || converted {
		return err
	}
	return &core.ChangeError{Code: core.CodeStoreUnavailable, Text: err.Error()}
}
