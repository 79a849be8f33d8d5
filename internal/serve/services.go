package serve

import (
	"context"
	"fmt"
	"io"
	"net"
	"slices"
	"time"

	"roost"
	"roost/internal/machine/listen"
)

// ServiceLogs copies what a service's programs write. See services.Services.Logs.
func (b *Balancer) ServiceLogs(ctx context.Context, id roost.ServiceID, lines int, follow bool, to io.Writer) error {
	return b.services.Logs(ctx, id, lines, follow, to)
}

// moveInstances has requests find the instances of services where another supervisor has them.
func (b *Balancer) moveInstances(ctx context.Context) error {
	if err := b.lockChanges(ctx); err != nil {
		return err
	}
	defer b.unlockChanges()
	cfg := b.config()
	return b.publishConfig(cfg, b.services.Nodes(cfg, cfg))
}

// applyServices has the supervisor run the services of next. Sockets move along with their addresses, from the engine to a service and
// back: those that next.listeners lack come from there. On an error nothing has changed.
func (b *Balancer) applyServices(next *pendingConfig) error {
	given, leaving, beside := slices.Clone(b.inUse.claimed), []*listener{}, []*listener{}
	for _, l := range next.retire {
		taken := func(how func(a, b string) bool) bool {
			return l.socket != nil && slices.ContainsFunc(next.cfg.Listeners, func(c roost.Listener) bool { return c.Service != "" && how(c.Address, l.conf.Address) })
		}
		if taken(listen.SameAddress) {
			leaving = append(leaving, l)
		} else if taken(listen.Overlap) {
			beside = append(beside, l) // it accepts until the service does
		} else {
			continue
		}
		given = append(given, listen.Socket{Address: l.conf.Address, Listener: l.socket.Listener})
	}
	released, err := b.services.Apply(b.support.ctx, next.cfg, given, func() { b.leaveAddresses(leaving) })
	take := func(address string) net.Listener {
		i := slices.IndexFunc(released, func(s listen.Socket) bool { return listen.SameAddress(s.Address, address) })
		if i < 0 {
			return nil
		}
		defer func() { released = slices.Delete(released, i, i+1) }()
		return released[i].Listener
	}
	if err != nil {
		for _, l := range leaving {
			if ln := take(l.conf.Address); ln != nil {
				b.resume(l, ln)
			}
		}
		for _, s := range released { // duplicates
			s.Listener.Close()
		}
		return fmt.Errorf("services: %w", err)
	}
	b.leaveAddresses(beside)
	var open []net.Listener
	for _, s := range released {
		open = append(open, s.Listener)
	}
	for i, l := range next.listeners {
		if conf := &next.cfg.Listeners[i]; l.socket == nil && conf.Service == "" && conf.ServedBy == "" {
			ln := take(conf.Address)
			if ln == nil { // a service had one that overlaps it, or the supervisor has ended meanwhile
				if ln, err = listen.OpenOverlapping(conf.Address, b.engine.loops, open, open); err != nil {
					return err
				}
			}
			l.socket = listen.Track(ln)
		}
	}
	for _, s := range slices.Concat(released, b.inUse.claimed) {
		s.Listener.Close()
	}
	b.inUse.claimed = nil
	return nil
}

// servicesPause is between two tries to apply services.
const servicesPause = 2 * time.Second

// retryServices applies a configuration that is in use again until the supervisor takes its services, or another one is in use.
func (b *Balancer) retryServices(ctx context.Context, cfg *roost.Config) {
	for done := false; !done; {
		select {
		case <-time.After(servicesPause):
		case <-ctx.Done():
			return
		}
		if b.waitForLock(ctx) != nil { // another process does it
			return
		}
		if done = b.config() != cfg; !done {
			again := *cfg
			again.Listeners = slices.Clone(cfg.Listeners) // requests still read the others
			if done = len(b.apply(&again)) == 0; done {
				b.log.Info("services are as configured")
			}
		}
		b.unlockChanges()
	}
}

// requestTime is how long a client may take from its connection to its request, when both come just as an address leaves the engine. One
// far away, or on a busy host, needs more than a moment. New connections wait as long if others stay open.
const requestTime = time.Second

// leaveAddresses lets the engine accept no more from listeners. Connections that were accepted a moment ago get the time to be served: their
// routes may go with the reload.
func (b *Balancer) leaveAddresses(leaving []*listener) {
	for _, l := range leaving {
		b.engine.Retire(l.id)
	}
	awaitClosed(leaving)
	tick := time.NewTicker(requestTime / 200)
	defer tick.Stop()
	limit := time.After(requestTime)
	for slices.ContainsFunc(leaving, func(l *listener) bool { return b.engine.Connections(l.id) > 0 }) {
		select {
		case <-tick.C:
		case <-limit:
			return
		}
	}
}

// resume goes on with a listener that the engine had to give up.
func (b *Balancer) resume(l *listener, ln net.Listener) {
	again := &listener{id: l.id, socket: listen.Track(ln), tls: l.tls, conf: l.conf}
	b.inUse.mu.Lock()
	b.inUse.listeners = slices.Clone(b.inUse.listeners)
	b.inUse.listeners[slices.Index(b.inUse.listeners, l)] = again
	b.inUse.mu.Unlock()
	b.serve(again)
}

// refuse answers for a service whose program can't start: the listener's view in the snapshot has no routes, but says so.
func (b *Balancer) refuse(id roost.ServiceID, ln net.Listener) (stop func()) {
	all := b.allListeners()
	i := slices.IndexFunc(all, func(l *listener) bool { return l.conf.Service == id })
	if i < 0 {
		return func() { ln.Close() }
	}
	b.traffic.start("service "+string(id), func(ctx context.Context) error {
		b.engine.Serve(ctx, ln, all[i].id, nil) // it only fails when ln is closed
		return nil
	})
	return func() {
		b.engine.Retire(all[i].id)
		ln.Close()
	}
}
