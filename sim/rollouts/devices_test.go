package rollouts

import (
	"flag"
	"math/rand/v2"
	"runtime"
	"slices"
	"testing"
	"time"

	"roost/internal/cluster/messages"
	"roost/internal/core"
	"roost/internal/core/mono"
	"roost/internal/plan/control"
	"roost/internal/plan/tables/place"
	"roost/internal/traffic/engine/conncount"
	"roost/internal/traffic/pick"
)

var groupCount = flag.Int("groups", 100_000, "number of groups of ten devices in TestDevices")

const (
	groupSize      = 10
	fleetNodes     = 8
	fleetBalancers = 3
)

// fleet is a cluster with groups of devices, each of which is spread over all balancers. Devices
// reconnect as soon as their balancer wants them to. Messages pass through the real encodings.
type fleet struct {
	*cluster
	rnd    *rand.Rand
	groups []group
	counts [fleetBalancers]core.Census
	// Each map holds bytes by sender, summed over the recipients.
	topicBytes, tableBytes map[*balancer]int
	largestMessage         int
}

type group struct {
	key    core.KeyHash
	asleep bool
	nodes  [groupSize]core.NodeRef // of each device's last connection
}

func newFleet(t *testing.T, moves string) *fleet {
	f := &fleet{cluster: startCluster(t, "keeps: rooms, moves: "+moves, fleetNodes, fleetBalancers), rnd: rand.New(rand.NewPCG(1, 2)),
		topicBytes: map[*balancer]int{}, tableBytes: map[*balancer]int{}}
	f.transmit = f.encodeAndDecode
	f.tick = 2 * time.Second
	return f
}

func (f *fleet) encodeAndDecode(from, to *balancer, e control.Event) control.Event {
	var err error
	switch m := e.(type) {
	case control.PeerMessage:
		topic, body := messages.Encode(m.Body)
		f.topicBytes[from] += len(body)
		f.largestMessage = max(f.largestMessage, len(body))
		m.Body, err = messages.Decode(topic, body)
		e = m
	case control.ManifestReceived:
		var body []byte
		if table := m.Tables[0]; table.SlotBits == to.table.SlotBits {
			body = place.Delta(to.table, table)
			m.Tables[0], err = place.Patch(to.table, body)
		} else {
			body = place.Encode(table)
			m.Tables[0], err = place.Decode(body)
		}
		f.tableBytes[from] += len(body)
	}
	if err != nil {
		f.t.Fatalf("decode %T: %v", e, err)
	}
	return e
}

func ownerAt(b *balancer, k core.KeyHash) core.NodeRef { return b.pool.Table.Owner(b.pool.Liveness, k) }

// connect adds n groups.
func (f *fleet) connect(n int) {
	for range n {
		f.groups = append(f.groups, group{key: core.KeyHash(f.rnd.Uint64())})
		f.wake(&f.groups[len(f.groups)-1])
	}
	f.count()
}

func (f *fleet) wake(g *group) {
	g.asleep = false
	for device := range g.nodes {
		g.nodes[device] = ownerAt(f.balancers[device%fleetBalancers], g.key)
	}
}

// eachDevice calls visit for the devices that are connected through one balancer.
func (f *fleet) eachDevice(balancer int, visit func(core.KeyHash, *core.NodeRef)) {
	for i := range f.groups {
		g := &f.groups[i]
		for device := balancer; device < groupSize && !g.asleep; device += fleetBalancers {
			visit(g.key, &g.nodes[device])
		}
	}
}

// count moves the strays, and takes each balancer's census.
func (f *fleet) count() {
	f.changed = false
	for i, b := range f.balancers {
		counter := conncount.Begin(b.pool.Table, f.counts[i])
		conns := make([]int, len(b.pool.Nodes))
		f.eachDevice(i, func(k core.KeyHash, node *core.NodeRef) {
			owner, urgency := pick.Stray(b.pool, k, *node)
			if urgency != pick.MoveLater {
				*node = owner
			}
			counter.Add(k, *node != owner)
			conns[*node]++
		})
		for ref, n := range conns {
			if id := b.pool.Nodes[ref].ID; id != f.crashed {
				counter.AddNode(id, n)
			}
		}
		f.counts[i] = counter.End()
		f.send(b, control.Counted{Pools: []core.Census{f.counts[i]}})
	}
}

// settle runs until no balancer has published a snapshot for longer than a census takes to arrive.
func (f *fleet) settle() {
	began := f.now
	for last := began; f.now.Sub(last) < 10*time.Second; {
		if f.advance(f.tick); f.changed {
			f.count()
			last = f.now
		}
		if f.now.Sub(began) > 5*time.Minute {
			f.t.Fatal("the cluster has not settled after 5 minutes")
		}
	}
}

// wantWhole checks that all balancers agree on each group's node, and that its connected devices are
// there. It returns the number of connected groups on each node.
func (f *fleet) wantWhole(when string) map[core.NodeID]int {
	connected := map[core.NodeID]int{}
	for _, g := range f.groups {
		owner := ownerAt(f.balancers[0], g.key)
		if slices.ContainsFunc(f.balancers, func(b *balancer) bool { return ownerAt(b, g.key) != owner }) {
			f.t.Fatalf("%s: balancers disagree on the owner of group %x", when, g.key)
		}
		if g.asleep {
			continue
		}
		if slices.Min(g.nodes[:]) != owner || slices.Max(g.nodes[:]) != owner {
			f.t.Fatalf("%s: group %x has devices on the nodes %v, want all on %d", when, g.key, g.nodes, owner)
		}
		connected[f.balancers[0].pool.Nodes[owner].ID]++
	}
	return connected
}

// join lets half of the groups sleep, adds a node, and returns the fraction of its share of the
// connected groups that the node has taken.
func (f *fleet) join() float64 {
	for _, size := range []int{500, *groupCount / 100, *groupCount} { // the pool begins with coarse ranges
		f.connect(size - len(f.groups))
		f.settle()
	}
	half := len(f.groups) / 2
	for i := range half {
		f.groups[i].asleep = true
	}
	f.count()
	f.settle()
	joined := f.newNames(1)
	f.add(joined)
	f.settle()
	taken := f.wantWhole("after the join")[joined[0]]
	moved := 0
	for _, g := range f.groups[:half] {
		if ownerAt(f.balancers[0], g.key) != g.nodes[0] {
			moved++
		}
	}
	const fresh = 9000
	f.connect(fresh)
	got := f.wantWhole("with new groups")[joined[0]] - taken
	f.t.Logf("the join moved %d of %d sleeping groups and %d connected ones; the new node got %d of %d new groups", moved, half, taken, got, fresh)
	if least := fresh / (fleetNodes + 1) / 3; moved >= half/100 || got < least {
		f.t.Errorf("%d sleeping groups moved, and the new node got %d new ones; want under 1%% and at least %d", moved, got, least)
	}
	f.settle()
	return float64(taken*(fleetNodes+1)) / float64(half)
}

func liveHeap() float64 {
	var m runtime.MemStats
	runtime.GC()
	runtime.ReadMemStats(&m)
	return float64(m.HeapAlloc)
}

// report logs each balancer's traffic, and measures its memory by discarding it.
func (f *fleet) report(since mono.Time) {
	seconds := f.now.Sub(since).Seconds()
	table := f.balancers[0].table
	f.t.Logf("%.0f s; the table has %d slots and encodes to %d KB; the largest topic has %d KB", seconds, table.Slots(), len(place.Encode(table))/1000, f.largestMessage/1000)
	f.pending = nil
	for i, b := range f.balancers {
		id := b.ID
		before := liveHeap()
		*b = balancer{}
		f.counts[i] = core.Census{}
		perPeer := 1000 * seconds * (fleetBalancers - 1)
		f.t.Logf("%s: %.0f MB of live heap; to each peer %.0f KB/s of topics and %.0f KB/s of tables", id, (before-liveHeap())/1e6,
			float64(f.topicBytes[b])/perPeer, float64(f.tableBytes[b])/perPeer)
	}
}

func TestDevices(t *testing.T) {
	if testing.Short() {
		t.Skip("simulates a million devices")
	}
	t.Run("join, drain and crash", func(t *testing.T) {
		f := newFleet(t, "{ when: needed, rate: 10000/s, grace: 0s }")
		began := f.now
		old := f.names()
		if share := f.join(); share < 0.9 || share > 1.1 {
			t.Errorf("the new node took %.2f of its share of the connected groups, want 0.9 to 1.1", share)
		}
		f.drain(old[:1])
		f.settle()
		if left := f.wantWhole("after the drain")[old[0]]; left > 0 {
			t.Errorf("the drained node has %d groups, want 0", left)
		}
		f.crashed = old[1]
		f.count()
		f.settle()
		f.wantWhole("after the crash")
		for i := range f.groups {
			if f.groups[i].asleep {
				f.wake(&f.groups[i])
			}
		}
		f.count()
		f.settle()
		if on := f.wantWhole("with all groups awake"); on[old[0]]+on[old[1]] > 0 {
			t.Errorf("groups by node: %v, want none on %v", on, old[:2])
		}
		f.report(began)
	})
	t.Run("when_idle", func(t *testing.T) {
		if share := newFleet(t, "{ when: idle, remember: 1h }").join(); share > 0 {
			t.Errorf("the new node took %.4f of its share of the connected groups, want none", share)
		}
	})
}
