package hitrate_test

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"
	"testing"
	"time"

	"roost/internal/core"
	"roost/internal/core/mono"
	"roost/internal/plan/tables/place"
	"roost/internal/traffic/observe/hitrate"
	"roost/internal/traffic/pick"
)

// world simulates a balancer without sockets, in virtual time. It keeps an exact count to compare with the tracker's.
type world struct {
	t        testing.TB
	tracker  *hitrate.Tracker
	snapshot *core.Snapshot
	input    place.Input
	route    core.Route
	rnd      *rand.Rand
	now, due mono.Time
	gap      time.Duration // between two requests
	takes    time.Duration
	name     []byte

	servedBy   []uint16 // for each key, a bit for each node. Keys beyond it are not counted
	home, cold int
	before     hitrate.Counts
}

func newWorld(t testing.TB, nodes, keys int) *world {
	w := &world{t: t, tracker: hitrate.New(), rnd: rand.New(rand.NewPCG(1, 2)), now: 1.7e18, gap: 50 * time.Microsecond, takes: time.Millisecond,
		servedBy: make([]uint16, keys), snapshot: &core.Snapshot{Pools: []core.PoolView{{ID: "web", Live: new(core.PoolLive)}}},
		input: place.Input{Pool: "web", Hash: place.HashFor("test"), Policy: core.Policy{Homes: 3, WalkFloor: 4}}}
	for range nodes {
		w.listNode()
	}
	w.build()
	return w
}

func (w *world) listNode() {
	id := fmt.Sprintf("n%03d", len(w.input.Nodes))
	w.input.Nodes = append(w.input.Nodes, core.Node{ID: core.NodeID(id), Addr: id + ":80", Weight: core.WeightOne})
}

func (w *world) pool() *core.PoolView { return &w.snapshot.Pools[w.route.Pool] }

func (w *world) change(change func(*core.PoolView)) {
	w.collect()
	w.snapshot = &core.Snapshot{Pools: slices.Clone(w.snapshot.Pools)}
	p := w.pool()
	p.Nodes = slices.Clone(p.Nodes)
	change(p)
	p.Seal()
}

// build builds a new table from w.input, and makes all nodes healthy.
func (w *world) build() {
	w.change(func(p *core.PoolView) {
		table, err := place.Build(p.Table, w.input)
		if err != nil {
			w.t.Fatal(err)
		}
		p.Table = table
		p.Nodes = nil
		for _, n := range table.Roster {
			if n.Closed {
				n.Weight = 0
			}
			p.Nodes = append(p.Nodes, core.NodeView{ID: n.ID, EffectiveWeight: n.Weight, Live: new(core.Live)})
		}
	})
}

func (w *world) kill(node int) {
	w.change(func(p *core.PoolView) {
		p.Nodes[node].EffectiveWeight = 0
		p.Nodes[node].Health = core.Unhealthy
	})
}

func (w *world) addPools(n int) {
	w.change(func(p *core.PoolView) {
		for i := range n {
			other := *p
			other.ID = core.PoolID("pool-" + strconv.Itoa(i))
			other.Live = new(core.PoolLive)
			w.snapshot.Pools = append(w.snapshot.Pools, other)
		}
	})
}

func (w *world) collect() { w.due = w.now.Add(w.tracker.Collect(w.snapshot, w.now)) }

func (w *world) pass(d time.Duration) {
	end := w.now.Add(d)
	for w.due <= end {
		w.now = w.due
		w.collect()
	}
	w.now = end
}

func (w *world) attempt(key int) (core.Attempt, core.Record) {
	name := strconv.AppendInt(slices.Grow(w.name, 8), int64(key), 10)
	w.name = name[:len(w.name)]
	a, obstacle := pick.Begin(w.pool(), &core.Key{Hash: w.input.Hash.Sum(name)}, new(pick.Request), 0, w.now)
	if obstacle != core.NoObstacle {
		w.t.Fatalf("Begin for key %d refused with %v, want a node", key, obstacle)
	}
	pick.Release(&a)
	return a, core.Record{Route: &w.route, Key: name, Nanos: int64(w.takes)}
}

func (w *world) request(key int) core.NodeRef {
	a, r := w.attempt(key)
	w.tracker.Observe(&a, &r, w.rnd.Uint64(), w.now)
	if key < len(w.servedBy) {
		if w.servedBy[key]&(1<<a.Node) != 0 {
			w.home++
		} else if w.servedBy[key] != 0 {
			w.cold++
		}
		w.servedBy[key] |= 1 << a.Node
	}
	w.pass(w.gap)
	return a.Node
}

// round sends one request for each key, and returns how many each node got.
func (w *world) round(keys int) []float64 {
	got := make([]float64, len(w.pool().Nodes))
	for key := range keys {
		got[w.request(key)]++
	}
	return got
}

// counts returns the tracker's counts since the previous call.
func (w *world) counts() hitrate.Counts {
	w.collect()
	c := w.tracker.Counts(w.pool().ID)
	b := w.before
	w.before = c
	w.home = 0
	w.cold = 0
	return hitrate.Counts{Home: c.Home - b.Home, Busy: c.Busy - b.Busy, Gone: c.Gone - b.Gone, Moved: c.Moved - b.Moved, First: c.First - b.First, Sampled: c.Sampled}
}

func (w *world) wantCounts(want hitrate.Counts) {
	w.t.Helper()
	if got := w.counts(); got != want {
		w.t.Errorf("Counts since the last check = %+v, want %+v", got, want)
	}
}

// shares returns the tracked and the exact percentage of requests that came home since the previous call.
func (w *world) shares() (tracked, exact float64) {
	exact = 100 * float64(w.home) / float64(w.home+w.cold)
	c := w.counts()
	return 100 * c.Home / (c.Home + c.Busy + c.Gone + c.Moved), exact
}

func (w *world) report() hitrate.Report {
	w.collect()
	return w.tracker.Report(w.pool(), w.now)
}
