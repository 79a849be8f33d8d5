package reactor

import (
	"context"
	"maps"
	"net"
	"net/netip"
	"time"

	"roost/internal/core/mono"
)

// Resolver resolves the host names of nodes. It is never called on an event loop.
type Resolver interface {
	// Lookup returns the addresses of host for a dial with the given timeout, which is 0 for no limit.
	// stale is true if they come from an earlier lookup, because this one is slow or has failed.
	Lookup(ctx context.Context, host string, timeout time.Duration) (addrs []netip.Addr, stale bool, err error)
	// Dial is like d.DialContext, but resolves a host name with Lookup.
	Dial(ctx context.Context, d *net.Dialer, network, addr string) (net.Conn, error)
}

// systemResolver is the default Resolver. It keeps no addresses.
type systemResolver struct{}

func (systemResolver) Lookup(ctx context.Context, host string, _ time.Duration) ([]netip.Addr, bool, error) {
	addrs, err := net.DefaultResolver.LookupNetIP(ctx, "ip", host)
	return addrs, false, err
}

func (systemResolver) Dial(ctx context.Context, d *net.Dialer, network, addr string) (net.Conn, error) {
	return d.DialContext(ctx, network, addr)
}

func (e *Engine) resolver() Resolver {
	if e.opts.Resolver == nil {
		return systemResolver{}
	}
	return e.opts.Resolver
}

// dnsEntry is a cached DNS result. It is kept long enough for a burst of dials to share one query,
// but briefly enough that a changed address is picked up quickly. Errors are not cached.
type dnsEntry struct {
	addrs   []netip.Addr
	until   mono.Time // expiry time; 0 while the lookup is in progress
	stale   bool      // see Resolver.Lookup
	waiting []func(*loop, []netip.Addr, error)
}

const (
	dnsTTL = 5 * time.Second
	// staleTTL replaces dnsTTL for stale addresses, so that a late answer soon takes effect.
	staleTTL = 250 * time.Millisecond
	// maxDNSEntries bounds the cache. It exceeds the number of named nodes on any balancer.
	maxDNSEntries = 4096
	// lookupTimeout bounds a lookup, in which the resolver may query several servers for 5 s each.
	// Dials have their own timeout.
	lookupTimeout = 10 * time.Second
)

// lookupHost calls done with the addresses of host. If they are cached, it does so synchronously.
// timeout is the dial's connect timeout.
func (l *loop) lookupHost(host string, timeout time.Duration, done func(*loop, []netip.Addr, error)) {
	entry := l.dnsCache[host]
	if entry != nil && entry.until > l.now {
		done(l, entry.addrs, nil)
		return
	}
	if entry == nil || entry.until != 0 {
		if len(l.dnsCache) >= maxDNSEntries {
			clear(l.dnsCache) // lookups in progress still call their waiters
		}
		entry = &dnsEntry{}
		l.dnsCache[host] = entry
		l.engine.background.Go(func() {
			ctx, cancel := context.WithTimeout(l.engine.ctx, lookupTimeout)
			defer cancel()
			addrs, stale, err := l.engine.resolver().Lookup(ctx, host, timeout)
			l.post(func(l *loop) {
				entry.stale = stale
				l.lookupDone(host, entry, addrs, err)
			})
		})
	}
	entry.waiting = append(entry.waiting, done)
}

// sweepDNSCache drops expired entries, so that the names of removed nodes do not fill the cache.
func (l *loop) sweepDNSCache() {
	maps.DeleteFunc(l.dnsCache, func(_ string, e *dnsEntry) bool { return e.until != 0 && e.until <= l.now })
}

func (l *loop) lookupDone(host string, entry *dnsEntry, addrs []netip.Addr, err error) {
	waiting := entry.waiting
	entry.addrs, entry.until, entry.waiting = addrs, l.now.Add(dnsTTL), nil
	if entry.stale {
		entry.until = l.now.Add(staleTTL)
	}
	if err != nil && l.dnsCache[host] == entry {
		delete(l.dnsCache, host)
	}
	for _, done := range waiting {
		done(l, addrs, err)
	}
}
