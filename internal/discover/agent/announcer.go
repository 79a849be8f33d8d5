package agent

import (
	"cmp"
	"context"
	"net/netip"
	"slices"
	"sync"
	"time"

	"roost/internal/config"
	"roost/internal/core"
	"roost/internal/plan/announcements"
	"roost/internal/plan/control"
	"roost/internal/plan/health/probe"
)

const (
	// probeEvery is the health check interval. All services share one tick, because wakeups are
	// most of an agent's cost.
	probeEvery = time.Second
	// A service goes down after fall consecutive failed probes, and up after rise successful ones.
	// Those probes are confirmGap apart, so that balancers learn of a failure within 2 s.
	fall, rise = 3, 2
	confirmGap = 100 * time.Millisecond
	// An announcement waits up to announceWait for the first probes of new services, so that a file
	// with many services needs only one message. The first announcement waits up to
	// firstAnnounceWait: it replaces that of the previous process, and any service that it omits is
	// no longer served.
	announceWait, firstAnnounceWait = 250 * time.Millisecond, 5 * time.Second
)

// announcer probes services and announces them to the balancers. Only the goroutine that calls run
// may access it.
type announcer struct {
	o        *Options
	host     netip.Addr // address at which balancers reach this machine
	local    netip.Addr // this machine's own address, if host is a NAT address
	programs *programs
	check    func(context.Context, *core.Target, *probe.Dialect) (reason string, ok bool)
	publish  func(control.Announcements) error

	services  []*service
	mistakes  []core.Announcement
	changed   bool             // there are changes since the last announcement
	published bool             // at least one announcement was sent
	overdue   <-chan time.Time // ends the wait for first probes; nil if not waiting
}

// service is one service at one address.
type service struct {
	config.AgentService
	since     time.Time
	draining  time.Time // start of the drain; zero if not draining
	probing   bool
	dialect   probe.Dialect // used only by the probe in progress
	hasHealth bool          // has a health result, which it needs to be announced
	down      string        // reason why the service is down; "" if it is up
}

// probeResult is the result of probing a service.
type probeResult struct {
	of   *service
	down string
	ok   bool // false if the probes were inconclusive
}

// run announces the services received on files. Once leave is closed, it announces them all as
// draining. It returns when ctx is done.
func (a *announcer) run(ctx context.Context, files <-chan reading, leave <-chan struct{}) {
	var probes sync.WaitGroup
	defer probes.Wait()
	verdicts := make(chan probeResult)
	ticker := time.NewTicker(probeEvery)
	defer ticker.Stop()
	for {
		tick := ticker.C
		if len(a.services) == 0 {
			tick = nil
		}
		select {
		case <-ctx.Done():
			return
		case r := <-files:
			a.take(r)
			a.runPrograms()
			a.probe(ctx, &probes, verdicts)
		case <-leave:
			files = nil
			leave = nil
			a.take(reading{})
		case <-tick:
			if files != nil { // while leaving, services stay until the agent exits
				a.dropDrained()
				a.runPrograms()
			}
			a.probe(ctx, &probes, verdicts)
		case v := <-verdicts:
			a.applyProbeResults(v, verdicts)
		case <-a.overdue:
			a.announce()
		}
		if ctx.Err() == nil { // after cancellation, probe results are unreliable
			a.announceSoon()
		}
	}
}

// applyProbeResults applies v and all other pending verdicts, so that services that fail together
// are announced together.
func (a *announcer) applyProbeResults(v probeResult, more <-chan probeResult) {
	for {
		// A service that this machine could never probe, such as one at an IPv6 address on a
		// machine without IPv6, is marked down with that reason.
		v.of.probing = false
		if v.ok || (!v.of.hasHealth && v.down != "") {
			a.setHealth(v.of, v.down)
		}
		select {
		case v = <-more:
		default:
			return
		}
	}
}

// take replaces the previous reading with r. Services missing from r start to drain.
func (a *announcer) take(r reading) {
	now := time.Now()
	stay := map[*service]bool{}
	for _, conf := range r.services {
		i := slices.IndexFunc(a.services, func(s *service) bool { return conflicts(&s.AgentService, &conf) && !stay[s] })
		if i < 0 {
			i = len(a.services)
			a.services = append(a.services, &service{since: now})
		}
		s := a.services[i]
		if !slices.Equal(s.Domains, conf.Domains) || s.Protocol != conf.Protocol {
			s.since = now // otherwise an older service could take over a newer one's domain
		}
		s.AgentService = conf
		s.draining = time.Time{}
		stay[s] = true
	}
	for _, s := range a.services {
		if !stay[s] && s.draining.IsZero() {
			s.draining = now
			a.o.Log.Info("service is draining", "service", string(s.ID), "deadline", a.o.Drain)
		}
	}
	a.mistakes = r.mistakes
	a.changed = true
}

func (a *announcer) dropDrained() {
	before := len(a.services)
	a.services = slices.DeleteFunc(a.services, func(s *service) bool { return !s.draining.IsZero() && time.Since(s.draining) >= a.o.Drain })
	a.changed = a.changed || len(a.services) < before
}

func (a *announcer) runPrograms() {
	var wanted []core.Service
	for _, s := range a.services {
		if s.Command != nil {
			wanted = append(wanted, s.Service)
		}
	}
	a.programs.run(wanted)
}

// probe starts a health check of every announced service. The checks run concurrently, so a hung
// service delays no other.
func (a *announcer) probe(ctx context.Context, probes *sync.WaitGroup, verdicts chan<- probeResult) {
	problems := a.programs.problems()
	for _, s := range a.services {
		switch problem := problems[s.ID]; {
		case s.probing || len(s.Domains) == 0:
		case s.Command != nil && problem != "":
			a.setHealth(s, problem)
		case s.Health.Kind == core.HealthNone:
			a.setHealth(s, "")
		default:
			s.probing = true
			// Do not probe over loopback: balancers cannot reach a program that listens only there.
			at := netip.AddrPortFrom(cmp.Or(s.Address.Addr(), a.local, a.host), s.Address.Port())
			target := &core.Target{Addr: at.String(), Settings: s.Health}
			wasDown := s.down != ""
			probes.Go(func() {
				down, ok := a.confirm(ctx, target, &s.dialect, wasDown)
				select {
				case verdicts <- probeResult{s, down, ok}:
				case <-ctx.Done():
				}
			})
		}
	}
}

// confirm probes until a result matches the service's previous state, or until enough consecutive
// results confirm a change.
func (a *announcer) confirm(ctx context.Context, t *core.Target, dialect *probe.Dialect, wasDown bool) (down string, ok bool) {
	for n := 1; ; n++ {
		down, ok = a.check(ctx, t, dialect)
		if !ok || (down != "") == wasDown || (wasDown && n == rise) || n == fall {
			return down, ok
		}
		select {
		case <-time.After(confirmGap):
		case <-ctx.Done():
			return "", false
		}
	}
}

func (a *announcer) setHealth(s *service, down string) {
	// Keep the first reason, because each change would be gossiped to all members.
	if s.hasHealth && (down != "") == (s.down != "") {
		return
	}
	if !s.hasHealth && down != "" && slices.ContainsFunc(a.services, s.displaces) {
		return // it may be waiting for the draining service's port
	}
	s.hasHealth = true
	s.down = down
	a.changed = true
	if down != "" {
		a.o.Log.Warn("service is down", "service", string(s.ID), "address", a.address(s), "reason", down)
		return
	}
	a.o.Log.Info("service is up", "service", string(s.ID), "address", a.address(s), "domains", s.Domains)
}

// displaces reports whether balancers would give s a domain that old still serves while it drains.
func (s *service) displaces(old *service) bool {
	return !old.draining.IsZero() && old.hasHealth && old.down == "" && (old.ID != s.ID || old.Protocol != s.Protocol) &&
		slices.ContainsFunc(s.Domains, func(domain string) bool { _, found := slices.BinarySearch(old.Domains, domain); return found })
}

func (a *announcer) address(s *service) string {
	return netip.AddrPortFrom(cmp.Or(s.Address.Addr(), a.host), s.Address.Port()).String()
}

// announceSoon announces pending changes, once new services have been probed or the wait for them
// has timed out.
func (a *announcer) announceSoon() {
	switch {
	case !a.changed:
	case !slices.ContainsFunc(a.services, func(s *service) bool { return !s.hasHealth && s.probing }):
		a.announce()
	case a.overdue != nil:
	case a.published:
		a.overdue = time.After(announceWait)
	default:
		a.overdue = time.After(firstAnnounceWait)
	}
}

func (a *announcer) announce() {
	var all []core.Announcement
	for _, s := range a.services {
		if !s.hasHealth || len(s.Domains) == 0 {
			continue
		}
		one := core.Announcement{Service: s.ID, Domains: s.Domains, Protocol: s.Protocol, Key: s.Key, Addr: a.address(s), Weight: s.Weight,
			Sleeps: s.Sleeps(), Since: s.since.UnixNano(), Down: s.down}
		if !s.draining.IsZero() {
			one.Draining = s.draining.UnixNano()
		}
		if s.Token != nil {
			one.Signature = announcements.Sign(&one, a.o.Cluster, s.Token)
		}
		all = append(all, one)
	}
	a.changed = false
	a.published = true
	a.overdue = nil
	if err := a.publish(control.Announcements{Services: append(all, a.mistakes...)}); err != nil {
		a.o.Log.Error("failed to announce services; balancers keep the previous announcement", "error", err)
	}
}
