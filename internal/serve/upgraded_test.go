package serve

import (
	"context"
	"fmt"
	"math"
	"os"
	"runtime"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"roost/internal/core"
	"roost/internal/machine/upgrade"
	"roost/internal/plan/tables/place"
	"roost/internal/store"
	"roost/internal/testkit/budgettest"
	"roost/internal/testkit/porttest"
	"roost/internal/testkit/waittest"
)

func TestConnectionsFromBeforeUpgradeAreCountedAndClosed(t *testing.T) {
	t.Parallel()
	node, release := echo(t, "n")
	dir := state(t)
	web := porttest.Free(t)
	lb := upgradable(t, fmt.Sprintf("listeners: { web: { address: %q } }\npools: { fn: { nodes: [ n=%s ], health: { probe: none } } }\nstate: %s\nadmin: { listen: off }\n", web, node, dir))
	tunnel := dial(t, web)
	busy := dial(t, web)
	tunnel.upgrade("/ws")
	busy.send("/slow")
	lb.await("the request is in flight", func(s core.Status) bool { return s.Pools[0].InFlight == 1 })
	up, err := lb.Upgrade(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	endChild(t, dir+"/roost.sock", up.PID)

	socket := overSocket(t, dir+"/roost.sock")
	var s core.Status
	socket.do("GET", "/api/v1/status", "", &s)
	if n := s.Pools[0].Nodes[0]; s.Version != "child" || n.Connections != 1 || n.InFlight != 1 || s.Pools[0].InFlight != 1 || s.Listeners[0].Connections != 2 {
		t.Errorf("status has version %q, pool %+v and listeners %+v; want \"child\", 1 tunnel and 1 request at the node, and 2 client connections",
			s.Version, s.Pools[0], s.Listeners)
	}
	if status := socket.do("POST", "/api/v1/pools/fn/nodes/n/down", `{"force":true}`, nil); status != 200 {
		t.Fatalf("POST nodes/n/down: status %d, want 200", status)
	}
	if err := tunnel.ended(); err != nil {
		t.Errorf("the old process did not close the tunnel when its node was taken down: %v", err)
	}
	release()
	if body, _ := busy.receive(); body != "n /slow" { // requests in flight are allowed to finish
		t.Errorf("body of the request in flight = %q, want \"n /slow\"", body)
	}
	busy.Close()
	tunnel.Close()
	waittest.For(t, "the old process ends by itself", lb.returned.Load)
	waittest.For(t, "the new process counts no connections of the old one", func() bool {
		var s core.Status
		socket.do("GET", "/api/v1/status", "", &s)
		return s.Pools[0].InFlight+s.Pools[0].Nodes[0].Connections+s.Listeners[0].Connections == 0
	})
}

// readCountingStore is a shared store that counts the calls of Published.
type readCountingStore struct {
	sharedStore
	times atomic.Int64
}

func (r *readCountingStore) Published(ctx context.Context, has func(core.Digest) bool) (*core.Manifest, map[core.Digest][]byte, error) {
	r.times.Add(1)
	return r.sharedStore.Published(ctx, has)
}

// An old process lives as long as its WebSockets do. It has no use for the tables that are published meanwhile.
func TestOldProcessStopsReadingTheSharedStore(t *testing.T) {
	t.Parallel()
	node, _ := echo(t, "n")
	s := &readCountingStore{sharedStore: sharedStore{newFaultyStore()}}
	program := &upgrade.Options{Path: os.Args[0], Args: []string{}}
	web := porttest.Free(t)
	lb := start(t, fmt.Sprintf("listeners: { web: { address: %q } }\npools: { fn: { nodes: [ n=%s ] } }\n", web, node), testOptions{Options: Options{Program: program}, store: s})
	program.Env = []string{childRole + "=" + lb.file}
	dial(t, web).upgrade("/ws")
	up, err := lb.Upgrade(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	defer syscall.Kill(up.PID, syscall.SIGTERM)
	// Another balancer takes the lease and publishes a table.
	var l store.Lease
	waittest.For(t, "the old process releases the lease", func() bool {
		l, _ = s.AcquireLease(t.Context(), store.LeaseRequest{By: core.Incarnation{9}, SeenTerm: 100, TTL: time.Minute})
		return l != store.Lease{}
	})
	b, err := place.Build(nil, place.Input{Pool: "fn", Hash: place.HashFor("test"), Policy: core.Policy{Homes: 3}, Nodes: []core.Node{nodeAt("a", "127.0.0.1:1")}})
	if err != nil {
		t.Fatal(err)
	}
	b.Epoch = core.Epoch{Era: 1, Term: l.Term, Seq: 1}
	m := &core.Manifest{Epoch: b.Epoch, Tables: map[core.PoolID]core.Digest{"fn": b.Digest}}
	if err := s.Publish(t.Context(), l, m, map[core.Digest][]byte{b.Digest: place.Encode(b)}); err != nil {
		t.Fatal(err)
	}
	before := s.times.Load()
	time.Sleep(2500 * time.Millisecond) // long enough to detect polling once a second
	if n := s.times.Load() - before; n > 1 {
		t.Errorf("the old process read the published tables %d times in 2.5 s, want at most 1", n)
	}
}

// Links between old and new processes last as long as WebSockets do. The runtime returns memory only if they allocate little.
func TestIdleLinksAllocateLittle(t *testing.T) {
	t.Parallel()
	if budgettest.Delegate(t) {
		return
	}
	nodes := make([]string, 1000)
	for i := range nodes {
		nodes[i] = fmt.Sprintf("n%d=127.0.0.1:%d", i, i+1)
	}
	lb := start(t, "listeners: { web: { address: \"127.0.0.1:0\" } }\npools: { fn: { nodes: [ "+strings.Join(nodes, ", ")+" ], health: { probe: none } } }\n", testOptions{})
	least := uint64(math.MaxUint64) // takes the minimum, because the balancer allocates too
	for range 5 {
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		for range time.Second / upgrade.PollInterval {
			upgrade.StillOpen(lb.snapshot.Load(), lb.listenerStatus(), nil)
			upgrade.NodeStates(lb.snapshot.Load(), lb.control.Status)
		}
		runtime.ReadMemStats(&after)
		least = min(least, after.TotalAlloc-before.TotalAlloc)
	}
	if least > 1<<20/4 {
		t.Errorf("an idle link allocates %d KiB per second, want at most 256", least>>10)
	}
}
