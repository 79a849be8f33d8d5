package reactor

import (
	"context"
	"net"
	"net/netip"
	"time"
)

// dnsEntry is the answer for a name. It is kept long enough that many dials at once ask once, and so short that a node
// that moved is found at once. Errors are not kept.
type dnsEntry struct {
	addrs   []netip.Addr
	until   int64 // 0: not answered yet
	waiting []func(*loop, []netip.Addr, error)
}

const (
	dnsTTL = 5 * time.Second
	// maxDNSEntries is more than any balancer has nodes with names.
	maxDNSEntries = 4096
	// lookupTimeout is for the resolver, which may ask several servers for 5 s each. Dials have a limit of their own.
	lookupTimeout = 10 * time.Second
)

// lookupHost calls done with the addresses of a name, at once if they are known.
func (l *loop) lookupHost(host string, done func(*loop, []netip.Addr, error)) {
	entry := l.dnsCache[host]
	if entry != nil && entry.until > l.mono {
		done(l, entry.addrs, nil)
		return
	}
	if entry == nil || entry.until != 0 {
		if len(l.dnsCache) >= maxDNSEntries {
			clear(l.dnsCache) // entries that are not answered yet still reach those who wait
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

func (l *loop) lookupDone(host string, entry *dnsEntry, addrs []netip.Addr, err error) {
	waiting := entry.waiting
	entry.addrs, entry.until, entry.waiting = addrs, l.mono+int64(dnsTTL), nil
	if err != nil && l.dnsCache[host] == entry {
		delete(l.dnsCache, host)
	}
	for _, done := range waiting {
		done(l, addrs, err)
	}
}
