package view

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math/rand/v2"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"roost/internal/admin/api"
	"roost/internal/core"
	"roost/internal/traffic/observe/hitrate"
)

// randomize gives a node random traffic and figures.
func (w *world) randomize(r *rand.Rand, node int) {
	w.serve(0, node, 50+r.Uint64N(500), r.Uint64N(2), time.Duration(1+r.IntN(200))*time.Millisecond)
	w.keys.report.Nodes[node] = hitrate.NodeKeys{Warm: 2000 * r.Float64(), MovedHere: 100 * r.Float64(), Left: 100 * r.Float64()}
	n := &w.status.Pools[0].Nodes[node]
	n.InFlight, n.Connections = r.Int64N(50), r.Int64N(100)
}

func TestApplyingChangesReproducesTheView(t *testing.T) {
	for seed := range uint64(10) {
		inWorld(t, 2, 5, func(t *testing.T, w *world) {
			r := rand.New(rand.NewPCG(seed, 0))
			got := new(api.View)
			changes := 0
			w.status.Listeners = []core.ListenerStatus{{Name: "web"}}
			w.status.Services = []core.ServiceStatus{{ID: "shop", Address: ":81"}}
			screen := []api.Screen{{Pool: "p0"}, {Pool: "p0"}, {Overview: true}, {Service: "shop"}}[seed%4]
			next, _ := w.watchScreen(screen)
			mutations := []func(){
				func() { w.request("web", "", r.Uint64N(100)+1, r.Uint64N(2)) },
				func() { w.output, w.status.Services[0].Problem = w.output+"a line\n", strings.Repeat("!", r.IntN(2)) },
				func() {
					w.status.Pools[0].Moves = &core.MovesStatus{Connections: 1 + r.IntN(9), Nodes: []core.NodeLoad{{ID: "n1", Open: r.IntN(9), Share: 4, Groups: 2}}}
				},
				func() { w.randomize(r, r.IntN(5)) },
				func() { w.keys.report.Nodes[r.IntN(5)] = hitrate.NodeKeys{} },
				func() { w.judge(r.IntN(2), r.IntN(5), core.Health(r.IntN(4)), strings.Repeat("<\n", r.IntN(2))) },
				func() {
					w.keys.counts.Home++
					w.keys.counts.Busy += r.Float64()
					w.keys.counts.Sampled = r.IntN(2) == 0
				},
				func() { w.move(hitrate.Failed, "n1", 5, "n0", "n2") },
				func() {
					w.keys.report.Moves = nil
					w.keys.report.Busiest = nil
					w.events = nil
				},
				func() {
					w.keys.report.Busiest = []hitrate.BusyKey{{Name: "k", Secret: r.IntN(2) == 0, Rate: r.Float64()}}
				},
				func() { w.events = append(w.events, api.Event{Message: "listening"}) },
				func() { w.status.Pools[0].Nodes[4].ID = core.NodeID(fmt.Sprint("n", 4+r.IntN(2))) },
				func() { w.pass(r.IntN(3)) }, // the viewer falls behind
			}
			for range 150 {
				name, data, _ := next()
				var err error
				if name == api.EventView {
					got = new(api.View)
					err = json.Unmarshal(data, got)
				} else {
					changes = changes + 1
					err = got.Apply(data)
				}
				if want := w.show(screen); err != nil || !reflect.DeepEqual(got, want) || strings.Contains(string(data), "null") {
					t.Fatalf("seed %d: view after the event %s (error %v), which must not contain null:\n got %+v\nwant %+v", seed, data, err, got, want)
				}
				w.pass(1, mutations[r.IntN(len(mutations))], mutations[r.IntN(len(mutations))])
			}
			if changes < 75 {
				t.Errorf("%d of 150 events were changes, want at least 75", changes)
			}
		})
	}
}

func TestAViewerOfAThousandBusyNodesGetsAtMost50KBASecond(t *testing.T) {
	inWorld(t, 1, 1000, func(t *testing.T, w *world) {
		r := rand.New(rand.NewPCG(1, 2))
		time.Sleep(time.Hour) // for a history of full length
		w.move(hitrate.Failed, "n7", 3, slices.Repeat([]core.NodeID{"n100"}, 300)...)
		everything := func() {
			for i := range 1000 {
				w.randomize(r, i)
			}
			w.keys.counts.Home += 1e5
			w.keys.report.Moves[0].Keys++
			w.keys.report.Busiest = slices.Repeat([]hitrate.BusyKey{{Name: "organisation/function", Rate: 1e4 * r.Float64(), Busy: r.Float64()}}, 256)
		}
		w.pass(11, everything)
		next, _ := w.watch("p0")
		_, first, _ := next()
		most := 0
		for range 5 {
			w.pass(1, everything)
			name, data, _ := next()
			var c api.ViewChange
			if json.Unmarshal(data, &c); len(c.Figures) != 1000 {
				t.Fatalf("got a %s event with figures for %d nodes, want a change with 1000", name, len(c.Figures))
			}
			most = max(most, len("event: change\ndata: \n\n")+len(data))
		}
		if t.Logf("%d bytes at first, then %d a second", len(first), most); most > 50_000 {
			t.Errorf("the largest change has %d bytes, want at most 50000", most)
		}
	})
}

func TestViewsAreSharedAndBuiltOnlyForViewers(t *testing.T) {
	inWorld(t, 1, 3, func(t *testing.T, w *world) {
		w.pass(5)
		one, stopOne := w.watch("p0")
		other, stopOther := w.watch("")
		for range 3 {
			_, a, _ := one()
			if _, b, _ := other(); &a[0] != &b[0] {
				t.Error("two viewers of one screen got separately encoded events, want one shared buffer")
			}
			w.pass(1)
		}
		stopOne()
		stopOther()
		if w.pass(5); w.keys.reports != 4 {
			t.Errorf("%d views were made, want 4", w.keys.reports)
		}
	})
}

func TestStreamFollowsFirstPoolUntilItIsRemoved(t *testing.T) {
	inWorld(t, 1, 3, func(t *testing.T, w *world) {
		s := w.current.Swap(nil)
		next, _ := w.watch("")
		if _, data, _ := next(); !strings.Contains(string(data), "has no pools") || strings.Contains(string(data), "null") {
			t.Errorf("view without pools = %s, want \"has no pools\" and no null", data)
		}
		w.pass(1, func() { w.current.Store(s) })
		if name, data, _ := next(); name != api.EventView || !strings.Contains(string(data), `"pool":"p0"`) {
			t.Errorf("event after a pool was added = %s %s, want a full view of p0", name, data)
		}
		w.pass(1, func() { w.current.Store(nil) })
		if _, data, ok := next(); ok {
			t.Errorf("the stream sent %s after its pool was removed, want it to end", data)
		}
		_, err := w.Follow(t.Context(), api.Screen{Pool: "p0"})
		if c, ok := errors.AsType[*core.ChangeError](err); !ok || c.Code != core.CodeNoPool {
			t.Errorf("Follow of a removed pool = %v, want the code %s", err, core.CodeNoPool)
		}
	})
}

func TestRunSendsEverySecondWhenIdle(t *testing.T) {
	inWorld(t, 1, 3, func(t *testing.T, w *world) {
		ctx, cancel := context.WithTimeout(t.Context(), 2500*time.Millisecond)
		defer cancel()
		go w.Run(ctx)
		var names []string
		events, _ := w.Follow(ctx, api.Screen{Pool: "p0"})
		for name := range events {
			names = append(names, name)
		}
		if !slices.Equal(names, []string{"view", "change", "change"}) {
			t.Errorf("events in 2.5 idle seconds = %v, want a view and two changes", names)
		}
	})
}
