package hostnames

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"roost/internal/core"
	"roost/internal/machine/clocktest"
	"roost/internal/machine/waittest"
)

type queryFunc = func(ctx context.Context, host string, strict bool) ([]netip.Addr, error)

func start(t *testing.T, query queryFunc) *Resolver {
	r := New()
	r.query = query
	t.Cleanup(func() { r.Run(t.Context()) })
	return r
}

func answers(delay time.Duration, ips ...string) queryFunc {
	return func(ctx context.Context, _ string, _ bool) (addrs []netip.Addr, _ error) {
		select {
		case <-ctx.Done():
			return nil, &net.DNSError{IsTimeout: true}
		case <-time.After(delay):
		}
		for _, ip := range ips {
			addrs = append(addrs, netip.MustParseAddr(ip))
		}
		return addrs, nil
	}
}

func fails(context.Context, string, bool) ([]netip.Addr, error) {
	return nil, &net.DNSError{IsTemporary: true}
}

func gone(context.Context, string, bool) ([]netip.Addr, error) {
	return nil, &net.DNSError{IsNotFound: true}
}

func failsInSearchDomain(_ context.Context, _ string, strict bool) ([]netip.Addr, error) {
	return nil, &net.DNSError{IsNotFound: !strict, IsTemporary: strict}
}

func TestNameKeepsItsAddressesUntilTheResolverAnswers(t *testing.T) {
	const brief = time.Second / waitDivisor
	type step struct {
		query    queryFunc // nil leaves it unchanged
		want     string
		takes    time.Duration
		pause    time.Duration // after the lookup
		reported bool          // after the pause
	}
	for name, steps := range map[string][]step{
		"changed": {{answers(0, "::2"), "[::2]", 0, 0, false}},
		"errors": {
			{fails, "[::1] stale", 0, 0, true},
			{nil, "[::1] stale", 0, 24 * time.Hour, false},
			{nil, "[::1] stale", 0, queryTimeout, true},
			{answers(0, "::2"), "[::2]", 0, 0, false},
		},
		"silence": {
			{answers(time.Hour), "[::1] stale", brief, 0, false},
			{nil, "[::1] stale", 0, queryTimeout, true},
			{nil, "[::1] stale", 0, 0, true},
		},
		"late answer": {
			{answers(5*time.Second, "::2"), "[::1] stale", brief, 5 * time.Second, false},
			{nil, "[::2] stale", brief, 0, false},
		},
		"gone": {
			{gone, "[] error", 0, 0, false},
			{fails, "[] error", 0, 0, false},
			{answers(2*brief, "::2"), "[::2]", 2 * brief, 0, false},
		},
		"search domain": {{failsInSearchDomain, "[::1] stale", 0, 0, true}},
	} {
		clocktest.Run(t, func(t *testing.T) {
			r := start(t, answers(0, "::1"))
			r.Lookup(t.Context(), "a.test", 0)
			for i, s := range steps {
				if s.query != nil {
					r.query = s.query
				}
				began := time.Now()
				addrs, stale, err := r.Lookup(t.Context(), "a.test", time.Second)
				got := fmt.Sprint(addrs)
				if stale {
					got += " stale"
				}
				if err != nil {
					got += " error"
				}
				if took := time.Since(began); got != s.want || took != s.takes {
					t.Errorf("%s, step %d: Lookup = %s after %v, want %s after %v", name, i, got, took, s.want, s.takes)
				}
				time.Sleep(s.pause)
				synctest.Wait()
				var status core.Status
				r.Describe(&status)
				if (status.Resolver != nil) != s.reported {
					t.Errorf("%s, step %d: status = %+v, want a failure: %t", name, i, status.Resolver, s.reported)
				}
			}
		})
	}
}

func TestLeastRecentlyQueriedNameIsEvicted(t *testing.T) {
	clocktest.Run(t, func(t *testing.T) {
		r := start(t, answers(time.Millisecond, "::1"))
		for i := range maxNames {
			r.Lookup(t.Context(), "used", 0)
			r.Lookup(t.Context(), fmt.Sprint("n", i), 0)
		}
		if len(r.names) != maxNames || r.names["used"] == nil || r.names["n0"] != nil {
			t.Errorf("%d names, used = %v, n0 = %v; want %d, with only n0 evicted", len(r.names), r.names["used"], r.names["n0"], maxNames)
		}
	})
}

func TestDialTriesAllAddressesWithAndWithoutTheResolver(t *testing.T) {
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer ln.Close()
	_, port, _ := net.SplitHostPort(ln.Addr().String())
	// Only the listener is really dialed. ::2 hangs, and other addresses refuse.
	d := &net.Dialer{ControlContext: func(ctx context.Context, _, addr string, _ syscall.RawConn) error {
		if addr == ln.Addr().String() {
			return nil
		}
		if strings.HasPrefix(addr, "[::2]") {
			<-ctx.Done()
		}
		return syscall.ECONNREFUSED
	}}
	for ips, want := range map[string]error{
		"::ffff:127.0.0.1":    nil,
		"127.0.0.2 127.0.0.1": nil,
		"::1 127.0.0.1":       nil,
		"::2 127.0.0.1":       nil,
		"127.0.0.1 ::2":       nil,
		"127.0.0.2 ::1":       syscall.ECONNREFUSED,
	} {
		r := start(t, answers(0, strings.Fields(ips)...))
		for i := range 2 {
			c, err := r.Dial(t.Context(), d, "tcp", "a.test:"+port)
			if !errors.Is(err, want) {
				t.Errorf("Dial %d of %s = %v, want %v", i, ips, err, want)
			}
			if err == nil {
				c.Close()
			}
			r.refreshes.Wait()
			r.query = fails
		}
	}
}

func TestAddressThatFailsIsDroppedOnlyIfTheServerRejectsItsName(t *testing.T) {
	for cause, keeps := range map[string]bool{"server misbehaving": false, "i/o timeout": true} {
		r := start(t, func(context.Context, string, bool) ([]netip.Addr, error) {
			return nil, &net.DNSError{Err: cause, IsTemporary: true}
		})
		r.Restore(map[string][]netip.Addr{"app": {netip.MustParseAddr("127.0.0.1")}})
		waittest.Until(t, func() string {
			r.lookup(t.Context(), "app", 0, true)
			r.mu.Lock()
			defer r.mu.Unlock()
			if r.names["app"].err == nil {
				return "the query has not failed yet"
			}
			return ""
		})
		refuses := &net.Dialer{Control: func(string, string, syscall.RawConn) error { return syscall.ECONNREFUSED }}
		if _, err := r.Dial(t.Context(), refuses, "tcp", "app:80"); !errors.Is(err, syscall.ECONNREFUSED) {
			t.Fatalf("%s: Dial() = %v, want a refusal from the old address", cause, err)
		}
		if _, _, err := r.Lookup(t.Context(), "app", 0); (err == nil) != keeps {
			t.Errorf("%s: Lookup() after a failed Dial = %v, want the old address: %v", cause, err, keeps)
		}
	}
}

func TestUncheckedNameLosesItsAddressesIfTheServerRejectsIt(t *testing.T) {
	clocktest.Run(t, func(t *testing.T) {
		r := start(t, func(context.Context, string, bool) ([]netip.Addr, error) {
			return nil, &net.DNSError{Err: "server misbehaving", IsTemporary: true}
		})
		r.Restore(map[string][]netip.Addr{"app": {netip.MustParseAddr("127.0.0.1")}})
		if _, _, err := r.Lookup(t.Context(), "app", 0); err != nil {
			t.Errorf("Lookup() just after an upgrade = %v, want the old address until a check could have run", err)
		}
		time.Sleep(queryTimeout)
		if addrs, _, err := r.Lookup(t.Context(), "app", 0); err == nil {
			t.Errorf("Lookup() = %v, want an error", addrs)
		}
	})
}
