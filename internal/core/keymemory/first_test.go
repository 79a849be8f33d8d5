package keymemory

import (
	"slices"
	"testing"
	"time"

	"roost/internal/core"
	"roost/internal/core/mono"
)

func newSessionPool(inCluster bool) *core.PoolView {
	p := newPool(inCluster, "a", "b", "c", "d")
	p.Settings.Keeps = core.KeepsSessions
	p.Seal()
	return p
}

// interleavings returns all orders in which balancers can each take the given number of steps.
func interleavings(steps ...int) (orders [][]int) {
	for i := range steps {
		if steps[i] > 0 {
			rest := slices.Clone(steps)
			rest[i]--
			for _, order := range interleavings(rest...) {
				orders = append(orders, append(order, i))
			}
		}
	}
	if orders == nil {
		return [][]int{nil}
	}
	return orders
}

// Each of three balancers asks the two others about a key, and then chooses a node.
func TestBalancersAgreeOnANewSessionInEveryOrder(t *testing.T) {
	const home = 3 // by load, balancer i would choose node i
	k := keyIn(0)
	for name, isEarlierRelease := range map[string][3]bool{"one release": {}, "mixed": {2: true}} {
		byLoad := 0
		for _, order := range interleavings(3, 3, 3) {
			var memories [3]Memory
			for i := range memories {
				memories[i], _ = Of(newSessionPool(false))
			}
			var done [3]int
			var nodes [3]core.NodeRef
			for _, i := range order {
				m := memories[i]
				done[i]++
				switch peer := (i + done[i]) % 3; {
				case done[i] < 3 && isEarlierRelease[peer]:
					m.Merge(memories[peer].Select([]core.KeyHash{k}, start), 0, start)
				case done[i] < 3:
					m.Merge(memories[peer].Reveal([]core.KeyHash{k}, start), 0, start)
				case m.Get(k, start).Found:
					nodes[i] = m.Get(k, start).Node
				case isEarlierRelease[i] || m.Propose(k, core.NodeRef(i)) == core.NoNode:
					nodes[i] = home // and is bound only by a response
				default:
					nodes[i] = core.NodeRef(i) // the next question binds it
					byLoad++
				}
			}
			if nodes[0] != nodes[1] || nodes[0] != nodes[2] {
				t.Fatalf("%s: steps in the order %v chose the nodes %v, want one node", name, order, nodes)
			}
		}
		if byLoad == 0 {
			t.Errorf("%s: no order placed the key by load", name)
		}
	}
}

func TestPlacesByLoad(t *testing.T) {
	c := newCluster(1, 2)
	c.run(2 * time.Second)
	member := c.members[0]
	check := func(name string, m Memory, at mono.Time, auto, byLoad bool) {
		t.Helper()
		for setting, want := range map[core.NewKeys]bool{core.NewKeysAuto: auto, core.NewKeysByLoad: byLoad, core.NewKeysByTable: false} {
			if got := m.PlacesByLoad(m.Get(keyIn(0), at), setting, at); got != want {
				t.Errorf("%s: PlacesByLoad with %v = %t, want %t", name, setting, got, want)
			}
		}
	}
	check("cluster", member.Memory, c.now, true, true)
	member.Tick(c.now, false)
	check("partition", member.Memory, c.now, false, false)
	member.SetPeers(nil)
	member.Tick(c.now, true)
	check("last member", member.Memory, c.now, false, true)

	p := newSessionPool(false)
	Configure(p.Live, 0, false, start)
	Configure(p.Live, lifetime, false, start)
	m, _ := Of(p)
	check("memory added by a reload", m, start.Add(lifetime)-1, false, false)
	check("a lifetime after that reload", m, start.Add(lifetime), false, true)
	DelayPlacing(p.Live, start.Add(2*lifetime))
	check("after a reload that ends by_table", m, start.Add(2*lifetime)-1, false, false)
}

func TestWithdrawnSessionIsUnknownOnAllBalancers(t *testing.T) {
	m, _ := Of(newSessionPool(false))
	peer, _ := Of(newSessionPool(false))
	once := keyIn(0)
	twice := keyIn(1) + 1
	for _, k := range []core.KeyHash{once, twice, twice} {
		m.Put(k, m.Propose(k, 1), 0, start)
	}
	peer.Merge(m.TakeUnsent(start), 0, start)
	m.Withdraw(once, start.Add(second))
	m.Withdraw(twice, start.Add(second))
	peer.Merge(m.TakeUnsent(start.Add(second)), 0, start.Add(second))
	now := start.Add(2 * second)
	for _, m := range []Memory{m, peer} {
		wantChoice(t, m.Get(once, now), core.NoNode, true)
		wantChoice(t, m.Get(twice, now), 1, false)
		if got := m.table.Count(lifetime, now)[tagOf("b")]; got != 1 {
			t.Errorf("the node has %d sessions, want 1", got)
		}
	}
	if got := m.Propose(once, 2); got != core.NoNode {
		t.Errorf("Propose for a withdrawn key = %d, want it to go by the table", got)
	}

	// Another node issues the key, while a peer guesses again.
	if m.Learn(once, 2, now) {
		t.Error("Learn of a withdrawn key reported a conflict")
	}
	peer.Put(once, 3, 0, now.Add(second))
	wantChoice(t, peer.Get(once, now.Add(second)), 3, false)
	peer.Merge(m.TakeUnsent(now.Add(second)), 0, now.Add(second))
	wantChoice(t, peer.Get(once, now.Add(second)), 2, false)
}
