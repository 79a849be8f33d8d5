// Package announced extends a configuration with routes and pools for the services that agents
// announce. It only computes the result, which package serve passes to control.
//
// Handling an announcement reads no files and touches no sockets. Added and removed nodes only
// change listings; a new configuration is needed only when names, protocols or keys change.
//
// An extended configuration keeps the digests of its file, so that balancers do not appear to
// differ while an announcement propagates.
package announced

import (
	"context"
	"log/slog"
	"reflect"
	"slices"
	"sync/atomic"
	"time"

	"roost/internal/config"
	"roost/internal/core"
)

// Services holds the announced services of one balancer. Create it with New.
//
// The caller must serialize each sequence of Extend or Refresh and the Commit that follows. The
// other methods are safe for concurrent use.
type Services struct {
	log        *slog.Logger
	announcers atomic.Pointer[announcers]
	changed    chan struct{} // signaled when announcers changes
	served     atomic.Pointer[served]
}

// served is a configuration together with its announced services.
type served struct {
	*config.Extended
	base  *config.Base
	cfg   *core.Config
	until time.Time // next expiry for services of departed agents; zero if none
}

// Update is a configuration with the announced services added. It has no effect on Services until
// it is committed.
type Update struct {
	Config   *core.Config
	Listings []core.Listing // node lists that changed since the last commit
	Changed  bool           // false if control needs no update; the status may still have changed

	next *served
}

// New returns Services without a configuration.
func New(log *slog.Logger) *Services {
	s := &Services{log: log, changed: make(chan struct{}, 1)}
	s.announcers.Store(new(announcers))
	none := &core.Config{}
	s.served.Store(&served{Extended: config.NewBase(none).Extend(nil), cfg: none})
	return s
}

// Take replaces the current announcements and signals Changed. It does not block, and must not be
// called concurrently.
func (s *Services) Take(all []core.Announcer) {
	s.announcers.Store(s.announcers.Load().next(all, time.Now()))
	select {
	case s.changed <- struct{}{}:
	default:
	}
}

// Changed returns a channel that receives a value after one or more calls of Take.
func (s *Services) Changed() <-chan struct{} { return s.changed }

// Expired returns a channel that receives a value when a timeout makes the last commit stale.
func (s *Services) Expired() <-chan time.Time {
	if until := s.served.Load().until; !until.IsZero() {
		return time.After(time.Until(until))
	}
	return nil
}

// Extend extends cfg with the announced services that its rules allow. The update is always marked
// as changed.
func (s *Services) Extend(cfg *core.Config) Update { return s.extend(config.NewBase(cfg)) }

// Refresh applies the current announcements to the last committed configuration. It returns false
// if there is none yet.
func (s *Services) Refresh() (Update, bool) {
	base := s.served.Load().base
	if base == nil {
		return Update{}, false
	}
	return s.extend(base), true
}

func (s *Services) extend(base *config.Base) Update {
	was := s.served.Load()
	announcers := s.announcers.Load()
	all, until := announcers.at(time.Now())
	next := &served{base.Extend(all), base, was.cfg, until}
	next.Status = announcers.withoutOldRejections(next.Status)
	if base != was.base || !reflect.DeepEqual(next.Applications, was.Applications) {
		next.cfg = next.Config()
	}
	listings := next.Listings(&was.Outcome)
	return Update{Config: next.cfg, Listings: listings, Changed: base != was.base || next.cfg != was.cfg || len(listings) > 0, next: next}
}

// Commit records that u is in effect, and logs the services and nodes that it changed.
func (s *Services) Commit(u Update) {
	was := s.served.Swap(u.next)
	s.logChanges(was.Status, u.next.Status)
}

func (s *Services) logChanges(was, now []core.AnnouncedStatus) {
	before := map[core.ServiceID]core.AnnouncedStatus{}
	for _, a := range was {
		before[a.ID] = a
	}
	for _, a := range now {
		old := before[a.ID]
		name := slog.String("service", string(a.ID))
		if len(a.Domains) > 0 {
			delete(before, a.ID)
			if !slices.Equal(a.Domains, old.Domains) {
				s.log.Info("announced service is served", name, "domains", a.Domains)
			}
		}
		for _, n := range a.Nodes {
			if !slices.Contains(old.Nodes, n) {
				level := slog.LevelInfo
				attrs := []any{name, "address", n.Address, "from", string(n.From)}
				if n.Reason != "" {
					level = slog.LevelWarn
					attrs = append(attrs, "reason", n.Reason)
				}
				s.log.Log(context.Background(), level, "announced node is "+n.State, attrs...)
			}
		}
		for _, l := range a.LeftOut {
			if !slices.Contains(old.LeftOut, l) {
				s.log.Warn("announcement rejected", "name", l.Name, "from", string(l.From), "reason", l.Reason)
			}
		}
	}
	for _, a := range was {
		if len(before[a.ID].Domains) > 0 {
			s.log.Info("announced service removed", "service", string(a.ID))
		}
	}
}

// Config returns the configuration that is served.
func (s *Services) Config() *core.Config { return s.served.Load().cfg }

// Effective returns the configuration that is served, as YAML.
func (s *Services) Effective() []byte { return s.served.Load().Effective() }
