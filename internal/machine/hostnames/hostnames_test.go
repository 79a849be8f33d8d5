package hostnames

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"roost/internal/core"
	"roost/internal/testkit/budgettest"
)

type queryFunc = func(ctx context.Context, host string, strict bool) ([]netip.Addr, error)

func start(t *testing.T, query queryFunc) *Resolver {
	r := New()
	r.query = query
	r.resolvConf = filepath.Join(t.TempDir(), "resolv.conf")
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

func failsForIPv6(ctx context.Context, host string, strict bool) ([]netip.Addr, error) {
	if strict {
		return fails(ctx, host, strict)
	}
	return answers(0, "10.0.0.1")(ctx, host, strict)
}

func failsInSearchDomain(_ context.Context, _ string, strict bool) ([]netip.Addr, error) {
	return nil, &net.DNSError{IsNotFound: !strict, IsTemporary: strict}
}

func lastQueryFailed(r *Resolver, host string) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.names[host].err != nil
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
			{answers(time.Hour), "[::1]", brief, 0, false},
			{nil, "[::1]", 0, queryTimeout, true},
			{nil, "[::1] stale", 0, 0, true},
		},
		"late answer": {
			{answers(5*time.Second, "::2"), "[::1]", brief, 5 * time.Second, false},
			{nil, "[::2]", 0, 0, false},
		},
		"gone": {
			{gone, "[] error", 0, 0, false},
			{fails, "[] error", 0, 0, false},
			{answers(2*brief, "::2"), "[::2]", 2 * brief, 0, false},
		},
		"server failure":   {{serverFails, "[::1] stale", 0, 0, true}},
		"one family fails": {{failsForIPv6, "[10.0.0.1 ::1]", 0, 0, false}},
		"other family":     {{answers(0, "10.0.0.1"), "[10.0.0.1]", 0, 0, false}},
		"search domain":    {{failsInSearchDomain, "[::1] stale", 0, 0, true}},
	} {
		synctest.Test(t, func(t *testing.T) {
			r := start(t, answers(0, "::1"))
			r.Lookup(t.Context(), "a.test", 0)
			for i, s := range steps {
				if s.query != nil {
					r.query = s.query
				}
				time.Sleep(freshFor)
				began := time.Now()
				addrs, err := r.Lookup(t.Context(), "a.test", time.Second)
				got := fmt.Sprint(addrs)
				if err == nil && lastQueryFailed(r, "a.test") {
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
	synctest.Test(t, func(t *testing.T) {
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
			r.queries.Wait()
			r.names["a.test"].answeredAt = time.Time{}
			r.answers.Clear()
			r.query = fails
		}
	}
}

func serverFails(context.Context, string, bool) ([]netip.Addr, error) {
	return nil, &net.DNSError{Err: "server misbehaving", IsTemporary: true}
}

func TestDeadPortDoesNotCostANameItsAddresses(t *testing.T) {
	r := start(t, serverFails)
	r.Restore(map[string][]netip.Addr{"app": {netip.MustParseAddr("127.0.0.1")}})
	refuses := &net.Dialer{Control: func(string, string, syscall.RawConn) error { return syscall.ECONNREFUSED }}
	for range 2 {
		if _, err := r.Dial(t.Context(), refuses, "tcp", "app:80"); !errors.Is(err, syscall.ECONNREFUSED) {
			t.Errorf("Dial() = %v, want a refusal from the old address", err)
		}
	}
}

func TestAnswerServesForItsLifetime(t *testing.T) {
	for _, delay := range []time.Duration{time.Millisecond, 200 * time.Millisecond} {
		synctest.Test(t, func(t *testing.T) {
			r := start(t, answers(delay, "::1"))
			r.Lookup(t.Context(), "a.test", 0)
			began := time.Now()
			for r.Cached("a.test") != nil {
				time.Sleep(10 * time.Millisecond)
			}
			if got := time.Since(began); got != 5*time.Second {
				t.Errorf("after a query of %v, the answer served for %v, want 5s", delay, got)
			}
		})
	}
}

func TestMissingNameKeepsItsConnectionsUnlessItIsAContainer(t *testing.T) {
	for addr, want := range map[string]uint32{"203.0.113.1": 0, containerAddr: 1} {
		synctest.Test(t, func(t *testing.T) {
			r := start(t, answers(0, addr))
			joinNetwork(t, r)
			r.Lookup(t.Context(), "a.test", 0)
			r.query = gone
			for second := range 20 {
				time.Sleep(time.Second)
				addrs, _ := r.Lookup(t.Context(), "a.test", 0)
				if got := r.Generation("a.test"); got != want || addrs != nil {
					t.Fatalf("%s, missing for %d s: generation %d and addresses %v, want generation %d and no address", addr, second, got, addrs, want)
				}
			}
		})
	}
}

func TestMissingNameIsNotQueriedForEachConnection(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		queries := 0
		r := start(t, func(ctx context.Context, host string, strict bool) ([]netip.Addr, error) {
			queries++
			return gone(ctx, host, strict)
		})
		for range 1000 {
			if _, err := r.Lookup(t.Context(), "a.test", 0); !isGone(err) {
				t.Fatalf("Lookup() = %v, want a missing name", err)
			}
			time.Sleep(time.Millisecond)
		}
		if queries != 4 {
			t.Errorf("%d queries in a second, want 4", queries)
		}
	})
}

func TestUnresolvedReturnsTheLastAddressOnlyWhileTheResolverFails(t *testing.T) {
	for _, isContainer := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			r := start(t, nil)
			if isContainer {
				joinNetwork(t, r)
			}
			for i, step := range []struct {
				query queryFunc
				want  bool
			}{{fails, false}, {answers(0, containerAddr), false}, {serverFails, true}, {gone, false}, {serverFails, false}} {
				time.Sleep(time.Second)
				r.query = step.query
				if got := r.Unresolved(t.Context(), "app", 0); (got.String() == containerAddr) != step.want {
					t.Errorf("container: %t, step %d: Unresolved() = %v, want the last address: %t", isContainer, i, got, step.want)
				}
			}
		})
	}
}

func TestDialReportsARefusalOnlyIfNoIPv4AddressIsSilent(t *testing.T) {
	// The last byte of an address selects its behavior. None is really dialed.
	d := &net.Dialer{Timeout: 2 * time.Second, ControlContext: func(ctx context.Context, _, addr string, _ syscall.RawConn) error {
		switch addr {
		case "127.0.0.2:80", "[::1]:80":
			<-ctx.Done()
			return os.ErrDeadlineExceeded
		case "127.0.0.3:80":
			return syscall.ENETUNREACH
		case "127.0.0.4:80":
			time.Sleep(time.Second)
		}
		return syscall.ECONNREFUSED
	}}
	for ips, want := range map[string]error{
		"127.0.0.1 127.0.0.2": os.ErrDeadlineExceeded,
		"127.0.0.2 127.0.0.1": os.ErrDeadlineExceeded,
		"127.0.0.4 127.0.0.2": os.ErrDeadlineExceeded,
		"127.0.0.1 ::1":       syscall.ECONNREFUSED, // networks often drop IPv6
		"127.0.0.1 127.0.0.4": syscall.ECONNREFUSED,
		"127.0.0.4 127.0.0.3": syscall.ECONNREFUSED,
		"127.0.0.3 127.0.0.4": syscall.ENETUNREACH,
	} {
		synctest.Test(t, func(t *testing.T) {
			r := start(t, answers(0, strings.Fields(ips)...))
			if _, err := r.Dial(t.Context(), d, "tcp", "a.test:80"); !errors.Is(err, want) {
				t.Errorf("Dial of %s = %v, want %v", ips, err, want)
			}
		})
	}
}

func TestGenerationFollowsMovesButNotRotation(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := start(t, nil)
		expect := func(want uint32, query queryFunc) {
			t.Helper()
			time.Sleep(time.Second)
			r.query = query
			addrs, _ := r.Lookup(t.Context(), "a.test", 0)
			if got := r.Generation("a.test"); got != want {
				t.Fatalf("Generation() = %d after the answer %v, want %d", got, addrs, want)
			}
		}
		expect(0, answers(0, "::1"))
		expect(0, answers(0, "::2", "::1"))
		expect(1, answers(0, "::2"))
		expect(1, gone)
		for i := range 600 {
			expect(2, answers(0, fmt.Sprint("::", 3+i%4)))
		}
		expect(2, answers(0, "::9"))
		time.Sleep(rotationTime)
		expect(3, answers(0, "::9"))
		expect(3, answers(0, "::9"))
	})
}

func TestFamiliesAlternateAndAnOvertakenAddressComesLastForAWhile(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := start(t, answers(0, "::1", "::2", "::3", "::ffff:10.0.0.1"))
		first, _ := r.Lookup(t.Context(), "a.test", 0)
		r.NoteOvertaken("a.test", first[:1])
		demoted := r.Cached("a.test")
		time.Sleep(10 * time.Second)
		later, _ := r.Lookup(t.Context(), "a.test", 0)
		const want = "[::1 10.0.0.1 ::2 ::3] [10.0.0.1 ::2 ::3 ::1] [::1 10.0.0.1 ::2 ::3]"
		if got := fmt.Sprint(first, demoted, later); got != want {
			t.Errorf("orders = %s, want %s", got, want)
		}
	})
}

func TestSlowDialIsRepeatedIfTheNameHasMoved(t *testing.T) {
	testDialIsRepeatedAfter(t, time.Second, func(*testing.T, *Resolver) {})
}

func TestDialThatOutlastsTheAnswerForAContainerIsRepeatedIfTheNameHasMoved(t *testing.T) {
	testDialIsRepeatedAfter(t, containerLifetime, joinNetwork)
}

func testDialIsRepeatedAfter(t *testing.T, delay time.Duration, prepare func(*testing.T, *Resolver)) {
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer ln.Close()
	_, port, _ := net.SplitHostPort(ln.Addr().String())
	synctest.Test(t, func(t *testing.T) {
		r := start(t, answers(0, "127.0.0.1"))
		prepare(t, r)
		errNewAddress := errors.New("the new address was dialed")
		d := &net.Dialer{Control: func(_, addr string, _ syscall.RawConn) error {
			if addr != ln.Addr().String() {
				return errNewAddress
			}
			r.query = answers(0, "127.0.0.2")
			time.Sleep(delay)
			return nil
		}}
		if _, err := r.Dial(t.Context(), d, "tcp", "a.test:"+port); !errors.Is(err, errNewAddress) {
			t.Errorf("Dial() = %v, want %v", err, errNewAddress)
		}
	})
}

func TestEngineReadsAnAnswerWithoutAllocating(t *testing.T) {
	if budgettest.Delegate(t) {
		return
	}
	r := start(t, answers(0, "::1"))
	r.Lookup(t.Context(), "app1", 0)
	read := func() {
		host, _ := core.SplitHostName("app1:80")
		r.Cached(host)
		r.Generation(host)
	}
	if n := testing.AllocsPerRun(100, read); n != 0 {
		t.Errorf("%v allocations, want 0", n)
	}
}
