package engine

import (
	"context"
	"net"
	"net/netip"
	"slices"
	"time"

	"roost/internal/core"
)

// Resolver resolves the host names of nodes, and caches their addresses. Package hostnames implements it, and
// states the rules that dials follow. Only Cached and Generation are called on an event loop.
type Resolver interface {
	// Cached returns the addresses of host in the order for dialing, or nil if Lookup is needed.
	Cached(host string) []netip.Addr
	// Generation changes when the open connections to host must not be reused.
	Generation(host string) uint32
	// Lookup returns the current addresses of host for a dial with the given timeout, which is 0 for no limit.
	Lookup(ctx context.Context, host string, timeout time.Duration) ([]netip.Addr, error)
	// NoteOvertaken records that addresses of host had not responded when a later one connected.
	NoteOvertaken(host string, addrs []netip.Addr)
	// Dial is like d.DialContext, but uses the methods above for a host name.
	Dial(ctx context.Context, d *net.Dialer, network, addr string) (net.Conn, error)
}

// systemResolver is the default Resolver. It keeps no addresses.
type systemResolver struct{}

func (systemResolver) Cached(string) []netip.Addr         { return nil }
func (systemResolver) Generation(string) uint32           { return 0 }
func (systemResolver) NoteOvertaken(string, []netip.Addr) {}

func (systemResolver) Lookup(ctx context.Context, host string, _ time.Duration) ([]netip.Addr, error) {
	return net.DefaultResolver.LookupNetIP(ctx, "ip", host)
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

// lookupTimeout bounds a lookup, in which the resolver may query several servers for 5 s each.
// Dials have their own timeout.
const lookupTimeout = 10 * time.Second

// confirmation is the state of the second lookup that follows a connect which was slow, or has outlasted its answer.
type confirmation uint8

const (
	noConfirmation confirmation = iota // the dial has no name, or has had that lookup
	unconfirmed
	confirming
)

// resolve dials the addresses of host.
func (l *loop) resolve(d *dialing, host string) {
	d.confirmation = unconfirmed
	if addrs := l.engine.resolver().Cached(host); addrs != nil {
		l.dialResolved(d, addrs)
		return
	}
	*d.phase = phaseResolving
	if d.deadline != 0 {
		l.arm(d.client, d.timeLeft(l.now))
	}
	l.awaitLookup(d, host)
}

// needsConfirmation reports whether another machine may have taken the address to which d has just connected.
func (l *loop) needsConfirmation(d *dialing) bool {
	host, _ := core.SplitHostName(d.attempt.Addr)
	isStillCached := slices.Contains(l.engine.resolver().Cached(host), d.addrs[d.current].addr.Addr())
	return !isStillCached || l.now.Sub(d.began) >= core.SlowConnect
}

// confirmAddress holds the dial's connected socket until its name has been resolved again.
func (l *loop) confirmAddress(d *dialing) {
	host, _ := core.SplitHostName(d.attempt.Addr)
	d.confirmation = confirming
	l.arm(*d.node, d.timeLeft(l.now))
	l.awaitLookup(d, host)
}

// awaitLookup continues the dial in resolved.
func (l *loop) awaitLookup(d *dialing, host string) {
	l.startLookup(host, d.timeLeft(l.now))
	l.hostLookups[host] = append(l.hostLookups[host], pendingDial{d, d.id})
}

// startLookup looks up host, unless this loop is already doing so.
func (l *loop) startLookup(host string, timeout time.Duration) {
	if _, running := l.hostLookups[host]; running {
		return
	}
	l.hostLookups[host] = nil
	l.engine.background.Go(func() {
		ctx, cancel := context.WithTimeout(l.engine.ctx, lookupTimeout)
		defer cancel()
		addrs, err := l.engine.resolver().Lookup(ctx, host, timeout)
		l.post(func(l *loop) { l.lookupDone(host, addrs, err) })
	})
}

func (l *loop) lookupDone(host string, addrs []netip.Addr, err error) {
	waiting := l.hostLookups[host]
	delete(l.hostLookups, host)
	for _, w := range waiting {
		if !w.isOver() {
			l.resolved(w.dialing, addrs, err)
		}
	}
}

func (l *loop) resolved(d *dialing, addrs []netip.Addr, err error) {
	defer l.recoverPanic(d.client)
	if *d.phase == phaseResolving {
		*d.phase = phaseConnecting
		l.arm(d.client, 0)
	}
	if err != nil {
		l.dialFailed(d, core.FaultResolve, err)
		return
	}
	if d.confirmation == confirming {
		d.confirmation = noConfirmation // a name that rotates its addresses might never confirm one
		if slices.Contains(addrs, d.addrs[d.current].addr.Addr()) {
			l.connected(d)
			return
		}
		l.closeUnused(*d.node)
		*d.node = nil
	}
	l.dialResolved(d, addrs)
}

func (l *loop) dialResolved(d *dialing, addrs []netip.Addr) {
	_, port := core.SplitHostName(d.attempt.Addr)
	d.tried = 0
	d.addrs = d.addrs[:0]
	for _, ip := range addrs {
		d.addrs = append(d.addrs, candidate{addr: netip.AddrPortFrom(ip, port)})
	}
	l.dialNext(d)
}

// generationOf returns the Generation of a host name, or 0 for "".
func (l *loop) generationOf(host string) uint32 {
	if host == "" {
		return 0
	}
	return l.engine.resolver().Generation(host)
}

// watchName looks up the name of a node whose connections are reused. Without checks, nothing else would
// notice that the name has moved.
func (l *loop) watchName(conns *idleConns) {
	inUse := len(conns.list)+len(conns.sessions) > 0 || conns.live.InFlight.Load() > 0
	if conns.host != "" && inUse && l.engine.resolver().Cached(conns.host) == nil {
		l.startLookup(conns.host, time.Second) // a dial may join the lookup, and must not wait long
	}
}
