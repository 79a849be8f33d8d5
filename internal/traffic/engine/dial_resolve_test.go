//go:build linux

package engine

import (
	"bytes"
	"context"
	"net"
	"net/netip"
	"runtime"
	"slices"
	"sync"
	"syscall"
	"testing"
	"time"

	"roost/internal/core"
)

// fakeResolver has the same addresses for all names, and fails each Dial.
type fakeResolver struct {
	cached     []netip.Addr
	generation uint32

	mu        sync.Mutex // guards the fields below, which the engine's goroutines write
	lookups   int
	overtaken []netip.Addr
}

func (r *fakeResolver) Cached(string) []netip.Addr { return r.cached }
func (r *fakeResolver) Generation(string) uint32   { return r.generation }

func (r *fakeResolver) NoteOvertaken(_ string, addrs []netip.Addr) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.overtaken = addrs
}

// Lookup never returns, so that the test decides when the loop gets a result.
func (r *fakeResolver) Lookup(context.Context, string, time.Duration) ([]netip.Addr, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.lookups++
	runtime.Goexit()
	return nil, nil
}

func (r *fakeResolver) Dial(context.Context, *net.Dialer, string, string) (net.Conn, error) {
	return nil, &net.DNSError{IsNotFound: true}
}

func parseAddrs(ips ...string) (addrs []netip.Addr) {
	for _, ip := range ips {
		addrs = append(addrs, netip.MustParseAddr(ip))
	}
	return addrs
}

func (s *testLoop) resolveTo(ips ...string) *fakeResolver {
	r := &fakeResolver{cached: parseAddrs(ips...)}
	s.loop.engine.opts.Resolver = r
	return r
}

// answerLookup completes the lookup in progress.
func (s *testLoop) answerLookup(err error, ips ...string) {
	s.t.Helper()
	if _, running := s.loop.hostLookups[slowName]; !running {
		s.t.Fatal("the name is not being looked up")
	}
	s.loop.post(func(l *loop) { l.lookupDone(slowName, parseAddrs(ips...), err) })
	s.turns(3)
}

func oneTry(set *setup) { set.pool.MaxTries = 1 }

func TestFirstAddressToConnectGetsTheRequest(t *testing.T) {
	for winner := range 2 {
		for _, change := range []func(*setup){nil, dialHTTP2, serveTCP} {
			s := newTestLoop(t, change, slowName+":80")
			r := s.resolveTo("2001:db8::1", "192.0.2.31")
			s.dialsHang = true
			s.client(1<<20, getRequest)
			s.run(400*time.Millisecond, nil)
			s.node(winner).finishConnect(0)
			s.turns(3)
			if len(s.loop.hostLookups) > 0 {
				s.answerLookup(nil, "2001:db8::1", "192.0.2.31")
			}
			s.loop.engine.background.Wait()
			if len(s.node(winner).out) == 0 || !s.node(1-winner).closed {
				t.Errorf("address %d connected: it got %q, and the other is closed: %t; want the request, and true", winner, s.node(winner).out, s.node(1-winner).closed)
			}
			if want := r.cached[:winner]; !slices.Equal(r.overtaken, want) {
				t.Errorf("address %d connected: overtaken = %v, want %v", winner, r.overtaken, want)
			}
		}
	}
}

func TestSlowAddressOutlastsTheRefusalsOfTheOthers(t *testing.T) {
	s := newTestLoop(t, nil, slowName+":80")
	s.resolveTo("192.0.2.31", "192.0.2.32", "192.0.2.33")
	s.dialsHang = true
	s.client(1<<20, getRequest)
	s.node(0).finishConnect(syscall.ECONNREFUSED)
	s.run(time.Second, nil)
	s.node(2).finishConnect(syscall.ECONNREFUSED)
	s.run(2*time.Second, nil)
	s.node(1).finishConnect(0)
	s.turns(1)
	s.answerLookup(nil, "192.0.2.32")
	s.node(1).receive([]byte(noContent))
	s.turns(2)
	if s.last().Status != 204 || s.last().Tries != 1 {
		t.Errorf("record = %+v, want status 204 and 1 try", s.last())
	}
}

func TestSilenceOfTheFirstAddressIsNotReportedAsARefusal(t *testing.T) {
	s := newTestLoop(t, oneTry, slowName+":80")
	s.resolveTo("192.0.2.31", "192.0.2.32", "192.0.2.33")
	s.dialsHang = true
	s.client(1<<20, getRequest)
	s.run(time.Second, nil)
	s.node(1).finishConnect(syscall.ECONNREFUSED)
	s.run(5*time.Second, nil)
	if s.last().Fault != core.FaultConnect || !s.node(0).closed || !s.node(2).closed {
		t.Errorf("record = %+v, want FaultConnect and all sockets closed", s.last())
	}
	s.answerLookup(nil, "192.0.2.34") // a failed dial renews the addresses
}

// A node that listens only on IPv4 always refuses at ::1. That must not turn its pause into a crash.
func TestRefusalCountsOnlyIfNoIPv4AddressIsSilent(t *testing.T) {
	for name, c := range map[string]struct {
		refusesAfter time.Duration // the first address
		second       syscall.Errno // 0 for silence
		want         core.Fault
	}{
		"second is silent":                 {0, 0, core.FaultConnect},
		"late refusal, second is silent":   {time.Second, 0, core.FaultConnect},
		"both refuse":                      {0, syscall.ECONNREFUSED, core.FaultRefused},
		"no route for the second's family": {0, syscall.ENETUNREACH, core.FaultRefused},
	} {
		s := newTestLoop(t, oneTry, slowName+":80")
		s.resolveTo("::1", "127.0.0.1")
		s.dialsHang = true
		s.client(1<<20, getRequest)
		s.run(c.refusesAfter, nil)
		s.node(0).finishConnect(syscall.ECONNREFUSED)
		s.turns(2)
		if c.second != 0 {
			s.node(1).finishConnect(c.second)
		}
		s.run(5*time.Second, nil)
		if got := s.last().Fault; got != c.want {
			t.Errorf("%s: fault = %v, want %v", name, got, c.want)
		}
	}
}

func TestRefusalCountsBesideASilentIPv6Address(t *testing.T) {
	s := newTestLoop(t, oneTry, slowName+":80")
	s.resolveTo("127.0.0.1", "::1")
	s.dialsHang = true
	s.client(1<<20, getRequest)
	s.run(0, nil)
	s.node(0).finishConnect(syscall.ECONNREFUSED)
	s.run(5*time.Second, nil)
	if got := s.last().Fault; got != core.FaultRefused {
		t.Errorf("fault = %v, want %v", got, core.FaultRefused)
	}
}

func TestSlowConnectIsUsedOnlyIfTheNameStillHasItsAddress(t *testing.T) {
	for name, c := range map[string]struct {
		ips   []string
		err   error
		dials int
		used  bool
	}{
		"unchanged": {ips: []string{"192.0.2.32", "192.0.2.31"}, dials: 1, used: true},
		"moved":     {ips: []string{"192.0.2.32"}, dials: 2},
		"gone":      {err: &net.DNSError{IsNotFound: true}, dials: 1},
	} {
		for _, change := range []func(*setup){nil, dialHTTP2, serveTCP} {
			s := newTestLoop(t, change, slowName+":80")
			s.resolveTo("192.0.2.31")
			s.dialsHang = true
			s.client(1<<20, getRequest)
			s.run(time.Second, nil)
			s.node(0).finishConnect(0)
			s.turns(3)
			s.answerLookup(c.err, c.ips...)
			if used := len(s.node(0).out) > 0; used != c.used || len(s.dialled) != c.dials {
				t.Errorf("%s: first connection used: %t, %d dials; want %t and %d", name, used, len(s.dialled), c.used, c.dials)
			}
		}
	}
}

func TestConnectThatOutlastsItsAnswerIsConfirmed(t *testing.T) {
	s := newTestLoop(t, nil, slowName+":80")
	r := s.resolveTo("192.0.2.31")
	s.dialsHang = true
	s.client(1<<20, getRequest)
	r.cached = nil
	s.node(0).finishConnect(0)
	s.turns(3)
	s.answerLookup(nil, "192.0.2.32")
	if len(s.node(0).out) > 0 || !s.node(0).closed {
		t.Errorf("the old address got %q, and is closed: %t; want nothing, and true", s.node(0).out, s.node(0).closed)
	}
}

func TestGreetingThatArrivesDuringTheSecondLookupIsDelivered(t *testing.T) {
	s := newTestLoop(t, serveTCP, slowName+":80")
	s.resolveTo("192.0.2.31")
	s.dialsHang = true
	c := s.client(1<<20, "hello")
	s.run(time.Second, nil)
	s.node(0).finishConnect(0)
	s.turns(1)
	s.node(0).receive([]byte("220 ready"))
	s.turns(2)
	s.answerLookup(nil, "192.0.2.31")
	if string(c.out) != "220 ready" {
		t.Errorf("the client received %q, want the greeting", c.out)
	}
}

func TestConnectionIsNotReusedAfterItsNameHasMoved(t *testing.T) {
	s := newTestLoop(t, func(set *setup) { set.pool.IdleTimeout = time.Hour }, slowName+":80")
	r := s.resolveTo("192.0.2.31")
	for _, generation := range []uint32{0, 0, 1, 1} {
		r.generation = generation
		s.client(1<<20, getRequest)
		s.node(int(generation)).receive([]byte(noContent))
		s.turns(2)
	}
	if len(s.dialled) != 2 || !s.node(0).closed {
		t.Errorf("%d dials, first connection closed: %t; want 2 and true", len(s.dialled), s.node(0).closed)
	}
	r.cached = nil
	s.run(sweepEvery+time.Second, nil)
	s.answerLookup(nil, "192.0.2.31") // the name of an idle connection is watched
}

func TestConcurrentDialsShareOneLookupAndReportItsError(t *testing.T) {
	s := newTestLoop(t, oneTry, slowName+":80")
	r := s.resolveTo()
	clients := s.clients(50, getRequest)
	s.answerLookup(&net.DNSError{Name: slowName, IsNotFound: true})
	s.loop.engine.background.Wait()
	if r.lookups != 1 || len(s.records) != 50 {
		t.Errorf("%d lookups and %d responses, want 1 and 50", r.lookups, len(s.records))
	}
	if last := s.last(); last.Status != 502 || last.Reason != "node_unresolved" || last.Cause == "" || bytes.Contains(clients[0].out, []byte(slowName)) {
		t.Errorf("response %q, record %+v; want 502 node_unresolved with a cause, and no host name in the response", clients[0].out, last)
	}
}

func TestDialForRelayUsesTheEnginesResolver(t *testing.T) {
	e := &Engine{opts: Options{Resolver: &fakeResolver{}}}
	if _, fault, err := e.Dial(t.Context(), "localhost:0", &core.PoolSettings{}, nil); fault != core.FaultResolve {
		t.Errorf("Dial = fault %v, error %v; want FaultResolve", fault, err)
	}
}
