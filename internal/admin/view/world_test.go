package view

import (
	"context"
	"fmt"
	"io"
	"iter"
	"maps"
	"sync/atomic"
	"testing"
	"time"

	"roost"
	"roost/internal/admin/api"
	"roost/internal/machine/clocktest"
	"roost/internal/traffic/warm"
)

// world is a balancer made of values. It stands in for the tracker, too.
type world struct {
	*Monitor
	t        *testing.T
	current  atomic.Pointer[roost.Snapshot]
	status   roost.Status
	settings roost.Admin
	events   []api.Event
	outcomes map[roost.PoolID]*roost.Outcomes
	keys     tracker
	routes   map[[2]string][2]uint64 // requests and failures, by listener and route
	refusals map[[2]string]uint64    // by listener and code
	output   string                  // of every service
}

func (w *world) Outcomes(id roost.PoolID) roost.Outcomes { return *w.outcomes[id] }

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

func (w *world) described() roost.Status {
	s := w.status
	w.Describe(&s)
	return s
}

func (w *world) request(listener, route string, requests, failed uint64) {
	n := w.routes[[2]string{listener, route}]
	w.routes[[2]string{listener, route}] = [2]uint64{n[0] + requests, n[1] + failed}
}

type tracker struct {
	counts  warm.Counts
	report  warm.Report
	sample  map[roost.KeyHash]float64
	reports int
}

func (*tracker) Collect(*roost.Snapshot, int64) time.Duration          { return time.Second }
func (k *tracker) Counts(roost.PoolID) warm.Counts                     { return k.counts }
func (k *tracker) Report(*roost.PoolView, int64) warm.Report           { k.reports++; return k.report }
func (k *tracker) Keys(roost.PoolID) iter.Seq2[roost.KeyHash, float64] { return maps.All(k.sample) }

// inWorld runs a test in virtual time, with pools p0, p1… of healthy nodes n0, n1… The homes of every key are the first two.
func inWorld(t *testing.T, pools, nodes int, test func(*testing.T, *world)) {
	clocktest.Run(t, func(t *testing.T) {
		w := &world{t: t, outcomes: map[roost.PoolID]*roost.Outcomes{}, status: roost.Status{Ready: true, Reload: roost.ReloadStatus{OK: true}},
			routes: map[[2]string][2]uint64{}, refusals: map[[2]string]uint64{}}
		s, table := &roost.Snapshot{}, &roost.Table{SlotBits: 1, Pages: []*roost.Page{{}}, Policy: roost.Policy{Homes: 2}, Stride: []uint32{1}}
		table.Pages[0].Rows[0] = roost.Row{0, 1, 2, roost.NoNode, roost.NoNode, roost.NoNode, roost.NoNode, roost.NoNode}
		for i := range nodes {
			table.Roster = append(table.Roster, roost.RosterNode{ID: roost.NodeID(fmt.Sprint("n", i)), Share: roost.WeightOne})
		}
		for i := range pools {
			id := roost.PoolID(fmt.Sprint("p", i))
			pool, status := roost.PoolView{ID: id, Table: table, Live: new(roost.PoolLive)}, roost.PoolStatus{ID: id}
			for _, n := range table.Roster {
				pool.Nodes = append(pool.Nodes, roost.NodeView{ID: n.ID, Weight: n.Share, Live: new(roost.Live)})
				status.Nodes = append(status.Nodes, roost.NodeStatus{ID: n.ID, Address: "10.0.100.100:8080", Verdict: "well", Duty: "up", Since: time.Now().UTC()})
			}
			s.Pools, w.status.Pools, w.outcomes[id] = append(s.Pools, pool), append(w.status.Pools, status), new(roost.Outcomes)
		}
		w.current.Store(s)
		w.keys.report.Nodes = make([]warm.NodeKeys, nodes)
		w.Monitor = New(Options{Snapshot: &w.current, Warm: &w.keys, Status: w.described,
			Settings: func() roost.Admin { return w.settings }, Events: func(int) []api.Event { return w.events },
			Counters: w, Lookups: func() []roost.SourceStatus { return nil },
			Services: func(context.Context) ([]roost.ServiceStatus, error) { return w.status.Services, nil },
			ServiceLogs: func(_ context.Context, _ roost.ServiceID, _ int, _ bool, to io.Writer) error {
				_, err := io.WriteString(to, w.output)
				return err
			}})
		test(t, w)
	})
}

// pass lets seconds go by as Run does, and calls each in every one of them.
func (w *world) pass(seconds int, each ...func()) {
	for range seconds {
		for _, f := range each {
			f()
		}
		time.Sleep(time.Second)
		w.tick(time.Now())
	}
}

func (w *world) pool(i int) *roost.PoolView { return &w.current.Load().Pools[i] }

func (w *world) serve(pool, node int, requests, errors uint64, took time.Duration) {
	live, o := w.pool(pool).Nodes[node].Live, w.outcomes[w.pool(pool).ID]
	live.Requests.Add(requests)
	live.Errors.Add(errors)
	for range min(requests, 100) {
		live.Latency.Add(int64(took))
	}
	o.Served, o.Failed = o.Served+requests, o.Failed+errors
}

func (w *world) judge(pool, node int, verdict roost.Verdict, reason string) {
	n := &w.status.Pools[pool].Nodes[node]
	n.Verdict, n.Reason, n.Since = verdict.String(), reason, time.Now().UTC()
}

// move adds a move in which each of to takes so many keys.
func (w *world) move(cause warm.Cause, node roost.NodeID, each float64, to ...roost.NodeID) {
	m := warm.Move{First: time.Now().UnixNano(), Last: time.Now().UnixNano(), Cause: cause, Node: node, Keys: each * float64(len(to))}
	for _, id := range to {
		m.To = append(m.To, warm.Share{Node: id, Keys: each})
	}
	m.From = []warm.Share{{Node: node, Keys: m.Keys}}
	w.keys.report.Moves = append([]warm.Move{m}, w.keys.report.Moves...)
}

func (w *world) look(pool roost.PoolID) *api.View { return w.show(api.Screen{Pool: pool}) }

func (w *world) show(screen api.Screen) *api.View {
	w.t.Helper()
	v, err := w.View(screen)
	if err != nil {
		w.t.Fatal(err)
	}
	return v
}

// watch returns a viewer. next waits unless a second has passed.
func (w *world) watch(pool roost.PoolID) (next func() (string, []byte, bool), stop func()) {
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
