package peers

import (
	"context"
	"errors"
	"log/slog"
	"sync"
	"time"

	"roost/internal/core"
	"roost/internal/core/mono"
	"roost/internal/plan/catchup"
	"roost/internal/plan/edits/replica"
)

const (
	// findTimeout is how long startup waits to reach another balancer, and startTimeout how long for
	// the state of those that it has reached.
	findTimeout  = 3 * time.Second
	startTimeout = 6 * time.Second
	// startCheckEvery is the polling interval of that wait.
	startCheckEvery = 10 * time.Millisecond
)

// FetchFunc gets state from the peer f.From, and merges and saves it.
type FetchFunc func(ctx context.Context, f catchup.Fetch) error

// fetcher runs the fetches of all replicated state.
type fetcher struct {
	funcs map[catchup.Kind]FetchFunc // fixed once Open is called
	wake  chan struct{}

	mu       sync.Mutex // guards schedule
	schedule catchup.Schedule
}

// Replicate sets how state of one kind is fetched. It must be called before Open. The owner of the
// state then calls SetMissing.
func (p *Peers) Replicate(kind catchup.Kind, fetch FetchFunc) { p.fetcher.funcs[kind] = fetch }

// SetMissing replaces the list of the state of one kind that this balancer lacks. It does not block.
func (p *Peers) SetMissing(kind catchup.Kind, wants []catchup.Want) {
	p.fetcher.with(func(s *catchup.Schedule, now mono.Time) { s.Set(kind, wants, now) })
	p.fetcher.signal()
}

// Lags returns the state that this balancer has lacked for some seconds.
func (p *Peers) Lags() (lags []core.Lag) {
	p.fetcher.with(func(s *catchup.Schedule, now mono.Time) { lags = s.Lags(now, mono.CurrentOffset()) })
	return lags
}

// AwaitState delays startup until this balancer has the state that it lacks, or has failed to get it
// from every peer. Without that state it would place keys on its own, and have to move them. All calls
// share one deadline.
func (p *Peers) AwaitState(ctx context.Context) {
	if p.Cluster() == nil {
		return // no gossip, or the process being replaced has saved its state
	}
	if p.awaitingSince.IsZero() {
		p.awaitingSince = time.Now()
	}
	ctx, cancel := context.WithDeadline(ctx, p.awaitingSince.Add(startTimeout))
	defer cancel()
	tick := time.NewTicker(startCheckEvery)
	defer tick.Stop()
	for {
		found, _ := p.control.KnowsPeers(ctx)
		settled := false
		p.fetcher.with(func(s *catchup.Schedule, _ mono.Time) { settled = s.Settled() })
		if settled && (found || time.Since(p.awaitingSince) >= findTimeout) {
			return
		}
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
		}
	}
}

// with calls do with the schedule and the current time.
func (f *fetcher) with(do func(s *catchup.Schedule, now mono.Time)) {
	f.mu.Lock()
	defer f.mu.Unlock()
	do(&f.schedule, mono.Now())
}

func (f *fetcher) signal() {
	select {
	case f.wake <- struct{}{}:
	default:
	}
}

// run begins the fetches that are due until ctx is done, and waits for them.
func (f *fetcher) run(ctx context.Context, log *slog.Logger) {
	var running sync.WaitGroup
	defer running.Wait()
	for {
		var later <-chan time.Time
		f.with(func(s *catchup.Schedule, now mono.Time) {
			due, next := s.Due(now)
			for _, fetch := range due {
				running.Go(func() { f.fetch(ctx, fetch, log) })
			}
			if next != catchup.Never {
				later = time.After(next.Sub(now))
			}
		})
		select {
		case <-ctx.Done():
			return
		case <-f.wake:
		case <-later:
		}
	}
}

func (f *fetcher) fetch(ctx context.Context, fetch catchup.Fetch, log *slog.Logger) {
	err := f.funcs[fetch.Kind](ctx, fetch)
	isNew := false
	f.with(func(s *catchup.Schedule, now mono.Time) { isNew = s.Done(fetch, err, now) })
	f.signal()
	switch {
	case !isNew || ctx.Err() != nil:
	case errors.Is(err, replica.ErrUnusable):
		log.Error("failed to apply a peer's edits", "member", string(fetch.From), "error", err)
	default: // the status reports a failure that lasts
		log.Debug("failed to fetch a peer's state; retrying", "state", string(fetch.Kind), "member", string(fetch.From), "error", err)
	}
}
