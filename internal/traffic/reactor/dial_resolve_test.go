package reactor

import (
	"context"
	"net"
	"net/netip"
	"testing"
	"time"

	"roost/internal/core"
)

// staleResolver returns a stale address from Lookup, and fails each Dial.
type staleResolver struct{ calls int }

func (r *staleResolver) Lookup(context.Context, string, time.Duration) ([]netip.Addr, bool, error) {
	r.calls++
	return []netip.Addr{netip.IPv6Loopback()}, true, nil
}

func (r *staleResolver) Dial(context.Context, *net.Dialer, string, string) (net.Conn, error) {
	return nil, &net.DNSError{IsNotFound: true}
}

func TestStaleAddressesAreCachedOnlyBriefly(t *testing.T) {
	s, resolver := newTestLoop(t, nil), &staleResolver{}
	s.loop.engine.opts.Resolver = resolver
	answers := 0
	for range 2 {
		for range 3 {
			s.loop.lookupHost("localhost", 0, func(_ *loop, addrs []netip.Addr, _ error) { answers += len(addrs) })
			s.loop.engine.background.Wait()
			s.turns(1)
		}
		s.run(2*staleTTL, nil)
	}
	if answers != 6 || resolver.calls != 2 {
		t.Errorf("two bursts of lookups got %d addresses from %d calls of the resolver, want 6 from 2", answers, resolver.calls)
	}
}

func TestDialForRelayUsesTheEnginesResolver(t *testing.T) {
	e := &Engine{opts: Options{Resolver: &staleResolver{}}}
	if _, fault, err := e.Dial(t.Context(), "localhost:0", &core.PoolSettings{}); fault != core.FaultResolve {
		t.Errorf("Dial = fault %v, error %v; want FaultResolve", fault, err)
	}
}
