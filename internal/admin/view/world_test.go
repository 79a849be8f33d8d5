package view

import (
	"context"
	"fmt"
	"io"
	"iter"
	"maps"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"roost/internal/admin/api"
	"roost/internal/core"
	"roost/internal/core/mono"
	"roost/internal/traffic/observe/hitrate"
)

// world is a fake balancer, including the tracker of warm keys.
type world struct {
	*Monitor
	t        *testing.T
	current  atomic.Pointer[core.Snapshot]
	status   core.Status
	settings core.Admin
	events   []api.Event
	outcomes map[core.PoolID]*core.Outcomes
	keys     tracker
	routes   map[[2]string][2]uint64 // requests and failures, by listener and route
	refusals map[[2]string]uint64    // by listener and code
	output   string                  // of every service
}

func (w *world) Outcomes(id core.PoolID) core.Outcomes { return *w.outcomes[id] }

func (w *world) EachRoute(f func(listener, route string, requests, failed uint64)) {
	for at, n := range w.routes {
		f(at[0], at[1], n[0], n[1])
	}
}

func (w *world) EachRefusal(f func(listener, code string, n uint64)) {
	for at, n := range w.refusals {
		f(at[0], at[1], n)
	}
}

func (w *world) described() core.Status {
	s := w.status
	w.Describe(&s)
	return s
}

func (w *world) request(listener, route string, requests, failed uint64) {
	n := w.routes[[2]string{listener, route}]
	w.routes[[2]string{listener, route}] = [2]uint64{n[0] + requests, n[1] + failed}
}

type tracker struct {
	counts  hitrate.Counts
	report  hitrate.Report
	sample  map[core.KeyHash]float64
	reports int
	failing []hitrate.FailingKey
}

func (*tracker) Collect(*core.Snapshot, mono.Time) time.Duration       { return time.Second }
func (k *tracker) Failing(core.PoolID, mono.Time) []hitrate.FailingKey { return k.failing }
func (k *tracker) KeylessRoutes(mono.Time) []hitrate.KeylessRoute      { return nil }
func (k *tracker) SplitKeys(core.PoolID, mono.Time) int                { return 0 }
func (k *tracker) Busiest(core.PoolID) []hitrate.BusyKey               { return k.report.Busiest }
func (k *tracker) Counts(core.PoolID) hitrate.Counts                   { return k.counts }
func (k *tracker) Report(*core.PoolView, mono.Time) hitrate.Report     { k.reports++; return k.report }
func (k *tracker) Keys(core.PoolID) iter.Seq2[core.KeyHash, float64]   { return maps.All(k.sample) }

// inWorld runs a test in virtual time, with pools p0, p1… of healthy nodes n0, n1… Every key has the homes n0 and n1.
func inWorld(t *testing.T, pools, nodes int, test func(*testing.T, *world)) {
	synctest.Test(t, func(t *testing.T) {
		w := &world{t: t, outcomes: map[core.PoolID]*core.Outcomes{}, status: core.Status{Ready: true, Reload: core.ReloadStatus{OK: true}},
			routes: map[[2]string][2]uint64{}, refusals: map[[2]string]uint64{}}
		s := &core.Snapshot{}
		table := &core.Table{SlotBits: 1, Pages: []*core.Page{{}}, Policy: core.Policy{Homes: 2}, Stride: []uint32{1}}
		table.Pages[0].Rows[0] = core.Row{0, 1, 2, core.NoNode, core.NoNode, core.NoNode, core.NoNode, core.NoNode}
		for i := range nodes {
			table.Roster = append(table.Roster, core.RosterNode{ID: core.NodeID(fmt.Sprint("n", i)), Weight: core.WeightOne})
		}
		for i := range pools {
			id := core.PoolID(fmt.Sprint("p", i))
			pool := core.PoolView{ID: id, Table: table, Live: new(core.PoolLive)}
			status := core.PoolStatus{ID: id}
			for _, n := range table.Roster {
				pool.Nodes = append(pool.Nodes, core.NodeView{ID: n.ID, EffectiveWeight: n.Weight, Live: new(core.Live)})
				status.Nodes = append(status.Nodes, core.NodeStatus{ID: n.ID, Address: "10.0.100.100:8080", Health: "healthy", AdminState: "up", Since: time.Now().UTC()})
			}
			pool.Seal()
			s.Pools = append(s.Pools, pool)
			w.status.Pools = append(w.status.Pools, status)
			w.outcomes[id] = new(core.Outcomes)
		}
		w.current.Store(s)
		w.keys.report.Nodes = make([]hitrate.NodeKeys, nodes)
		w.Monitor = New(Options{Snapshot: &w.current, Warm: &w.keys, Status: w.described,
			Settings: func() core.Admin { return w.settings }, Events: func(int) []api.Event { return w.events },
			Counters: w, Lookups: func() []core.SourceStatus { return nil },
			Services: func(context.Context) ([]core.ServiceStatus, error) { return w.status.Services, nil },
			ServiceLogs: func(_ context.Context, _ core.ServiceID, _ int, _ bool, to io.Writer) error {
				_, err := io.WriteString(to, w.output)
				return err
			}})
		test(t, w)
	})
}

// pass advances the clock and ticks once a second, as Run does. It calls the given functions before each tick.
func (w *world) pass(seconds int, each ...func()) {
	for range seconds {
		for _, f := range each {
			f()
		}
		time.Sleep(time.Second)
		w.tick(time.Now())
	}
}

func (w *world) pool(i int) *core.PoolView { return &w.current.Load().Pools[i] }

func (w *world) serve(pool, node int, requests, errors uint64, took time.Duration) {
	live, o := w.pool(pool).Nodes[node].Live, w.outcomes[w.pool(pool).ID]
	live.Requests.Add(requests)
	live.Errors.Add(errors)
	for range min(requests, 100) {
		live.Latency.Add(int64(took))
	}
	o.Served = o.Served + requests
	o.Failed = o.Failed + errors
}

func (w *world) judge(pool, node int, verdict core.Health, reason string) {
	n := &w.status.Pools[pool].Nodes[node]
	n.Health = verdict.String()
	n.Reason = reason
	n.Since = time.Now().UTC()
}

// move records a move in which every node in to receives each keys.
func (w *world) move(cause hitrate.Cause, node core.NodeID, each float64, to ...core.NodeID) {
	m := hitrate.Move{First: mono.Now(), Last: mono.Now(), Cause: cause, Node: node, Keys: each * float64(len(to))}
	for _, id := range to {
		m.To = append(m.To, hitrate.Share{Node: id, Keys: each})
	}
	m.From = []hitrate.Share{{Node: node, Keys: m.Keys}}
	w.keys.report.Moves = append([]hitrate.Move{m}, w.keys.report.Moves...)
}

func (w *world) look(pool core.PoolID) *api.View { return w.show(api.Screen{Pool: pool}) }

func (w *world) show(screen api.Screen) *api.View {
	w.t.Helper()
	v, err := w.View(screen)
	if err != nil {
		w.t.Fatal(err)
	}
	return v
}

// watch subscribes to a pool's view. next blocks until the next tick, unless one has occurred since the last call.
func (w *world) watch(pool core.PoolID) (next func() (string, []byte, bool), stop func()) {
	return w.watchScreen(api.Screen{Pool: pool})
}

func (w *world) watchScreen(screen api.Screen) (next func() (string, []byte, bool), stop func()) {
	events, err := w.Follow(w.t.Context(), screen)
	if err != nil {
		w.t.Fatal(err)
	}
	next, stop = iter.Pull2(events)
	w.t.Cleanup(stop)
	return next, stop
}
