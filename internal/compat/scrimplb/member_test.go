package scrimplb

import (
	"bytes"
	"context"
	"fmt"
	"log/slog"
	"net/netip"
	"sync"
	"testing"
	"time"

	"github.com/hashicorp/memberlist"

	"roost/internal/cluster/bucket/buckettest"
	"roost/internal/core"
	"roost/internal/testkit/waittest"
)

// listen starts a member on loopback. It retries, because the port that the kernel picks for TCP may be in use for UDP.
func listen(t *testing.T, name string, f File, keys ...core.Secret) *Member {
	t.Helper()
	f.Bind = netip.MustParseAddrPort("127.0.0.1:0")
	for try := 0; ; try++ {
		m, err := Listen(&f, name, keys, slog.New(slog.DiscardHandler))
		if err == nil {
			t.Cleanup(m.Close)
			return m
		}
		if try == 10 {
			t.Fatal(err)
		}
	}
}

func run(t *testing.T, m *Member) (stop func()) {
	ctx, cancel := context.WithCancel(t.Context())
	var wg sync.WaitGroup
	wg.Go(func() { m.Run(ctx) })
	t.Cleanup(wg.Wait)
	return func() { cancel(); wg.Wait() }
}

func serves(m *Member, n int) func() bool {
	return func() bool { return len(decide(m.roster.list(keepLost), anyPort).Applications) == n }
}

func TestBackendJoinsFromBucketAndStaysListedAfterExit(t *testing.T) {
	bucket := buckettest.New(t)
	lb := listen(t, "lb", File{LB: true})
	bucket.Put("seeds", fmt.Appendf(nil, `{"seeds":[{"address":"","port":"9999"},{"address":"127.0.0.1","port":"%d"}]}`, lb.list.LocalNode().Port))
	stop := run(t, listen(t, "app", File{Provider: "s3", Bucket: buckettest.Bucket, Region: "eu-west-1", Key: "seeds", Applications: []Application{app("shop")}}))
	waittest.For(t, "the balancer serves the backend's application", serves(lb, 1))
	stop()
	if !serves(lb, 1)() {
		t.Error("the application was withdrawn when its backend stopped, so a restart would lose requests")
	}
}

func TestGossipKeyExcludesMembersWithoutIt(t *testing.T) {
	key := core.Secret(bytes.Repeat([]byte{1}, 32))
	other := core.Secret(bytes.Repeat([]byte{2}, 32))
	lb := listen(t, "lb", File{LB: true}, key)
	for i, keys := range [][]core.Secret{nil, {other}, {key, other}} {
		name := fmt.Sprint("app", i)
		listen(t, name, File{Applications: []Application{app(name)}}, keys...).join([]string{lb.list.LocalNode().Address()}, func(_ string, err error) {
			if (err == nil) != (i == 2) {
				t.Errorf("join of %s: error %v, want success only for app2, which has the key", name, err)
			}
		})
	}
	waittest.For(t, "the balancer serves exactly one application", serves(lb, 1))
	contains(t, lb.roster.list(0)[0].name, "app2")
}

func TestUnreachableBackendIsKeptAndRetriedForAWhile(t *testing.T) {
	m := &Member{file: &File{LB: true}}
	for silent, want := range map[time.Duration]string{time.Second: "true [10.0.0.1:9999]", keepLost: "false [10.0.0.1:9999]", seekLost: "false []"} {
		p := backend(1, app("shop"))
		p.lost = time.Now().Add(-silent)
		m.roster.peers = map[string]peer{p.name: p}
		contains(t, fmt.Sprint(serves(m, 1)(), m.missing(0)), want)
	}
}

func TestTheRosterRefusesAddressesOfTheBalancersOwnMachine(t *testing.T) {
	contains(t, fmt.Sprint(new(roster).NotifyAlive(&memberlist.Node{Name: "a", Addr: []byte{127, 0, 0, 1}})), "loopback")
	contains(t, fmt.Sprint(new(roster).NotifyAlive(&memberlist.Node{Name: "a", Addr: []byte{169, 254, 0, 1}})), "link-local")
}

func TestBalancersKeepLiveSeedsInBucket(t *testing.T) {
	bucket := buckettest.New(t)
	entry := func(port int) string { return fmt.Sprintf(`{"address":"[fd02:c0df:1500:1::10]","port":"%d"}`, port) }
	var all []*seeds
	var wg sync.WaitGroup
	refresh := func(s *seeds) {
		if err := s.refresh(t.Context()); err != nil {
			t.Errorf("refresh of the seeds: %v", err)
		}
	}
	for i := range uint16(2) {
		s, err := newSeeds(&File{LB: true, Bind: netip.AddrPortFrom(netip.IPv4Unspecified(), i+1), Resolver: "dummy", Provider: "s3",
			Bucket: buckettest.Bucket, Region: "eu-west-1", Key: "seeds"}, slog.New(slog.DiscardHandler))
		if err != nil {
			t.Fatal(err)
		}
		all = append(all, s)
		wg.Go(func() { refresh(s) })
	}
	wg.Wait()
	contains(t, string(bucket.Get("seeds")), entry(1), entry(2))

	s := all[0]
	refresh(s)
	for _, address := range s.list() {
		s.tried(address, context.DeadlineExceeded)
	}
	refresh(s)
	contains(t, string(bucket.Get("seeds")), entry(1), entry(2))
	for address, since := range s.silent {
		s.silent[address] = since.Add(-dropAfter)
	}
	refresh(s)
	contains(t, string(bucket.Get("seeds")), `{"seeds":[`+entry(1)+`]}`)
}

func FuzzSeeds(f *testing.F) {
	f.Add([]byte(`{"seeds":[{"address":"[::1]","port":"9999"},{"port":1}]}`))
	f.Add([]byte("<html>"))
	f.Fuzz(func(t *testing.T, text []byte) {
		self := netip.MustParseAddrPort("10.0.0.1:7")
		isDead := new(seeds).isDead
		once := withSeed(text, self, isDead)
		contains(t, string(once), `{"address":"10.0.0.1","port":"7"}`)
		if twice := withSeed(once, self, isDead); !bytes.Equal(once, twice) {
			t.Errorf("withSeed is not idempotent: the first call returned %s, the second %s", once, twice)
		}
	})
}
