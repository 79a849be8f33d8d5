package control

import (
	"fmt"
	"maps"
	"math"
	"slices"
	"testing"
	"time"

	"pgregory.net/rapid"

	"roost/internal/core"
	"roost/internal/core/mono"
	"roost/internal/plan/edits/intent"
	"roost/internal/testkit/budgettest"
)

// history runs a world under random events, and checks it against a naive model.
type history struct {
	w         *World
	now       mono.Time
	snap      *core.Snapshot
	facts     *Facts
	last      map[core.PoolID]*core.Table // of each pool, removed pools included
	open      map[nodeAt]*core.Live       // counters of the nodes with requests in flight
	published map[*core.Snapshot]string   // text of each snapshot when it was published

	cfg       *core.Config
	edits     *core.Edits
	listed    []core.Listing
	disk      disk
	inputs    map[core.PoolID]string     // inputs of each pool's last table
	listeners []core.ListenerView        // from the last Listeners action
	used      map[core.ListenerID]string // names of the listeners that this process ever had
}

type nodeAt struct {
	pool core.PoolID
	node core.NodeID
}

// step feeds one event to the world, and checks the invariants of a step.
func (l *history) step(t *rapid.T, e Event) (refused error) {
	published := 0
	fresh := map[*core.Table]bool{}
	for _, a := range l.w.Step(l.now, e) {
		switch a := a.(type) {
		case Listeners:
			if published > 0 {
				t.Fatal("the Listeners action came after Publish, want it before")
			}
			l.listeners = a.Views
		case Keep:
			if l.disk.manifest != nil && a.Epoch.Compare(l.disk.manifest.Epoch) <= 0 {
				t.Fatalf("Keep has epoch %v after %v, want a later one", a.Epoch, l.disk.manifest.Epoch)
			}
			l.disk.keep(a.Manifest, a.Tables)
			for id := range a.Manifest.Tables {
				if l.disk.table(id) == nil {
					t.Fatalf("pool %s: the stored manifest names a table that was never stored", id)
				}
			}
		case Publish:
			for i := range a.Pools {
				if before := l.view(a.Pools[i].ID); before == nil || before.Table != a.Pools[i].Table {
					fresh[a.Pools[i].Table] = true
				}
			}
			if published++; l.snap != nil && a.Seq <= l.snap.Seq {
				t.Fatalf("snapshot has Seq %d after %d, want a higher one", a.Seq, l.snap.Seq)
			}
			l.checkSnapshot(t, a.Snapshot)
		case Show:
			l.facts = a.Facts
			l.checkStatus(t, a.Facts.Status(l.now))
		case Refuse:
			refused = a.Err
		}
	}
	if published > 1 {
		t.Fatalf("one step published %d snapshots, want at most 1", published)
	}
	for table := range fresh {
		if l.disk.table(table.Pool) != table {
			t.Fatalf("pool %s: a table was published but not stored", table.Pool)
		}
	}
	if l.snap != nil && (l.facts == nil || l.facts.status.Snapshot != l.snap.Seq) {
		t.Fatalf("snapshot %d was published without a Show action for it", l.snap.Seq)
	}
	return refused
}

// checkSnapshot checks a snapshot by itself and against its predecessor.
func (l *history) checkSnapshot(t *rapid.T, s *core.Snapshot) {
	if len(s.PoolRefs) != len(s.Pools) || s.Pool("no such pool") != nil {
		t.Fatalf("PoolRefs = %v, want exactly the %d pools of the snapshot", s.PoolRefs, len(s.Pools))
	}
	for i := range s.Pools {
		p := &s.Pools[i]
		if s.Pool(p.ID) != p {
			t.Fatalf("PoolRefs = %v, want pool %s at %d", s.PoolRefs, p.ID, i)
		}
		l.checkPool(t, p)
		last, known := l.last[p.ID]
		before := l.view(p.ID)
		if known {
			switch c, same := p.Table.Epoch.Compare(last.Epoch), p.Table.Digest == last.Digest; {
			case same && c != 0:
				t.Fatalf("pool %s: the epoch of an unchanged table went from %v to %v", p.ID, last.Epoch, p.Table.Epoch)
			case !same && c <= 0:
				t.Fatalf("pool %s: a new table has epoch %v after %v, want a later one", p.ID, p.Table.Epoch, last.Epoch)
			}
		}
		l.last[p.ID] = p.Table
		if before != nil && before.Liveness != p.Liveness && (slices.Equal(before.Liveness.Dead, p.Liveness.Dead) || before.Liveness.Rev >= p.Liveness.Rev) {
			t.Fatalf("pool %s: liveness %+v was replaced by %+v, want other dead nodes and a higher Rev", p.ID, *before.Liveness, *p.Liveness)
		}
		if before != nil && len(p.Nodes) > 0 && slices.Equal(before.Nodes, p.Nodes) && &before.Nodes[0] != &p.Nodes[0] {
			t.Fatalf("pool %s: unchanged nodes were copied, want the slice shared with the previous snapshot", p.ID)
		}
	}
	l.checkMerged(t, s)
	l.checkListeners(t, s)
	l.snap = s
	l.published[s] = fmt.Sprint(text(s))
}

// checkMerged compares the nodes of a snapshot with the merged configuration, edits and listings.
func (l *history) checkMerged(t *rapid.T, s *core.Snapshot) {
	merged, _ := intent.Merge(l.cfg, l.edits, l.listed, new(World).overdueAt(l.now))
	if len(merged) != len(s.Pools) {
		t.Fatalf("the snapshot has %d pools, want %d", len(s.Pools), len(merged))
	}
	for i := range merged {
		l.inputs[merged[i].ID] = describeInputs(&merged[i])
		listed := map[core.NodeID]*core.Node{}
		for j := range merged[i].Intent.Nodes {
			listed[merged[i].Intent.Nodes[j].ID] = &merged[i].Intent.Nodes[j]
		}
		seen := 0
		for _, n := range s.Pools[i].Nodes {
			c := listed[n.ID]
			switch {
			case c == nil && (n.Cut || n.AdminState != core.AdminDown || n.EffectiveWeight != 0):
				t.Fatalf("pool %s: unlisted node %s is %+v; want it down, with weight 0, and not cut", merged[i].ID, n.ID, n)
			case c == nil:
			case n.Addr != c.Addr || n.AdminState != core.AdminStateOf(c.Holds) || n.Cut != (n.AdminState == core.AdminDown):
				t.Fatalf("pool %s: node %s is %+v, want the address and state of %+v", merged[i].ID, n.ID, n, c)
			default:
				seen++
			}
		}
		if seen != len(listed) {
			t.Fatalf("pool %s: the snapshot has %d of the listed nodes, want all %d", merged[i].ID, seen, len(listed))
		}
	}
}

// checkListeners compares the listener views with all configurations that this process has had.
func (l *history) checkListeners(t *rapid.T, s *core.Snapshot) {
	if len(s.Listeners) != len(l.listeners) || (len(s.Listeners) > 0 && &s.Listeners[0] != &l.listeners[0]) {
		t.Fatalf("the snapshot has the listeners %+v, want the slice of the last Listeners action, %+v", s.Listeners, l.listeners)
	}
	configured := map[core.ListenerID]*core.Listener{}
	for i := range l.cfg.Listeners {
		c := &l.cfg.Listeners[i]
		configured[c.ID] = c
		l.used[c.ID] = c.Name
	}
	for i := range s.Listeners {
		v := &s.Listeners[i]
		id := core.ListenerID(i)
		if c := configured[id]; v.Name != l.used[id] || v.Retired != (c == nil && v.Name != "") || (c != nil && !slices.Equal(v.Routes, c.Routes)) {
			t.Fatalf("listener %d is %+v, want the name %q and to match its configuration %+v (retired if nil)", id, v, l.used[id], c)
		}
		for _, r := range v.Routes {
			if int(r.Pool) >= len(s.Pools) || s.Pools[r.Pool].ID != r.PoolID {
				t.Fatalf("listener %d: a route to pool %s has the index %d, which is not that pool", id, r.PoolID, r.Pool)
			}
		}
	}
}

func (l *history) view(id core.PoolID) *core.PoolView {
	if l.snap == nil {
		return nil
	}
	if i := slices.IndexFunc(l.snap.Pools, func(p core.PoolView) bool { return p.ID == id }); i >= 0 {
		return &l.snap.Pools[i]
	}
	return nil
}

func (l *history) checkPool(t *rapid.T, p *core.PoolView) {
	if p.Live == nil || p.Liveness == nil || len(p.Nodes) != len(p.Table.Roster) || p.Table.Epoch.IsZero() {
		t.Fatalf("pool %s: incomplete view; want counters, liveness, an epoch, and a node for each roster entry", p.ID)
	}
	var weight uint64
	takers := 0
	for i := range p.Nodes {
		n := &p.Nodes[i]
		r := &p.Table.Roster[i]
		withheld := n.Phase == core.PhaseStarting && p.ActiveNodes > 0 && l.w.poolOf(p.ID).allNodes[n.ID].withheld
		switch {
		case n.ID != r.ID || n.Live == nil:
			t.Fatalf("pool %s: node %d is %s, want %s as in the roster, with live counters", p.ID, i, n.ID, r.ID)
		case (withheld || n.Health == core.Unhealthy || r.Closed || r.Weight == 0) != (n.EffectiveWeight == 0):
			t.Fatalf("pool %s: node %s is %v, share %d, closed %v, and has weight %d; want 0 exactly if it is withheld, unhealthy, removed or closed",
				p.ID, n.ID, n.Health, r.Weight, r.Closed, n.EffectiveWeight)
		case n.EffectiveWeight > r.Weight:
			t.Fatalf("pool %s: node %s has weight %d, want at most its share %d", p.ID, n.ID, n.EffectiveWeight, r.Weight)
		case p.Liveness.IsDead(core.NodeRef(i)) && n.Health != core.Unhealthy:
			t.Fatalf("pool %s: dead node %s has health %v, want %v", p.ID, n.ID, n.Health, core.Unhealthy)
		}
		if held := l.open[nodeAt{p.ID, n.ID}]; held != nil && held != n.Live {
			t.Fatalf("pool %s: node %s lost its live counters with requests in flight", p.ID, n.ID)
		}
		if n.EffectiveWeight > 0 {
			takers++
		}
		weight += uint64(n.EffectiveWeight)
	}
	if weight != p.EffectiveWeight || takers != p.ActiveNodes {
		t.Fatalf("pool %s: Weight %d and ActiveNodes %d, want the sums over its nodes, %d and %d", p.ID, p.EffectiveWeight, p.ActiveNodes, weight, takers)
	}
}

// checkStatus compares a status with its snapshot.
func (l *history) checkStatus(t *rapid.T, s core.Status) {
	if s.Snapshot != l.snap.Seq || len(s.Pools) != len(l.snap.Pools) {
		t.Fatalf("the status has snapshot %d with %d pools, want the published %d with %d", s.Snapshot, len(s.Pools), l.snap.Seq, len(l.snap.Pools))
	}
	for i, p := range s.Pools {
		v := &l.snap.Pools[i]
		slots := 0
		effective := 0.0
		inFlight := int64(0)
		for _, n := range p.Nodes {
			slots = slots + n.Slots
			effective = effective + n.Effective
			inFlight = inFlight + n.InFlight
		}
		if (len(p.Nodes) > 0 && v.EffectiveWeight > 0 && slots != v.Table.Slots()) || int64(effective*core.WeightOne+0.5) != int64(v.EffectiveWeight) || inFlight > p.InFlight ||
			p.Panic != (v.ActiveNodes == 0 && slices.ContainsFunc(v.Table.Roster, func(r core.RosterNode) bool { return r.Weight > 0 && !r.Closed })) {
			t.Fatalf("the slots, weights, requests in flight or panic flag of status %+v do not match the pool %+v", p, v)
		}
	}
}

// text formats a snapshot without the values of its live counters.
func text(s *core.Snapshot) (lines []string) {
	lines = append(lines, fmt.Sprint(s.Seq, s.Config, len(s.Listeners)))
	for i := range s.Pools {
		p := &s.Pools[i]
		lines = append(lines, fmt.Sprint(p.ID, p.Table.Epoch, p.Table.Digest, *p.Liveness, p.EffectiveWeight, p.ActiveNodes, p.Nodes))
	}
	return lines
}

// drawConfig draws from small sets, so that names recur.
func drawConfig(t *rapid.T) *core.Config {
	cfg := &core.Config{Cluster: "test", Digest: core.Digest{rapid.Byte().Draw(t, "digest")}}
	for _, id := range rapid.SliceOfNDistinct(rapid.SampledFrom([]core.PoolID{"p", "q", "r"}), 0, 3, rapid.ID).Draw(t, "pools") {
		p := core.Pool{ID: id, Intent: core.Intent{Policy: core.Policy{Homes: rapid.Uint8Range(1, 3).Draw(t, "homes"), WalkFloor: 4}},
			Health: core.HealthSettings{Kind: rapid.SampledFrom([]core.HealthKind{core.HealthTCP, core.HealthNone}).Draw(t, "kind"),
				Interval: time.Second, Timeout: time.Second, Rise: rapid.IntRange(1, 2).Draw(t, "rise"), Fall: rapid.IntRange(1, 3).Draw(t, "fall"),
				SlowStart: rapid.SampledFrom([]time.Duration{0, 2 * time.Second}).Draw(t, "slow start"), Burst: rapid.IntRange(0, 3).Draw(t, "burst"), Eject: time.Second}}
		for _, n := range rapid.SliceOfNDistinct(rapid.SampledFrom(nodeIDs), 0, len(nodeIDs), rapid.ID).Draw(t, "nodes") {
			node := core.Node{ID: n, Addr: fmt.Sprintf("%s:%d", n, rapid.IntRange(80, 81).Draw(t, "port")),
				Weight: rapid.SampledFrom([]uint32{1, 500, 1000, 3000}).Draw(t, "weight")}
			if kind := rapid.SampledFrom([]core.HoldKind{0, 0, 0, core.Draining, core.Down}).Draw(t, "hold"); kind != 0 {
				node.Holds = []core.Hold{{Kind: kind, Cause: "operator"}}
			}
			p.Intent.Nodes = append(p.Intent.Nodes, node)
		}
		if len(p.Intent.Nodes) > 0 && rapid.Bool().Draw(t, "pin") {
			p.Intent.Pins = []core.PinIntent{{Key: "k", Nodes: []core.NodeID{p.Intent.Nodes[0].ID}}}
		}
		cfg.Pools = append(cfg.Pools, p)
	}
	for _, id := range rapid.SliceOfNDistinct(rapid.Uint16Range(0, 3), 0, 3, rapid.ID).Draw(t, "listeners") {
		l := core.Listener{ID: core.ListenerID(id), Name: fmt.Sprint("l", rapid.IntRange(0, 9).Draw(t, "name"))}
		for i := range cfg.Pools {
			l.Routes = append(l.Routes, &core.Route{Pool: core.PoolRef(i), PoolID: cfg.Pools[i].ID})
		}
		cfg.Listeners = append(cfg.Listeners, l)
	}
	return cfg
}

// drawChange draws a change whose pool and node may or may not exist.
func (l *history) drawChange(t *rapid.T) core.Change {
	pool := rapid.SampledFrom([]core.PoolID{"p", "q", "r"}).Draw(t, "pool")
	node := rapid.SampledFrom(nodeIDs).Draw(t, "node")
	switch rapid.IntRange(0, 7).Draw(t, "change") {
	case 0:
		return core.AddNode{Pool: pool, Node: core.Node{ID: node, Addr: fmt.Sprintf("%s:%d", node, rapid.IntRange(80, 81).Draw(t, "port")), Weight: core.WeightOne}}
	case 1:
		return core.RemoveNode{Pool: pool, Node: node}
	case 2:
		return core.SetWeight{Pool: pool, Node: node, Weight: rapid.Uint32Range(0, 3).Draw(t, "weight") * 500}
	case 3, 4:
		return core.SetHold{Pool: pool, Node: node, Force: true, Hold: core.Hold{Kind: core.Draining, Since: core.Stamp{Wall: uint64(l.now)},
			Deadline: time.Duration(rapid.IntRange(0, 2000).Draw(t, "deadline")) * time.Millisecond}}
	case 5:
		return core.LiftHold{Pool: pool, Node: node}
	case 6:
		return core.SetPin{Pool: pool, Pin: core.PinIntent{Key: "k", Nodes: []core.NodeID{node}}}
	}
	return core.SetHomes{Pool: pool, Homes: rapid.Uint8Range(0, 4).Draw(t, "homes")}
}

// restart starts a new process with the stored edits and tables.
func (l *history) restart(t *rapid.T) {
	for _, p := range l.w.pools {
		// A rollout is an input too, and is not stored. After a restart, waiting nodes get their shares,
		// and a node loses the excess that only a vacancy allowed.
		h, _ := l.w.handover(l.now, p, p.table)
		if h == nil {
			continue
		}
		keepsExcess := len(h.Vacancies) > 0 && hasOverfullNode(p.table)
		if len(h.Reserved) > 0 || keepsExcess {
			l.inputs[p.conf.ID] += " in a rollout"
		}
	}
	l.w = NewWorld(l.disk.origin(1))
	l.snap = nil
	l.facts = nil
	l.listeners = nil
	l.listed = nil
	l.open = map[nodeAt]*core.Live{}
	l.used = map[core.ListenerID]string{}
	if l.edits != nil {
		l.step(t, Edited{l.edits})
	}
	if l.cfg == nil {
		return
	}
	kept, inputs := l.disk, maps.Clone(l.inputs)
	l.step(t, Configured{l.cfg})
	for i := range l.snap.Pools {
		p := &l.snap.Pools[i]
		if was := kept.table(p.ID); was != nil && inputs[p.ID] == l.inputs[p.ID] && was.Digest != p.Table.Digest {
			t.Fatalf("pool %s: a restart with the same inputs changed the table from %s to %s", p.ID, describeShares(was), describeShares(p.Table))
		}
	}
}

// slotsByNode returns the number of slots that have each node as their first home.
func slotsByNode(table *core.Table) map[core.NodeRef]int {
	slots := map[core.NodeRef]int{}
	for slot := range uint32(table.Slots()) {
		slots[table.Row(slot)[0]]++
	}
	return slots
}

// hasOverfullNode reports whether a node has more slots than place.Build allows outside a handover.
func hasOverfullNode(table *core.Table) bool {
	slots := slotsByNode(table)
	var weights float64
	for ref, n := range table.Roster {
		if n.IsOpen() || slots[core.NodeRef(ref)] > 0 {
			weights += float64(n.Weight)
		}
	}
	for ref, n := range table.Roster {
		share := float64(table.Slots()) * float64(n.Weight) / weights
		if float64(slots[core.NodeRef(ref)]) > math.Ceil(1.05*share)+1 {
			return true
		}
	}
	return false
}

// describeShares formats the roster of a table, and the number of slots of each node.
func describeShares(table *core.Table) string {
	slots := slotsByNode(table)
	var nodes []string
	for ref, n := range table.Roster {
		nodes = append(nodes, fmt.Sprintf("{%s: weight %d, closed %v, %d slots}", n.ID, n.Weight, n.Closed, slots[core.NodeRef(ref)]))
	}
	return fmt.Sprint(nodes)
}

// describeInputs formats the inputs of a pool's table.
func describeInputs(p *core.Pool) string {
	var nodes []string
	for _, n := range p.Intent.Nodes {
		nodes = append(nodes, fmt.Sprint(n.ID, n.Weight, n.Zone, core.AdminStateOf(n.Holds) >= core.AdminDraining))
	}
	slices.Sort(nodes)
	return fmt.Sprint(nodes, p.Intent.Pins, p.Intent.Policy)
}

var nodeIDs = []core.NodeID{"a", "b", "c", "d", "e"}

// pick draws a node of the snapshot.
func (l *history) pick(t *rapid.T) (nodeAt, *core.PoolView, *core.NodeView) {
	if l.snap == nil || len(l.snap.Pools) == 0 {
		t.Skip("no pool")
	}
	p := &l.snap.Pools[rapid.IntRange(0, len(l.snap.Pools)-1).Draw(t, "pool")]
	if len(p.Nodes) == 0 {
		t.Skip("no node")
	}
	n := &p.Nodes[rapid.IntRange(0, len(p.Nodes)-1).Draw(t, "node")]
	return nodeAt{p.ID, n.ID}, p, n
}

func TestAnyOrderOfEventsKeepsTheInvariants(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		l := &history{w: NewWorld(newOrigin(1)), last: map[core.PoolID]*core.Table{}, open: map[nodeAt]*core.Live{}, published: map[*core.Snapshot]string{},
			inputs: map[core.PoolID]string{}, used: map[core.ListenerID]string{}}
		pools := map[core.PoolID]*core.PoolLive{}
		t.Repeat(map[string]func(*rapid.T){
			"configure": func(t *rapid.T) {
				l.cfg = drawConfig(t)
				if err := l.step(t, Configured{l.cfg}); err != nil {
					t.Fatal(err)
				}
			},
			"edit": func(t *rapid.T) {
				if l.cfg == nil {
					t.Skip("no pool")
				}
				next, err := intent.Apply(l.cfg, l.edits, l.listed, l.drawChange(t))
				if err != nil || next == l.edits {
					t.Skip("changes nothing", err)
				}
				l.edits = next
				if err := l.step(t, Edited{next}); err != nil {
					t.Fatal(err)
				}
			},
			"list": func(t *rapid.T) {
				listing := core.Listing{Pool: rapid.SampledFrom([]core.PoolID{"p", "q", "r"}).Draw(t, "pool"),
					Source: core.Source{Kind: rapid.SampledFrom([]string{"lb_nodes", "agent"}).Draw(t, "source")}}
				for _, n := range rapid.SliceOfNDistinct(rapid.SampledFrom(nodeIDs), 0, 3, rapid.ID).Draw(t, "nodes") {
					listing.Nodes = append(listing.Nodes, core.Node{ID: n, Addr: fmt.Sprintf("%s:%d", n, rapid.IntRange(80, 81).Draw(t, "port")), Weight: core.WeightOne})
				}
				l.listed = append(slices.DeleteFunc(slices.Clone(l.listed), func(o core.Listing) bool { return o.Pool == listing.Pool && o.Source == listing.Source }), listing)
				if err := l.step(t, Listed{listing}); err != nil {
					t.Fatal(err)
				}
			},
			"restart": func(t *rapid.T) {
				clear(pools)
				l.restart(t)
			},
			"configure badly": func(t *rapid.T) {
				before := l.snap
				bad := drawConfig(t)
				bad.Pools = append(bad.Pools, core.Pool{ID: "x"}, core.Pool{ID: "x"})
				if err := l.step(t, Configured{bad}); err == nil || l.snap != before {
					t.Fatalf("invalid configuration: error %v, snapshot changed: %v; want an error and no change", err, l.snap != before)
				}
			},
			"probe": func(t *rapid.T) {
				at, _, n := l.pick(t)
				l.step(t, Probed{core.ProbeResult{Pool: at.pool, Node: at.node, Addr: n.Addr, OK: rapid.Bool().Draw(t, "ok"), Reason: "because"}})
			},
			"requests end": func(t *rapid.T) {
				_, _, n := l.pick(t)
				n.Live.Requests.Add(3)
				n.Live.ConnectFail.Add(rapid.Uint64Range(0, 1).Draw(t, "connect"))
				n.Live.Broken.Add(rapid.Uint64Range(0, 1).Draw(t, "broken"))
				n.Live.Errors.Add(rapid.Uint64Range(0, 1).Draw(t, "errors"))
			},
			"a request begins": func(t *rapid.T) {
				at, p, n := l.pick(t)
				n.Live.InFlight.Add(1)
				p.Live.InFlight.Add(1)
				l.open[at], pools[at.pool] = n.Live, p.Live
			},
			"a node's requests end": func(t *rapid.T) {
				if len(l.open) == 0 {
					t.Skip("no requests in flight")
				}
				var all []nodeAt
				for at := range l.open {
					all = append(all, at)
				}
				slices.SortFunc(all, func(a, b nodeAt) int {
					return slices.Compare([]string{string(a.pool), string(a.node)}, []string{string(b.pool), string(b.node)})
				})
				at := rapid.SampledFrom(all).Draw(t, "where")
				pools[at.pool].InFlight.Add(-l.open[at].InFlight.Swap(0))
				delete(l.open, at)
			},
			"time passes": func(t *rapid.T) {
				for range rapid.IntRange(1, 15).Draw(t, "ticks") {
					l.now = l.now.Add(tickEvery)
					l.step(t, Tick{})
				}
			},
		})
		l.settle(t)
		for s, original := range l.published {
			if got := fmt.Sprint(text(s)); got != original {
				t.Fatalf("snapshot %d changed after it was published:\n%s\n%s", s.Seq, original, got)
			}
		}
	})
}

// settle ends all requests, and checks that the world becomes idle and frees removed pools and nodes.
func (l *history) settle(t *rapid.T) {
	for at, live := range l.open {
		live.InFlight.Store(0)
		for _, p := range append(slices.Clone(l.w.pools), l.w.removedPools...) {
			if p.conf.ID == at.pool {
				p.live.InFlight.Store(0)
			}
		}
	}
	for range 100 {
		l.now = l.now.Add(tickEvery)
		l.step(t, Tick{})
	}
	if l.snap == nil {
		return
	}
	rest := l.snap
	l.now = l.now.Add(tickEvery)
	if l.step(t, Tick{}); l.snap != rest {
		t.Fatal("the world still publishes snapshots 10 s after the last event")
	}
	if len(l.w.removedPools) > 0 {
		t.Fatalf("%d removed pools are retained with nothing in flight, want 0", len(l.w.removedPools))
	}
	for i, p := range l.w.pools {
		if len(p.allNodes) != len(p.nodes) {
			t.Fatalf("pool %s retains %d nodes with nothing in flight, want its %d current ones", p.conf.ID, len(p.allNodes), len(p.nodes))
		}
		for j, n := range p.nodes {
			if v := &l.snap.Pools[i].Nodes[j]; v.Health != n.health.State || v.EffectiveWeight != p.weight(l.now, n) {
				t.Fatalf("pool %s: node %s is published as %v with weight %d, want %v with %d", p.conf.ID, n.conf.ID, v.Health, v.EffectiveWeight, n.health.State, p.weight(l.now, n))
			}
		}
	}
}

func TestIdleTickAndProbeDoNotAllocate(t *testing.T) {
	if budgettest.Delegate(t) {
		return
	}
	w := NewWorld(newOrigin(1))
	now := mono.Time(0)
	w.Step(now, Configured{twoNodes(1)})
	var e Event = Probed{core.ProbeResult{Pool: "fn", Node: "a", Addr: "10.0.0.1:80", OK: true}}
	quiet := func() {
		now = now.Add(tickEvery)
		w.Step(now, Tick{})
		w.Step(now, e)
	}
	for range 10 {
		quiet()
	}
	if n := testing.AllocsPerRun(100, quiet); n != 0 {
		t.Errorf("an idle tick and an unchanged probe result allocate %v times, want 0", n)
	}
}
