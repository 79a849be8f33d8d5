package reactor

import (
	"context"
	"maps"
	"net"
	"net/netip"
	"time"

	"roost/internal/core/mono"
)

// dnsEntry is a cached DNS result. It is kept long enough for a burst of dials to share one query,
// but briefly enough that a changed address is picked up quickly. Errors are not cached.
type dnsEntry struct {
	addrs   []netip.Addr
	until   mono.Time // expiry time; 0 while the lookup is in progress
	waiting []func(*loop, []netip.Addr, error)
}

const (
	dnsTTL = 5 * time.Second
	// maxDNSEntries bounds the cache. It exceeds the number of named nodes on any balancer.
	maxDNSEntries = 4096
	// lookupTimeout bounds a lookup, in which the resolver may query several servers for 5 s each.
	// Dials have their own timeout.
	lookupTimeout = 10 * time.Second
)

// lookupHost calls done with the addresses of host. If they are cached, it does so synchronously.
func (l *loop) lookupHost(host string, done func(*loop, []netip.Addr, error)) {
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
			addrs, err := net.DefaultResolver.LookupNetIP(ctx, "ip", host)
			l.post(func(l *loop) { l.lookupDone(host, entry, addrs, err) })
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
	if err != nil && l.dnsCache[host] == entry {
		delete(l.dnsCache, host)
	}
	for _, done := range waiting {
		done(l, addrs, err)
	}
}
