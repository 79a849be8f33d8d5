package rate

import (
	"encoding/binary"
	"fmt"
	"math/rand/v2"
	"net/netip"
	"runtime"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"roost/internal/core"
	"roost/internal/core/mono"
	"roost/internal/testkit/budgettest"
)

const (
	milli  = time.Millisecond
	second = time.Second
)

func perSecond(n int) core.Rate { return core.Rate{Count: n, Per: time.Second, Burst: n} }

func perMinute(n int) core.Rate { return core.Rate{Count: n, Per: time.Minute, Burst: n} }

func routeWith(rates ...core.Rate) *core.Route {
	rt := &core.Route{Name: "r", Rates: rates}
	Compile([]*core.Route{rt})
	return rt
}

func enabled(seed uint64) *Limiter {
	r := rand.New(rand.NewPCG(seed, 1))
	l := New([2]uint64{r.Uint64(), r.Uint64()})
	l.Enable()
	return l
}

func clientAt(text string) Subject { return Client(netip.MustParseAddr(text)) }

func keyOf(text string) Subject {
	var h core.Hash
	return Key(&core.Key{Hash: h.Sum([]byte(text)), Bytes: []byte(text)})
}

func numbered(i int) Subject {
	var b [4]byte
	binary.BigEndian.PutUint32(b[:], uint32(i))
	return Client(netip.AddrFrom4(b))
}

// admitted sends n requests at once, and returns how many pass.
func admitted(l *Limiter, rt *core.Route, subject Subject, n int, now mono.Time) (passed int) {
	for range n {
		if l.Take(rt, false, subject, now) == 0 {
			passed++
		}
	}
	return passed
}

func TestBurstPassesAndWaitIsExact(t *testing.T) {
	l := enabled(1)
	rt := routeWith(core.Rate{Count: 2, Per: time.Second, Burst: 5})
	subject := clientAt("192.0.2.1")
	if n := admitted(l, rt, subject, 20, mono.Time(second)); n != 5 {
		t.Errorf("%d requests passed, want the burst of 5", n)
	}
	wait := l.Take(rt, false, subject, mono.Time(second))
	if wait != 500*milli-time.Duration(maxSkew) || admitted(l, rt, subject, 1, mono.Time(second+wait-1)) != 0 || admitted(l, rt, subject, 3, mono.Time(second+wait)) != 1 {
		t.Errorf("Take returned a wait of %v; want %v, with no request admitted before it and exactly one after", wait, (500*milli - time.Duration(maxSkew)))
	}
	if n := admitted(l, rt, subject, 20, mono.Time(1000*second)); n != 5 {
		t.Errorf("%d requests passed after a long pause, want 5", n)
	}
}

func TestNoWindowExceedsBurstPlusRate(t *testing.T) {
	for seed := range uint64(20) {
		r := rand.New(rand.NewPCG(seed, 2))
		limit := core.Rate{Count: 1 + r.IntN(100), Per: time.Duration(1+r.IntN(5)) * time.Second, Burst: 1 + r.IntN(50)}
		l := enabled(seed)
		rt := routeWith(limit)
		subject := clientAt("192.0.2.1")
		cost := limit.Per / time.Duration(limit.Count)
		var times []mono.Time
		for now := mono.Time(0); len(times) < 500; now = now.Add(time.Duration(r.Int64N(int64(cost)) * int64(r.IntN(100)/99*30+r.IntN(2)))) {
			if l.Take(rt, false, subject, now) == 0 {
				times = append(times, now)
			}
		}
		for i := range times {
			for j := i; j < len(times); j++ {
				if most := int64(limit.Burst) + int64((times[j].Sub(times[i])+time.Duration(maxSkew))/cost); int64(j-i+1) > most {
					t.Fatalf("seed %d, %s: %d requests passed in %v, want at most %d", seed, Describe(limit), j-i+1, times[j].Sub(times[i]), most)
				}
			}
		}
	}
}

func TestRefusedRequestUsesNoLimit(t *testing.T) {
	for _, rt := range []*core.Route{routeWith(perSecond(2), perMinute(5)), routeWith(perMinute(5), perSecond(2))} {
		l := enabled(1)
		subject := clientAt("192.0.2.1")
		for i, want := range []int{2, 2, 1, 0} {
			if n := admitted(l, rt, subject, 100, mono.Time(time.Duration(i)*second)); n != want {
				t.Errorf("limits %v, second %d: %d requests passed, want %d", rt.Rates, i, n, want)
			}
		}
	}
}

func TestWaitCoversAllLimits(t *testing.T) {
	l := enabled(1)
	rt := routeWith(perSecond(1), perMinute(1))
	subject := clientAt("192.0.2.1")
	l.Take(rt, false, subject, 0)
	if wait := l.Take(rt, false, subject, 0); wait < 59*time.Second {
		t.Errorf("Take returned a wait of %v, want at least 59s for the per-minute limit", wait)
	}
}

func TestClientsShareABucketOnlyWithinTheirNetwork(t *testing.T) {
	for _, c := range []struct {
		a, b Subject
		same bool
	}{
		{clientAt("2001:db8:0:1::1"), clientAt("2001:db8:0:1:ffff::2"), true},
		{clientAt("2001:db8:0:1::1"), clientAt("2001:db8:0:2::1"), false},
		{clientAt("192.0.2.1"), clientAt("192.0.2.2"), false},
		{clientAt("::1"), Client(netip.Addr{}), false},
		{Client(netip.Addr{}), Client(netip.Addr{}), true},
	} {
		if same := c.a.id == c.b.id; same != c.same {
			t.Errorf("%v and %v share a bucket: got %v, want %v", c.a, c.b, same, c.same)
		}
	}
}

// Balancers of different releases must agree on IDs.
func TestBucketIDsAreStable(t *testing.T) {
	r := &routeWith(perSecond(12)).Rates[0]
	got := fmt.Sprintf("%x %x %x", clientAt("192.0.2.1").bucket(r), clientAt("2001:db8::1").bucket(r), keyOf("acme").bucket(r))
	if want := "d5ea90d3f6cf0771 f5eb629436cf0570 e8399e9c0c45eae4"; got != want {
		t.Errorf("bucket IDs = %s, want %s", got, want)
	}
	for want, m := range map[uint64]core.Match{
		0x38e4ca267593e434: {Hosts: []string{"a"}},
		0x2d8f8d0db3881093: {Hosts: []string{"a", "b", "c"}, Paths: []core.Pattern{{Text: "/x"}, {Text: "/y"}}},
	} {
		rt := &core.Route{Match: m, Rates: []core.Rate{perSecond(12)}}
		if Compile([]*core.Route{rt}); rt.Rates[0].ID != want {
			t.Errorf("rate ID for the match %v = %#x, want %#x", m, rt.Rates[0].ID, want)
		}
	}
}

func TestIDDependsOnMatchAndLimitOnly(t *testing.T) {
	route := func(name, host string, r core.Rate) *core.Route {
		return &core.Route{Name: name, Match: core.Match{Hosts: strings.Fields(host)}, Rates: []core.Rate{r}}
	}
	before := []*core.Route{route("p", "a", perSecond(1))}
	after := []*core.Route{route("p", "b", perSecond(1)), route("p-2", "a", perSecond(2)), route("p-3", "a", perSecond(1)), route("p-4", "a", perSecond(1))}
	Compile(before)
	Compile(after)
	for i, rt := range after {
		if same := rt.Rates[0].ID == before[0].Rates[0].ID; same != (i == 2) {
			t.Errorf("route %s has the rate ID of the old route: got %v, want %v", rt.Name, same, i == 2)
		}
	}
}

func TestCollidingIDsSpreadUnderAnotherSecret(t *testing.T) {
	known := enabled(1).table.Load()
	other := enabled(2).table.Load()
	sets := map[*set]bool{}
	lv := make(level, firstSets)
	for id, found := uint64(1), 0; found < 32; id++ {
		if known.setsOf(lv, id)[0] == known.setsOf(lv, 0)[0] {
			found++
			sets[other.setsOf(lv, id)[0]] = true
		}
	}
	if len(sets) < 28 {
		t.Errorf("32 colliding IDs fall into %d sets under another secret, want at least 28", len(sets))
	}
}

func TestMillionClientsPassWithoutAllocating(t *testing.T) {
	if budgettest.Delegate(t) {
		return
	}
	var l *Limiter
	rt := routeWith(perMinute(1))
	heavy := clientAt("192.0.2.1")
	// AllocsPerRun counts the whole process, and a single run does not average out the runtime's own rare
	// allocations. An allocation by the limiter would recur in every attempt.
	allocs := 0.0
	refused := 0
	for range 5 {
		l = enabled(1)
		l.SetPeers(2)
		admitted(l, rt, heavy, 1, 0)
		next := 0
		allocs = testing.AllocsPerRun(1, func() { // runs twice
			for range 500_000 {
				next++
				refused += 1 - admitted(l, rt, numbered(next), 1, mono.Time(second))
			}
		})
		if allocs == 0 {
			break
		}
	}
	if allocs > 0 || refused > 0 {
		t.Errorf("a million new clients: %v allocations and %d refused, want 0 and 0", allocs, refused)
	}
	start := time.Unix(1000, 0)
	if s := l.Status(mono.Offset(start.UnixNano())); s.Uncounted != 1_000_001-firstSlots || !s.LastFull.Equal(start.Add(time.Second)) {
		t.Errorf("Status of a full table = %+v, want Uncounted = %d and LastFull = %v", s, 1_000_001-firstSlots, start.Add(time.Second))
	}
	if admitted(l, rt, heavy, 1, mono.Time(second)) != 0 {
		t.Error("a client over its limit was admitted after new clients filled the table, want it refused")
	}
	if n := admitted(l, rt, clientAt("192.0.2.2"), 3, mono.Time(62*second)); n != 1 {
		t.Errorf("after the buckets have refilled, %d requests of a new client passed, want 1", n)
	}
}

func TestMillionClientsDoNotGrowAClusterMember(t *testing.T) {
	if budgettest.Delegate(t) {
		return
	}
	l := enabled(1)
	peer := enabled(2)
	rt := routeWith(perSecond(1))
	l.SetPeers(1)
	sender := NewSharer(l)
	receiver := NewSharer(peer)
	heapAfter := func(from, to int) int64 {
		for i := from; i < to; i++ {
			now := mono.Time(time.Duration(i) * time.Duration(interval) / 2000)
			l.Take(rt, false, numbered(i), now)
			if i%2000 != 0 {
				continue
			}
			reports := sender.Tick(now)
			if len(reports) > maxReported/maxTotals {
				t.Fatalf("Tick returned %d reports, want at most %d", len(reports), maxReported/maxTotals)
			}
			for _, r := range reports {
				receiver.Receive(core.Incarnation{1}, r, now)
			}
			receiver.Tick(now)
		}
		var m runtime.MemStats
		runtime.GC()
		runtime.ReadMemStats(&m)
		return int64(m.HeapAlloc)
	}
	warm := heapAfter(0, 200_000)
	if grown := heapAfter(200_000, 1_200_000) - warm; grown > 1<<20 {
		t.Errorf("the heap grew by %d bytes for a million more clients, want at most 1 MiB", grown)
	}
	if l.Status(0).Unshared == 0 {
		t.Error("Status.Unshared = 0, want a count of the buckets that did not fit into the reports")
	}
	runtime.KeepAlive([]*Sharer{sender, receiver})
}

func TestRefusalsAndRefundsDoNotAllocate(t *testing.T) {
	if budgettest.Delegate(t) {
		return
	}
	l := enabled(1)
	rt := routeWith(perMinute(9), core.Rate{Count: 1, Per: time.Minute, Burst: 1, ByKey: true})
	tenant := keyOf("acme")
	l.SetPeers(2)
	if n := testing.AllocsPerRun(100, func() {
		client := numbered(1)
		if l.Take(rt, false, client, 0) > 0 {
			t.Fatal("Take refused the client, want it admitted because its tokens were refunded")
		}
		if l.Take(rt, true, tenant, 0) > 0 {
			l.Refund(rt, false, client, 0)
		}
	}); n > 0 {
		t.Errorf("Take and Refund: %v allocations, want 0", n)
	}
}

func TestConcurrentRequestsShareOneBucket(t *testing.T) {
	l := enabled(1)
	rt := routeWith(perMinute(1000))
	admitted(l, rt, numbered(1), 1, 0)
	var passed atomic.Int64
	var loops sync.WaitGroup
	for i := range 4 {
		loops.Go(func() {
			for j := range 2000 {
				passed.Add(int64(admitted(l, rt, numbered(1), 1, 0)))
				admitted(l, rt, numbered(2+i+j), 1, 0)
			}
		})
	}
	loops.Wait()
	if n := passed.Load(); n != 999 {
		t.Errorf("%d concurrent requests of one client passed, want 999", n)
	}
}

func TestDisabledLimiterHasNoTable(t *testing.T) {
	l := New([2]uint64{})
	s := NewSharer(l)
	s.Receive(core.Incarnation{1}, Report{int64(second), []Total{{1, int64(second), int64(second)}}}, 0)
	if admitted(l, routeWith(perSecond(1)), clientAt("192.0.2.1"), 5, 0) != 5 || l.Status(0) != nil || !s.Idle() || s.Tick(0) != nil {
		t.Error("a limiter that is not enabled must admit all requests, have a nil Status, and leave its sharer idle and without reports")
	}
}

func TestRefusalsNameTheirSubjects(t *testing.T) {
	l := enabled(1)
	rt := routeWith(perMinute(1), core.Rate{Count: 1, Per: time.Minute, Burst: 1, ByKey: true})
	long := strings.Repeat("k", 100)
	admitted(l, rt, clientAt("2001:db8::1"), 4, 0)
	for range 3 {
		l.Take(rt, true, keyOf(long), 0)
	}
	var got []Refusal
	for range 2 {
		l.Refusals(func(r Refusal) { got = append(got, r) })
	}
	if len(got) != 2 || got[0].Client.String() != "2001:db8::/64" || got[0].Count != 3 ||
		got[1].Key != long[:maxName] || !got[1].Cut || got[1].Hash != keyOf(long).key.Hash || got[1].Count != 2 {
		t.Errorf("Refusals = %+v, want 3 for 2001:db8::/64, and 2 for the key with its hash, cut to %d bytes", got, maxName)
	}
}

// BenchmarkTake has a budget of 60 ns. A 2 GHz Xeon takes 30 to 55 ns, but 161 ns with a million clients.
func BenchmarkTake(b *testing.B) {
	for _, c := range []struct {
		name           string
		clients, peers int
		step           int64 // time between requests
		byKey          bool
	}{
		{"one client", 1, 0, int64(10 * milli), false},
		{"admitted", 1000, 0, int64(milli), false},
		{"refused", 1000, 0, 0, false},
		{"by key", 1000, 0, int64(milli), true},
		{"in a cluster", 1000, 2, int64(milli), false},
		{"busy in a cluster", 1, 2, int64(10 * milli), false},
		{"a million clients", 1_000_000, 0, int64(milli / 100), false},
	} {
		b.Run(c.name, func(b *testing.B) {
			l := enabled(1)
			rt := routeWith(core.Rate{Count: 100, Per: time.Second, Burst: 100, ByKey: c.byKey})
			l.SetPeers(c.peers)
			keys := make([]*core.Key, c.clients)
			addrs := make([]netip.Addr, c.clients)
			for i := range c.clients {
				addrs[i] = numbered(i + 1).Network().Addr()
				if c.byKey {
					keys[i] = keyOf(fmt.Sprint("tenant-", i)).key
				}
			}
			i := 0
			now := mono.Time(0)
			b.ReportAllocs()
			for b.Loop() {
				if i++; i == c.clients {
					i = 0
				}
				now = now.Add(time.Duration(c.step))
				if c.byKey {
					l.Take(rt, true, Key(keys[i]), now)
				} else {
					l.Take(rt, false, Client(addrs[i]), now)
				}
			}
		})
	}
}
