// Package announced has a balancer serve the services that agents announce. Every configuration goes through it on its way to control,
// and gets their routes and pools.
//
// Guarantee: an announcement reads no file, touches no socket and waits for no operator's change. Nodes that come and go are listings:
// only other names, protocols or keys make a new configuration.
//
// Trap: the digests of a configuration are those of its file. So balancers are not called different while news is on its way.
package announced

import (
	"context"
	"errors"
	"log/slog"
	"reflect"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"roost"
	"roost/internal/config"
	"roost/internal/plan/control"
)

// changeGap is the least time between two changes. One announcement is served at once; a hundred agents that start together make a
// few changes, and not a hundred.
const changeGap = 100 * time.Millisecond

// Options are what Services are given.
type Options struct {
	Log *slog.Logger
	// Configure is that of control.Loop.
	Configure func(context.Context, *roost.Config, ...roost.Listing) error
	// Save keeps the announcements for the next start.
	Save func(context.Context)
}

// Services are the announced services of one balancer. Make them with New.
type Services struct {
	o       Options
	heard   atomic.Pointer[[]roost.Announcer]
	changed chan struct{} // has an element when heard is new

	changing sync.Mutex // held while served is replaced
	served   atomic.Pointer[served]
}

// served is what control has taken.
type served struct {
	*config.Extended
	base *config.Base
	cfg  *roost.Config
}

// New makes Services without a configuration.
func New(o Options) *Services {
	s := &Services{o: o, changed: make(chan struct{}, 1)}
	s.heard.Store(new([]roost.Announcer))
	none := &roost.Config{}
	s.served.Store(&served{Extended: config.NewBase(none).Extend(nil), cfg: none})
	return s
}

// Take gets all that is announced now. It does not wait.
func (s *Services) Take(all []roost.Announcer) {
	s.heard.Store(&all)
	select {
	case s.changed <- struct{}{}:
	default:
	}
}

// Configure has control serve cfg, what is listed with it, and the services that it allows. On an error nothing has changed.
func (s *Services) Configure(ctx context.Context, cfg *roost.Config, listed ...roost.Listing) error {
	s.changing.Lock()
	defer s.changing.Unlock()
	return s.apply(ctx, config.NewBase(cfg), listed)
}

// Run serves what Take gets, until ctx ends.
func (s *Services) Run(ctx context.Context) error {
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-s.changed:
		}
		if err := s.update(ctx); err != nil && ctx.Err() == nil && !errors.Is(err, control.ErrEnded) {
			s.o.Log.Error("announced services stay as they are", "error", err)
		}
		gap := time.After(changeGap)
		s.o.Save(ctx)
		select {
		case <-ctx.Done():
		case <-gap:
		}
	}
}

func (s *Services) update(ctx context.Context) error {
	s.changing.Lock()
	defer s.changing.Unlock()
	if base := s.served.Load().base; base != nil {
		return s.apply(ctx, base, nil)
	}
	return nil // the first Configure will find them
}

// apply gives control what has changed.
func (s *Services) apply(ctx context.Context, base *config.Base, listed []roost.Listing) error {
	was := s.served.Load()
	next := &served{base.Extend(*s.heard.Load()), base, was.cfg}
	if base != was.base || !reflect.DeepEqual(next.Applications, was.Applications) {
		next.cfg = next.Config()
	}
	if listed = slices.Concat(listed, next.Listings(&was.Outcome)); base != was.base || next.cfg != was.cfg || len(listed) > 0 {
		if err := s.o.Configure(ctx, next.cfg, listed...); err != nil {
			return err
		}
	}
	s.served.Store(next)
	s.logChanges(was.Status, next.Status)
	return nil
}

func (s *Services) logChanges(was, now []roost.AnnouncedStatus) {
	before := map[roost.ServiceID]roost.AnnouncedStatus{}
	for _, a := range was {
		before[a.ID] = a
	}
	for _, a := range now {
		old, name := before[a.ID], slog.String("service", string(a.ID))
		if len(a.Domains) > 0 {
			if delete(before, a.ID); !slices.Equal(a.Domains, old.Domains) {
				s.o.Log.Info("announced service is served", name, "domains", a.Domains)
			}
		}
		for _, n := range a.Nodes {
			if !slices.Contains(old.Nodes, n) {
				level, attrs := slog.LevelInfo, []any{name, "address", n.Address, "from", string(n.From)}
				if n.Reason != "" {
					level, attrs = slog.LevelWarn, append(attrs, "reason", n.Reason)
				}
				s.o.Log.Log(context.Background(), level, "announced node is "+n.State, attrs...)
			}
		}
		for _, l := range a.LeftOut {
			if !slices.Contains(old.LeftOut, l) {
				s.o.Log.Warn("announcement is left out", "name", l.Name, "from", string(l.From), "reason", l.Reason)
			}
		}
	}
	for _, a := range was {
		if len(before[a.ID].Domains) > 0 {
			s.o.Log.Info("announced service is gone", "service", string(a.ID))
		}
	}
}

// Status returns the services by name, also those that are left out. The caller must not change it.
func (s *Services) Status() []roost.AnnouncedStatus { return s.served.Load().Status }

// Config returns the configuration that is served.
func (s *Services) Config() *roost.Config { return s.served.Load().cfg }

// Effective returns the configuration that is served, as a file.
func (s *Services) Effective() []byte { return s.served.Load().Effective() }
