package control_test

import (
	"context"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"roost/internal/core"
	"roost/internal/plan/control"
	"roost/internal/plan/health/probe"
	"roost/internal/testkit/porttest"
	"roost/internal/testkit/waittest"
)

// lines is a log whose lines can be waited for.
type lines chan string

func (l lines) Write(p []byte) (int, error) {
	l <- string(p)
	return len(p), nil
}

// await discards lines until one contains all the words.
func (l lines) await(t *testing.T, words ...string) {
	t.Helper()
	waittest.Receive(t, fmt.Sprintf("a log line with %q", words), l, func(line string) bool {
		return !slices.ContainsFunc(words, func(word string) bool { return !strings.Contains(line, word) })
	})
}

func serveOn(t *testing.T, address string) *httptest.Server {
	t.Helper()
	ln, err := net.Listen("tcp", address)
	if err != nil {
		t.Fatal(err)
	}
	s := httptest.NewUnstartedServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) {}))
	s.Listener.Close()
	s.Listener = ln
	s.Start()
	return s
}

func TestNodesThatDieAndReturnAreSeenByRealProbes(t *testing.T) {
	address := porttest.Free(t) // no other test may get this port while b is down
	a := serveOn(t, "127.0.0.1:0")
	defer a.Close()
	b := serveOn(t, address)
	cfg := &core.Config{Cluster: "test", Pools: []core.Pool{{ID: "fn",
		Intent: core.Intent{Policy: core.Policy{Homes: 1, WalkFloor: core.DefaultWalkFloor}, Nodes: []core.Node{
			{ID: "a", Addr: a.Listener.Addr().String(), Weight: core.WeightOne}, {ID: "b", Addr: address, Weight: core.WeightOne}}},
		Health: core.HealthSettings{Kind: core.HealthHTTP, Path: "/", Interval: 20 * time.Millisecond, Timeout: 10 * time.Second, Rise: 2, Fall: 2,
			Eject: 100 * time.Millisecond}}}}

	log := make(lines, 1000)
	logger := slog.New(slog.NewTextHandler(log, &slog.HandlerOptions{Level: slog.LevelDebug}))
	var snapshot atomic.Pointer[core.Snapshot]
	var loop *control.Loop
	prober := probe.New(probe.Options{Report: func(r core.ProbeResult) { loop.Probed(r) }, Version: "test"})
	loop = control.New(control.Options{Snapshot: &snapshot, Log: logger, Targets: prober.Set, ProbeNow: prober.ProbeNow})
	ctx, cancel := context.WithCancel(t.Context())
	var all sync.WaitGroup
	all.Go(func() { loop.Run(ctx) })
	all.Go(func() { prober.Run(ctx) })
	defer all.Wait()
	defer cancel()

	publish := func() *core.PoolView { // does not wait for the next routine snapshot
		t.Helper()
		if err := loop.Configure(ctx, cfg); err != nil {
			t.Fatal(err)
		}
		return &snapshot.Load().Pools[0]
	}
	publish()
	log.await(t, "node is healthy", "node=b")
	b.Close()
	log.await(t, "node is unhealthy", "node=b", "connect: connection refused")
	if p := publish(); p.Nodes[1].EffectiveWeight != 0 || !p.Liveness.IsDead(1) || p.ActiveNodes != 1 {
		t.Errorf("pool after b failed: %+v; want b dead with weight 0, and 1 active node", p)
	}
	b = serveOn(t, address)
	defer b.Close()
	log.await(t, "node is healthy", "node=b", "health=healthy was_health=unhealthy")
	p := publish()
	if p.Nodes[1].EffectiveWeight != core.WeightOne || p.Liveness.IsDead(1) || p.ActiveNodes != 2 {
		t.Errorf("pool after b recovered: %+v; want b alive with its full weight, and 2 active nodes", p)
	}
	p.Nodes[0].Live.Requests.Add(1)
	p.Nodes[0].Live.ConnectFail.Add(1)
	log.await(t, "node is unhealthy", "node=a", "a connection failed")
	log.await(t, "node is healthy", "node=a", "health=healthy was_health=unhealthy")
}
