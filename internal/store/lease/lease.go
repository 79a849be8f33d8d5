// Package lease polls a shared store, and acquires its lease for this balancer when the lease is
// free.
//
// In the steady state each balancer reads the store once a second, and the leader writes to it
// every two seconds. A leader that cannot renew steps down a third of the lease duration before the
// store would grant the lease to another balancer. It measures that time from before it sent the
// request.
//
// Timing alone does not prevent two leaders: a process that was suspended, or whose clock stopped
// while its machine slept, notices late that it has lost the lease. Safety comes from fencing: the
// store checks the lease on every write (see [store.Store.Publish]).
package lease

import (
	"context"
	"log/slog"
	"time"

	"roost/internal/core"
	"roost/internal/store"
)

const (
	// peekEvery is the interval at which Run checks the store for changes and for a free lease.
	peekEvery = time.Second
	// leaseFor is the duration of the lease from its last renewal. After a crash of the leader, the
	// next one takes over within leaseFor and one peekEvery.
	leaseFor = 6 * time.Second
	// renewEvery is the renewal interval. It leaves time for one renewal to fail.
	renewEvery = 2 * time.Second
	// trustFor is how long a leader relies on a renewal.
	trustFor = 4 * time.Second
	// resignWithin is the timeout for releasing the lease.
	resignWithin = time.Second
)

// Options configures a Watch. The callbacks run sequentially on the goroutine that calls Run.
type Options struct {
	Store store.Store
	Self  core.Incarnation
	// MayLead reports whether this balancer may lead, and returns the highest term that it has seen
	// anywhere. If MayLead is nil, the balancer never leads.
	MayLead func() (term uint64, ok bool)
	// Peeked is called with the store's state after each successful poll.
	Peeked func(store.Peek)
	// LeaseChanged is called with the lease and the store's state when this balancer becomes
	// leader, and with the zero lease when it stops leading.
	LeaseChanged func(store.Lease, store.Peek)
	// Failed is called with the start time and the result of each store call, which is nil on
	// success.
	Failed func(began time.Time, err error)
	Log    *slog.Logger
}

// Watch polls the store and holds the lease. Create it with New, and call Run once.
type Watch struct {
	opts        Options
	lease       store.Lease // zero if this balancer is not the leader
	trustUntil  time.Time   // time until which we rely on the lease
	renewAt     time.Time   // when the next renewal is due
	writeFailed bool        // the last lease request failed; a readable store may still reject writes
}

// New returns a new Watch.
func New(o Options) *Watch { return &Watch{opts: o} }

// Run polls the store until ctx is done, and then releases the lease.
func (w *Watch) Run(ctx context.Context) error {
	tick := time.NewTicker(peekEvery)
	defer tick.Stop()
	w.check(ctx)
	for {
		select {
		case <-ctx.Done():
			w.resign()
			return nil
		case <-tick.C:
			w.check(ctx)
		}
	}
}

// check runs once a second. It acquires, renews or releases the lease, and polls for changes.
func (w *Watch) check(ctx context.Context) {
	now := time.Now()
	leads := w.lease != (store.Lease{})
	if leads && w.opts.MayLead != nil {
		if _, ok := w.opts.MayLead(); !ok {
			w.resign()
			return
		}
	}
	switch {
	case leads:
		// Renew early: ticks and responses can be late, and there must be time for a retry.
		if !now.Before(w.renewAt.Add(-peekEvery / 2)) {
			w.acquire(ctx, w.trustUntil)
		}
		if time.Now().Before(w.trustUntil) {
			w.peek(ctx)
		}
	default:
		if p, ok := w.peek(ctx); ok && (p.Leader == (core.Incarnation{}) || p.Leader == w.opts.Self) {
			w.acquire(ctx, now.Add(trustFor))
		}
	}
	if w.lease != (store.Lease{}) && !time.Now().Before(w.trustUntil) {
		w.lost("the store did not renew the lease in time")
	}
}

// peek polls the store for changes.
func (w *Watch) peek(ctx context.Context) (store.Peek, bool) {
	asked := time.Now()
	until := asked.Add(trustFor)
	if w.lease != (store.Lease{}) {
		until = w.trustUntil // a hung store must not delay noticing that the lease expired
	}
	ctx, cancel := context.WithDeadline(ctx, until)
	defer cancel()
	p, err := w.opts.Store.Peek(ctx)
	if err != nil {
		if ctx.Err() != context.Canceled { // cancellation means that Run is stopping
			w.opts.Failed(asked, err)
		}
		return p, false
	}
	// If another balancer leads, writes must be working again.
	w.writeFailed = w.writeFailed && (p.Leader == (core.Incarnation{}) || p.Leader == w.opts.Self)
	if !w.writeFailed {
		w.opts.Failed(asked, nil)
	}
	w.opts.Peeked(p)
	return p, true
}

// acquire acquires or renews the lease. It gives up at until, after which the lease would be too
// old to rely on.
func (w *Watch) acquire(ctx context.Context, until time.Time) {
	var term uint64
	ok := false
	if w.opts.MayLead != nil {
		term, ok = w.opts.MayLead()
	}
	if !ok {
		if w.lease != (store.Lease{}) {
			w.resign()
		}
		return
	}
	ctx, cancel := context.WithDeadline(ctx, until)
	defer cancel()
	asked := time.Now()
	lease, err := w.opts.Store.AcquireLease(ctx, store.LeaseRequest{By: w.opts.Self, SeenTerm: max(term, w.lease.Term), TTL: leaseFor})
	if err != nil && ctx.Err() == context.Canceled {
		return // Run is stopping
	}
	w.writeFailed = err != nil && store.KindOf(err) != store.Held
	if err != nil && store.KindOf(err) == store.Held {
		w.opts.Failed(asked, nil)
		if w.lease != (store.Lease{}) {
			w.lost("another balancer leads")
		}
		return
	}
	w.opts.Failed(asked, err)
	if err != nil {
		return // the next check retries a renewal if there is still time
	}
	w.trustUntil = asked.Add(trustFor)
	w.renewAt = asked.Add(renewEvery)
	if lease == w.lease {
		return
	}
	// No other balancer can publish from now on, so the manifest read here stays current.
	p, err := w.opts.Store.Peek(ctx)
	w.opts.Failed(asked, err)
	if err != nil {
		return
	}
	w.lease = lease
	w.opts.Log.Info("this balancer leads", "term", lease.Term)
	w.opts.LeaseChanged(lease, p)
}

func (w *Watch) lost(why string) {
	w.lease = store.Lease{}
	w.opts.Log.Warn("this balancer is no longer the leader", "reason", why)
	w.opts.LeaseChanged(store.Lease{}, store.Peek{})
}

// resign releases the lease, so that the next leader need not wait for it to expire.
func (w *Watch) resign() {
	if w.lease == (store.Lease{}) {
		return
	}
	ctx, cancel := context.WithTimeout(context.Background(), resignWithin)
	defer cancel()
	lease := w.lease
	w.lost("lease released")
	if err := w.opts.Store.Resign(ctx, lease); err != nil {
		w.opts.Log.Info("failed to release the lease; the next leader must wait for it to expire", "error", err)
	}
}
