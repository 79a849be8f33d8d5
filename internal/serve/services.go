package serve

import (
	"context"
	"fmt"
	"io"
	"net"
	"slices"
	"time"

	"roost/internal/core"
	"roost/internal/machine/listen"
)

// ServiceLogs writes the output of a local service's programs to the writer. See
// services.Services.Logs.
func (b *Balancer) ServiceLogs(ctx context.Context, id core.ServiceID, lines int, follow bool, to io.Writer) error {
	return b.services.Logs(ctx, id, lines, follow, to)
}

// moveInstances republishes the addresses of local services' instances after another supervisor has
// taken them over.
func (b *Balancer) moveInstances(ctx context.Context) error {
	if err := b.lockChanges(ctx); err != nil {
		return err
	}
	defer b.changeLock.unlock()
	cfg := b.config()
	return b.publishConfig(cfg, b.services.Nodes(cfg, cfg))
}

// applyServices makes the supervisor run the local services of next. When an address moves between
// the engine and a service, its socket moves too, so missing sockets in next.listeners are filled
// in from the supervisor. If the supervisor rejects the services, nothing has changed.
func (b *Balancer) applyServices(next *pendingConfig) error {
	given := slices.Clone(b.inUse.claimed)
	leaving := []*listener{}
	beside := []*listener{}
	for _, l := range next.retire {
		taken := func(how func(a, b string) bool) bool {
			return l.socket != nil && slices.ContainsFunc(next.cfg.Listeners, func(c core.Listener) bool { return c.Service != "" && how(c.Address, l.conf.Address) })
		}
		if taken(listen.SameAddress) {
			leaving = append(leaving, l)
		} else if taken(listen.Overlap) {
			beside = append(beside, l) // keeps accepting until the service does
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
			if ln == nil { // a service had an overlapping address, or the supervisor has exited
				if ln, err = listen.OpenOverlapping(conf.Address, b.engine.loops, open, open); err != nil {
					return err
				}
			}
			l.socket = listen.Track(ln)
		}
	}
	for _, conf := range next.cfg.Listeners {
		if conf.Service == "" && conf.ServedBy == "" {
			for _, ln := range listen.Displaced(conf.Address, open) {
				b.services.ForwardQueued(ln)
			}
		}
	}
	for _, s := range slices.Concat(released, b.inUse.claimed) {
		s.Listener.Close()
	}
	b.inUse.claimed = nil
	return nil
}

// endServices stops the local services in a shutdown. drain ends at the deadline for connections.
func (b *Balancer) endServices(drain context.Context, began time.Time) {
	if b.isReplaced() { // they belong to the new process
		b.services.Drain(drain)
		return
	}
	allowed := b.o.Drain
	if b.generations() > 0 {
		allowed = b.longestDrain()
	}
	b.services.End(b.drainAborted, max(allowed-time.Since(began), time.Nanosecond))
}

// servicesPause is the interval between attempts to apply local services.
const servicesPause = 2 * time.Second

// retryServices reapplies cfg, which is already in use, until the supervisor accepts its services
// or another configuration replaces it.
func (b *Balancer) retryServices(ctx context.Context, cfg *core.Config) {
	for done := false; !done; {
		select {
		case <-time.After(servicesPause):
		case <-ctx.Done():
			return
		}
		if b.waitForLock(ctx) != nil { // this process was replaced or is shutting down
			return
		}
		if done = b.config() != cfg; !done {
			if done = len(b.apply(b.copyConfig())) == 0; done {
				b.log.Info("services now match the configuration")
			}
		}
		b.changeLock.unlock()
	}
}

// requestTime is how long a client that connects just as an address leaves the engine has to send
// its request. A distant client, or one on a busy host, needs more than a moment. If older
// connections stay open, new connections are delayed for this long.
const requestTime = time.Second

// leaveAddresses stops the engine from accepting on the listeners. It then waits up to requestTime
// for recently accepted connections to be served, because the reload may remove their routes.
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

// resume serves l again, on the socket ln, after the engine has given it up.
func (b *Balancer) resume(l *listener, ln net.Listener) {
	again := &listener{id: l.id, socket: listen.Track(ln), tls: l.tls, conf: l.conf}
	b.inUse.mu.Lock()
	b.inUse.listeners = slices.Clone(b.inUse.listeners)
	b.inUse.listeners[slices.Index(b.inUse.listeners, l)] = again
	b.inUse.mu.Unlock()
	b.serve(again)
}

// refuse makes the engine respond on ln for a local service whose program cannot start. The
// listener's view in the snapshot has no routes, and yields an error response instead.
func (b *Balancer) refuse(id core.ServiceID, ln net.Listener) (stop func()) {
	all := b.allListeners()
	i := slices.IndexFunc(all, func(l *listener) bool { return l.conf.Service == id })
	if i < 0 {
		return func() { ln.Close() }
	}
	b.traffic.start("service "+string(id), func(ctx context.Context) error {
		b.engine.Serve(ctx, ln, all[i].id, nil) // fails only when ln is closed
		return nil
	})
	return func() {
		b.engine.Retire(all[i].id)
		ln.Close()
	}
}
