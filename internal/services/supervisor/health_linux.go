package supervisor

import (
	"context"
	"net/netip"
	"slices"
	"time"

	"roost/internal/core"
	"roost/internal/services/lifecycle"
)

// check runs one HTTP check of a running program in the background, and delivers its result.
func (i *instance) check(a lifecycle.Check) {
	p := i.program
	s := i.service
	result := lifecycle.Checked{Instance: a.Instance}
	deliver := func() { s.do(func() { i.step(result) }) }
	// A program that started without this check may lack the path, and a closed gate means that it rests.
	if p.ready.HTTP == "" || (p.gate != nil && !p.gate.open.Load()) {
		s.running.Go(deliver)
		return
	}
	call := netip.AddrPortFrom(netip.IPv4Unspecified(), 0) // the check's CPU time is that of a call to itself
	p.ownCalls.begin(call)
	if p.gate == nil {
		i.ignoreArrival()
	}
	all := i.machine.Service.Ready
	ready := core.Readiness{HTTP: all.HTTP, Host: all.Host, HostIsGuess: all.HostIsGuess}
	i.probe(p, func(ctx context.Context, port int, err error) {
		ctx, cancel := context.WithCancel(ctx)
		defer cancel()
		s.running.Go(func() {
			p.awaitCheckTimeout(ctx)
			cancel()
		})
		if err != nil {
			i.warn("skipping a check", err)
		} else if failure := p.checkServer(ctx, ready, port); failure != nil {
			result.Error = failure.Error()
		}
		p.ownCalls.end(call)
		if ctx.Err() == nil {
			deliver()
		}
	})
}

// awaitCheckTimeout returns when a check has timed out, or ctx is done. The time starts once the program has
// accepted the check, which keeps its place behind a slow request until then.
func (p *program) awaitCheckTimeout(ctx context.Context) {
	for sleep(ctx, time.Second) && p.hasQueuedCheck() {
	}
	sleep(ctx, lifecycle.CheckTimeout)
}

// ignoreArrival keeps the supervisor's next connection to the service from counting as a client.
func (i *instance) ignoreArrival() {
	if p := i.service.first.program; p != nil {
		if a := p.arrivals.Load(); a != nil {
			a.Ignore()
		}
	}
}

// compareEvery is how often the instances of a service are compared while one fails its checks.
const compareEvery = 250 * time.Millisecond

// compareChecks carries out the decisions of lifecycle.CompareChecks for the services with a failing instance.
func (s *supervisor) compareChecks() (again time.Duration) {
	s.calls.RLock()
	defer s.calls.RUnlock()
	groups := map[core.ServiceID]bool{}
	for _, v := range s.services {
		if v.failing.Load() {
			groups[v.groupOrID()] = true
		}
	}
	for group := range groups {
		var all census
		for _, v := range s.services {
			if v.groupOrID() == group {
				v.do(func() { all.add(v.active()) })
			}
		}
		all.deliver(lifecycle.CompareChecks(now(), all.machines))
		again = compareEvery
	}
	return again
}

// followChecks acts on the verdicts of the instances' checks. A shunned instance keeps accepting from a queue
// that no other instance serves, and resize steers new clients away from that queue.
func (s *service) followChecks() {
	served := s.isFrontServed()
	for _, i := range s.instances() {
		if p := i.program; p != nil && p.gate != nil {
			closed := i.machine.Shunned() && i.usesFront() && served
			if p.gate.shunned.Swap(closed) && !closed {
				p.wakeForQueued()
			}
		}
	}
	failing := slices.ContainsFunc(s.active(), func(i *instance) bool { return i.machine.Failing() != "" })
	if !s.failing.Swap(failing) && failing {
		s.sup.checksDue.signal()
	}
}

// isFrontServed reports whether an instance that is not shunned accepts from the address's front sockets.
func (s *service) isFrontServed() bool {
	return slices.ContainsFunc(s.active(), func(i *instance) bool {
		return i.usesFront() && i.machine.State == lifecycle.Running && !i.machine.Shunned()
	})
}
