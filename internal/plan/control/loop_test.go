package control

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"roost/internal/core"
	"roost/internal/plan/loads"
)

// twoNodes returns a configuration with the nodes a and b, and the given digest.
func twoNodes(digest byte) *core.Config {
	return &core.Config{Cluster: "test", Digest: core.Digest{digest}, Pools: []core.Pool{{ID: "fn",
		Intent: core.Intent{Policy: core.Policy{Homes: 1, WalkFloor: core.DefaultWalkFloor}, Nodes: []core.Node{
			{ID: "a", Addr: "10.0.0.1:80", Weight: core.WeightOne}, {ID: "b", Addr: "10.0.0.2:80", Weight: core.WeightOne}}},
		Health: core.HealthSettings{Kind: core.HealthTCP, Interval: time.Second, Timeout: time.Second, Rise: 1, Fall: 1, Eject: time.Second}}}}
}

// rig is a Loop with a record of its output.
type rig struct {
	*Loop
	snapshot  atomic.Pointer[core.Snapshot]
	log       bytes.Buffer // written by the loop's goroutine; read only after it has ended
	mu        sync.Mutex   // guards the rest
	targets   [][]core.Target
	probedNow []core.NodeID
	calls     []string // calls of Keep and Listeners, each with the snapshot that was current
	kept      disk
	cancel    func()
	ended     chan error
}

func newRig(from Origin) *rig {
	r := &rig{ended: make(chan error, 1)}
	seq := func() uint64 {
		if s := r.snapshot.Load(); s != nil {
			return s.Seq
		}
		return 0
	}
	r.Loop = New(Options{Snapshot: &r.snapshot, Log: slog.New(slog.NewTextHandler(&r.log, nil)), Origin: from, Version: "1.2.3",
		Targets: func(targets []core.Target) { r.mu.Lock(); r.targets = append(r.targets, targets); r.mu.Unlock() },
		ProbeNow: func(_ core.PoolID, n core.NodeID, _ bool) {
			r.mu.Lock()
			r.probedNow = append(r.probedNow, n)
			r.mu.Unlock()
		},
		Keep: func(m *core.Manifest, ts []*core.Table) {
			r.mu.Lock()
			r.calls = append(r.calls, fmt.Sprintf("snapshot %d: keep %d.%d.%d with %d new tables", seq(), m.Epoch.Era, m.Epoch.Term, m.Epoch.Seq, len(ts)))
			r.kept.keep(m, ts)
			r.mu.Unlock()
		},
		Listeners: func(ls []core.ListenerView) {
			r.mu.Lock()
			r.calls = append(r.calls, fmt.Sprintf("snapshot %d: %d listeners", seq(), len(ls)))
			r.mu.Unlock()
		}})
	return r
}

func (r *rig) run(ctx context.Context) {
	ctx, r.cancel = context.WithCancel(ctx)
	go func() { r.ended <- r.Run(ctx) }()
}

func (r *rig) end(t *testing.T) {
	t.Helper()
	r.cancel()
	if err := <-r.ended; err != nil {
		t.Error("Run:", err)
	}
}

func TestConfigureReturnsAfterTheSnapshotWasPublished(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(newOrigin(1))
		if st := r.Status(); st.Version != "1.2.3" || st.Pools == nil || len(st.Pools) != 0 {
			t.Errorf("status before the first configuration: %+v; want version 1.2.3 and an empty, non-nil Pools", st)
		}
		r.run(t.Context())
		for d := range byte(5) {
			if err := r.Configure(t.Context(), twoNodes(d)); err != nil {
				t.Fatal(err)
			}
			if got := r.snapshot.Load(); got == nil || got.Config != (core.Digest{d}) {
				t.Fatalf("after Configure %d the snapshot is %+v, want one with that configuration's digest", d, got)
			}
			if since := r.Status().Pools[0].Nodes[0].Since; !since.Equal(time.Now()) {
				t.Errorf("node a: Since = %v, want %v, when it was configured", since, time.Now())
			}
			if st := r.Status(); st.Snapshot != uint64(d)+1 || st.Config != (core.Digest{d}).String() || len(st.Pools) != 1 || len(st.Pools[0].Nodes) != 2 {
				t.Fatalf("after Configure %d the status is %+v; want snapshot %d, that configuration, and one pool of 2 nodes", d, st, d+1)
			}
		}
		r.end(t)
		if len(r.targets) != 5 || len(r.targets[0]) != 2 {
			t.Errorf("Targets was called with %v, want 5 calls with 2 targets", r.targets)
		}
	})
}

func TestEditsAndListingsApplyBeforeTheCallReturns(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(newOrigin(1))
		r.run(t.Context())
		c := core.Node{ID: "c", Addr: "10.0.0.3:80", Weight: core.WeightOne}
		early := &core.Edits{Rev: 7, Pools: map[core.PoolID]core.PoolEdits{"fn": {Nodes: []core.Node{c}}}}
		if err := r.Edit(t.Context(), early); err != nil || r.snapshot.Load() != nil {
			t.Fatalf("Edit before the first configuration: error %v, snapshot %+v; want neither", err, r.snapshot.Load())
		}
		if err := r.Configure(t.Context(), twoNodes(1)); err != nil {
			t.Fatal(err)
		}
		if n := r.snapshot.Load().Pools[0].Nodes; len(n) != 3 || r.Status().Revision != 7 {
			t.Errorf("with edits from before the configuration: nodes %+v, revision %d; want 3 nodes and revision 7", n, r.Status().Revision)
		}
		if err := r.Edit(t.Context(), nil); err != nil || r.snapshot.Load().Pools[0].Nodes[2].AdminState != core.AdminDown || r.Status().Revision != 0 {
			t.Errorf("Edit(nil): error %v, nodes %+v; want node c down and revision 0", err, r.snapshot.Load().Pools[0].Nodes)
		}
		if err := r.List(t.Context(), core.Listing{Source: core.Source{Kind: "lb_nodes"}, Pool: "fn", Nodes: []core.Node{c}}); err != nil {
			t.Fatal(err)
		}
		if n := r.snapshot.Load().Pools[0].Nodes[2]; n.AdminState != core.AdminUp || n.EffectiveWeight != core.WeightOne {
			t.Errorf("after List, node c is %+v, want it up with weight 1", n)
		}
		if st := r.Status().Pools[0].Nodes[2]; len(st.Sources) != 1 || st.Sources[0] != "lb_nodes" {
			t.Errorf("status of the listed node: %+v, want the single source lb_nodes", st)
		}
		r.end(t)
		if err := r.Edit(t.Context(), early); !errors.Is(err, ErrStopped) {
			t.Errorf("Edit after the loop stopped = %v, want ErrStopped", err)
		}
		if err := r.List(t.Context(), core.Listing{}); !errors.Is(err, ErrStopped) {
			t.Errorf("List after the loop stopped = %v, want ErrStopped", err)
		}
	})
}

func TestListenersUpdateBeforeSnapshotAndTablesSaveAfter(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cfg := twoNodes(1)
		cfg.Listeners = []core.Listener{{Name: "web", Address: ":8080"}}
		edits := &core.Edits{Rev: 1, Pools: map[core.PoolID]core.PoolEdits{"fn": {Weights: map[core.NodeID]uint32{"a": 5}}}}
		configure := func(r *rig) error { return r.Configure(t.Context(), cfg) }
		edit := func(r *rig) error { return r.Edit(t.Context(), edits) }
		live := func(r *rig, steps ...func(*rig) error) *rig {
			r.run(t.Context())
			for _, step := range steps {
				if err := step(r); err != nil {
					t.Fatal(err)
				}
			}
			r.end(t)
			return r
		}
		first := live(newRig(newOrigin(1)), configure, edit)
		if want := []string{"snapshot 0: 1 listeners", "snapshot 1: keep 1.1.1 with 1 new tables", "snapshot 2: keep 1.1.2 with 1 new tables"}; !slices.Equal(first.calls, want) {
			t.Errorf("callbacks of the first process: %q, want %q", first.calls, want)
		}
		second := live(newRig(first.kept.origin(2)), edit, configure)
		if want := []string{"snapshot 0: 1 listeners"}; !slices.Equal(second.calls, want) {
			t.Errorf("callbacks after a restart without changes: %q, want %q", second.calls, want)
		}
		if got, want := second.snapshot.Load().Pools[0].Table, first.kept.table("fn"); got.Digest != want.Digest {
			t.Errorf("table digest after a restart without changes: %v, want %v", got.Digest, want.Digest)
		}
	})
}

func TestStatusReturnsACopy(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(newOrigin(1))
		r.run(t.Context())
		cfg := twoNodes(1)
		cfg.Listeners = []core.Listener{{Name: "web", Address: ":8080"}}
		if err := r.Configure(t.Context(), cfg); err != nil {
			t.Fatal(err)
		}
		st := r.Status()
		st.Listeners[0].Address = "127.0.0.1:39999"
		st.Pools[0].Nodes[0].Reason = "mine"
		st.Pools[0].ID = "mine"
		if st := r.Status(); st.Listeners[0].Address != ":8080" || st.Pools[0].Nodes[0].Reason != "" || st.Pools[0].ID != "fn" {
			t.Errorf("after a caller changed its status, Status = %+v, want the original values", st)
		}
		r.end(t)
	})
}

func TestInvalidConfigurationIsRejectedAndOldOneKept(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(newOrigin(1))
		r.run(t.Context())
		if err := r.Configure(t.Context(), twoNodes(1)); err != nil {
			t.Fatal(err)
		}
		before := r.snapshot.Load()
		bad := twoNodes(2)
		bad.Pools = append(bad.Pools, bad.Pools[0])
		err := r.Configure(t.Context(), bad)
		if want := `apply configuration 020000000000: pool "fn" is given twice`; err == nil || err.Error() != want {
			t.Errorf("Configure with a duplicate pool = %v, want %s", err, want)
		}
		if r.snapshot.Load() != before {
			t.Error("a rejected configuration changed the snapshot")
		}
		r.end(t)
	})
}

func TestRequestFailuresChangeHealthWithinATick(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(newOrigin(1))
		r.run(t.Context())
		if err := r.Configure(t.Context(), twoNodes(1)); err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Second + time.Millisecond)
		a := &r.snapshot.Load().Pools[0].Nodes[0]
		a.Live.Requests.Add(1)
		a.Live.ConnectFail.Add(1)
		time.Sleep(tickEvery)
		synctest.Wait()
		if now := r.snapshot.Load().Pools[0].Nodes[0]; now.EffectiveWeight != 0 || now.Health != core.Unhealthy || now.Live != a.Live {
			t.Errorf("%v after a connect failure, node a is %+v; want it unhealthy, with weight 0 and the same counters", tickEvery, now)
		}
		if len(r.probedNow) != 1 || r.probedNow[0] != "a" {
			t.Errorf("ProbeNow was called for %v, want [a]", r.probedNow)
		}
		r.end(t)
		if !strings.Contains(r.log.String(), `level=WARN msg="node is unhealthy" pool=fn node=a`) {
			t.Errorf("the log has no warning that node a is unhealthy:\n%s", r.log.String())
		}
	})
}

func TestNothingIsPublishedWhileNothingChanges(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(newOrigin(1))
		r.run(t.Context())
		if err := r.Configure(t.Context(), twoNodes(1)); err != nil {
			t.Fatal(err)
		}
		for _, n := range []core.NodeID{"a", "b"} {
			r.Probed(core.ProbeResult{Pool: "fn", Node: n, Addr: map[core.NodeID]string{"a": "10.0.0.1:80", "b": "10.0.0.2:80"}[n], OK: true})
		}
		time.Sleep(time.Second)
		settled := r.snapshot.Load()
		time.Sleep(time.Hour)
		synctest.Wait()
		if got := r.snapshot.Load(); got != settled {
			t.Errorf("an idle hour published %d snapshots, want 0", got.Seq-settled.Seq)
		}
		r.end(t)
	})
}

func TestProbedWaitsForABusyLoop(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(newOrigin(1)) // not running yet, so the inbox fills up
		sent := make(chan struct{}, 1)
		send := func() {
			for range inboxLen + 5 {
				r.Probed(core.ProbeResult{Pool: "fn", Node: "a"})
			}
			sent <- struct{}{}
		}
		go send()
		synctest.Wait()
		if len(sent) > 0 {
			t.Error("Probed returned although the inbox was full, so results were dropped")
		}
		r.run(t.Context())
		<-sent
		r.end(t)
		send() // must not wait for a loop that has stopped
	})
}

func TestConfigureEndsWithItsContextAndWithTheLoop(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(newOrigin(1))
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		if err := r.Configure(ctx, twoNodes(1)); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("Configure before Run = %v, want context.DeadlineExceeded", err)
		}
		waiting := make(chan error, 1)
		go func() { waiting <- r.Configure(t.Context(), twoNodes(2)) }()
		synctest.Wait()
		r.run(t.Context())
		if err := <-waiting; err != nil {
			t.Errorf("Configure that waited for Run = %v, want nil", err)
		}
		r.end(t)
		if err := r.Configure(t.Context(), twoNodes(3)); !errors.Is(err, ErrStopped) {
			t.Errorf("Configure after the loop stopped = %v, want ErrStopped", err)
		}
		if got := r.snapshot.Load().Config; got != (core.Digest{2}) {
			t.Errorf("the snapshot has configuration %v, want %v", got, core.Digest{2})
		}
	})
}

// The loop may still reply after the caller has returned. The race detector checks that this is safe.
func TestCanceledCallerDoesNotRaceWithTheReply(t *testing.T) {
	r := newRig(Origin{})
	r.run(t.Context())
	gone, leave := context.WithCancel(t.Context())
	leave()
	for range 1000 {
		r.SavedPeers(gone)
		r.InForce(gone, core.SetHomes{Pool: "fn", Homes: 1})
		r.ClusterConfig(gone)
	}
	r.end(t)
}

func TestConcurrentConfigureProbeAndStatus(t *testing.T) {
	r := newRig(newOrigin(1))
	r.run(t.Context())
	var all sync.WaitGroup
	for g := range byte(4) {
		all.Go(func() {
			for i := range byte(10) {
				if err := r.Configure(t.Context(), twoNodes(g*10+i)); err != nil {
					t.Error(err)
				}
			}
		})
		all.Go(func() {
			for i := range 200 {
				r.Probed(core.ProbeResult{Pool: "fn", Node: "a", Addr: "10.0.0.1:80", OK: i%3 > 0, Reason: fmt.Sprint(i)})
				if st := r.Status(); len(st.Pools) > 0 && len(st.Pools[0].Nodes) != 2 {
					t.Errorf("concurrent Status = %+v, want a pool of 2 nodes", st)
				}
				if s := r.snapshot.Load(); s != nil {
					s.Pools[0].Nodes[0].Live.Errors.Add(1)
				}
			}
		})
	}
	all.Wait()
	r.end(t)
	if seq := r.snapshot.Load().Seq; seq < 40 {
		t.Errorf("40 configurations published %d snapshots, want at least 40", seq)
	}
}

func TestLoopCountsConnectionsTwiceASecondAndAnnouncesSnapshots(t *testing.T) {
	var counts, snapshots int
	l := New(Options{Snapshot: new(atomic.Pointer[core.Snapshot]), Published: func() { snapshots++ }, Census: func() []core.Census {
		counts++
		return nil
	}})
	err := l.Step(Configured{noPools()})
	for range time.Second / tickEvery {
		l.Tick()
	}
	if err != nil || counts != 2 || snapshots != 1 {
		t.Errorf("Step = %v, then %d censuses and %d snapshots; want nil, 2 and 1", err, counts, snapshots)
	}
}

func TestRequestsInFlightReachTheOtherBalancers(t *testing.T) {
	s := ledBy(t, "p", cacheConfig("ab"))
	peer := ledBy(t, "p", cacheConfig("ab"))
	s.opts.ReportLoad = func(r loads.Report) { peer.do(LoadReported{member("q").Incarnation, r}) }
	s.pool().Live.InFlight.Store(5)
	s.node("a").Live.InFlight.Store(5)
	s.run(2 * time.Second)
	peer.run(tickEvery)
	s.want("the peer counts the requests", peer.node("a").Live.PeerInFlight.Load() > 0, true)
}
