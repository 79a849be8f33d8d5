package engine

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"roost/internal/core"
	"roost/internal/plan/tables/place"
)

func TestFullStrayQueueKeepsTheFirstKeys(t *testing.T) {
	q := newStrayQueue(&core.PoolView{Table: &core.Table{}})
	rnd := rand.New(rand.NewPCG(1, 1))
	var want, got []int
	for range 5 * maxQueuedStrays {
		k := core.KeyHash(rnd.Uint64())
		if want = append(want, bucketOf(k)); q.wants(k) {
			q.add(stray{key: k})
		}
	}
	for _, bucket := range q.buckets[q.from:q.to] {
		for _, s := range bucket {
			got = append(got, bucketOf(s.key))
		}
	}
	if slices.Sort(want); !slices.Equal(got, want[:maxQueuedStrays]) {
		t.Errorf("the full queue has %d strays up to bucket %d, want %d up to %d", len(got), got[len(got)-1], maxQueuedStrays, want[maxQueuedStrays-1])
	}
}

// An operation is one turn's share of the search over a million tunnels in 50,000 groups. Moves are paused, so strays stay.
func BenchmarkSearchOfAMillion(b *testing.B) {
	for _, percent := range []int{0, 20, 100} {
		b.Run(fmt.Sprint(percent, "% strays"), func(b *testing.B) {
			in := place.Input{Pool: "fleet", Hash: place.HashFor("test"), Policy: core.Policy{Homes: 1, Owner: core.Available}}
			pool := core.PoolView{ID: "fleet", Live: &core.PoolLive{}, Pace: core.Pace{Rate: 500, Paused: true}}
			l := &loop{longConns: map[*core.Live]*longList{}}
			l.strays = newStraySearch(l, &l.slab, l.longConns)
			for i := range 10 {
				n := core.NodeView{ID: core.NodeID(fmt.Sprint("n", i)), Live: &core.Live{}}
				in.Nodes = append(in.Nodes, core.Node{ID: n.ID, Weight: core.WeightOne})
				pool.Nodes = append(pool.Nodes, n)
				l.longConns[n.Live] = &longList{pool: "fleet", hash: in.Hash}
			}
			table, err := place.Build(nil, in)
			if err != nil {
				b.Fatal(err)
			}
			pool.Table = table
			pool.Settings.Moves.Rate = 500
			pool.Seal()
			snapshot := &core.Snapshot{Pools: []core.PoolView{pool}}
			for i := range 1_000_000 {
				k := in.Hash.Sum(fmt.Append(nil, i%50_000))
				at := table.Owner(nil, k)
				if i%100 < percent {
					at = (at + 1) % 10
				}
				list := l.longConns[pool.Nodes[at].Live]
				list.conns = append(list.conns, l.slab.take().index)
				list.keys = append(list.keys, k)
			}
			var turns []time.Duration
			for b.Loop() {
				l.now = l.now.Add(time.Minute)
				l.strays.connsChanged()
				began := time.Now()
				l.strays.run(snapshot, l.now)
				turns = append(turns, time.Since(began))
			}
			if got := l.strays.lastCount("fleet"); got.Pool != "" && got.Strays != percent*10_000 {
				b.Errorf("the search counted %d strays, want %d", got.Strays, percent*10_000)
			}
			slices.Sort(turns)
			b.ReportMetric(float64(turns[len(turns)*999/1000].Microseconds()), "p99.9-µs")
		})
	}
}
