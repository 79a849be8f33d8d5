package serve

import (
	"context"
	"slices"
	"time"

	"roost/internal/core"
	"roost/internal/machine/listen"
)

// listener is a listener for client traffic.
type listener struct {
	id     core.ListenerID
	socket *listen.TrackedListener // nil if a local service or another program accepts here
	tls    *listen.TLSState

	// Guarded by inUse.mu.
	conf    *core.Listener // current configuration, or the last one if retired
	retired bool
}

// address returns the listen address. For a local service it returns the configured address; the
// supervisor has the actual one.
func (l *listener) address() string {
	if l.socket == nil {
		return l.conf.Address
	}
	return l.socket.Addr().String()
}

// allListeners returns the active listeners in configuration order, followed by the retired ones.
func (b *Balancer) allListeners() []*listener {
	b.inUse.mu.Lock()
	defer b.inUse.mu.Unlock()
	return slices.Clone(b.inUse.listeners)
}

// install replaces the listeners, certificates and logs in use with those of next. Control must
// already have applied next.cfg. Nothing can fail at this point.
func (b *Balancer) install(next *pendingConfig) {
	b.inUse.mu.Lock()
	var fresh []*listener
	for i, l := range next.listeners {
		if l.conf == nil {
			fresh = append(fresh, l)
		}
		l.conf = &next.cfg.Listeners[i]
	}
	for _, l := range next.retire {
		l.retired = true
	}
	gone := slices.DeleteFunc(slices.Clone(b.inUse.listeners), func(l *listener) bool { return !l.retired || l.socket == nil })
	b.inUse.cfg = next.cfg
	b.inUse.listeners = append(slices.Clone(next.listeners), gone...)
	b.inUse.mu.Unlock()

	b.logs.Configure(next.cfg.Log)
	if next.access != nil {
		b.access.use(next.access, b.support, b.log)
	}
	for i, l := range next.listeners {
		before := l.tls.Certs()
		l.tls.Use(next.tls[i], b.followCerts)
		if l.tls.Certs() != before {
			b.engine.AbortRevoked(l.id, l.tls.Revoked)
		}
	}
	b.services.Watch()
	for _, l := range fresh {
		if l.socket == nil {
			if l.conf.Service != "" {
				b.log.Info("service address is open", "service", l.conf.Service, "address", l.conf.Address)
			}
			continue
		}
		b.log.Info("listening", "listener", l.conf.Name, "address", l.socket.Addr().String(), "tls", l.conf.TLS != nil)
		b.serve(l)
	}
	b.installAdmin(next)
	for _, l := range next.retire {
		b.log.Info("listener retired; waiting for its connections to finish", "listener", l.conf.Name, "address", l.address())
		b.engine.Retire(l.id)
	}
	awaitClosed(next.retire)
	b.features.installed()
}

// awaitClosed waits until the listeners stop accepting, so that their addresses are free after a
// reload, and clients reach the new process after an upgrade. This usually takes milliseconds, but
// an engine that is out of descriptors may pause between accept attempts.
func awaitClosed(listeners []*listener) {
	limit := time.NewTimer(closeLimit)
	defer limit.Stop()
	for _, l := range listeners {
		if l.socket == nil {
			continue
		}
		select {
		case <-l.socket.Closed:
		case <-limit.C:
			return
		}
	}
}

const closeLimit = 2 * time.Second

func (b *Balancer) certOptions(l *listener) listen.CertOptions {
	return listen.CertOptions{Log: b.log, Unwatched: b.unwatched, Permits: b.engine.permits, Automatic: b.certs,
		RevokedChanged: func() { b.engine.AbortRevoked(l.id, l.tls.Revoked) }}
}

// followCerts reloads certificates when their files change, until unfollow is called.
func (b *Balancer) followCerts(c *listen.Certs) (unfollow func()) {
	return b.support.start("certificates", c.Run)
}

// serve starts serving l in the background, until l is retired and its last connection has ended.
// It returns once the engine is accepting, because the engine cannot retire a listener that it has
// not yet registered.
func (b *Balancer) serve(l *listener) {
	b.traffic.start("listener "+l.conf.Name, func(ctx context.Context) error {
		err := b.engine.Serve(ctx, l.socket, l.id, l.tls.Config)
		b.inUse.mu.Lock()
		retired := l.retired
		if retired {
			b.inUse.listeners = slices.DeleteFunc(slices.Clone(b.inUse.listeners), func(other *listener) bool { return other == l })
		}
		b.inUse.mu.Unlock()
		if retired {
			l.tls.Close()
		}
		return err
	})
	select {
	case <-l.socket.Accepting:
	case <-l.socket.Closed: // already shutting down
	}
}
