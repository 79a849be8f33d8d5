package pick_test

import (
	"fmt"
	"slices"
	"testing"

	"roost/internal/core"
	"roost/internal/core/keyload"
	"roost/internal/traffic/pick"
)

// instances returns a pool of a service's instances, of which the first two run.
func instances(t *testing.T, n int) *core.PoolView {
	p := pool(t, shared, equal(n)...)
	for i := range p.Nodes {
		local := new(core.LocalNode)
		local.Preferred.Store(i < 2)
		local.Asleep.Store(i >= 2)
		p.Nodes[i].Live.Local.Store(local)
	}
	return p
}

func beginPath(p *core.PoolView, path string) core.Attempt {
	a, _ := pick.Begin(p, &core.Key{Bytes: []byte(path), Loose: true}, new(pick.Request), 1, now)
	return a
}

func TestPathStaysOnOneRunningInstance(t *testing.T) {
	for _, n := range []int{4, 20} {
		p := instances(t, n)
		used := map[core.NodeRef]int{}
		for i := range 50 { // all requests stay in flight, as long polls do
			path := fmt.Sprint("/", i)
			first, second := beginPath(p, path), beginPath(p, path)
			if first.Node != second.Node {
				t.Errorf("%d instances: two requests for %s went to nodes %d and %d, want one node", n, path, first.Node, second.Node)
			}
			used[first.Node]++
		}
		if len(used) != 2 || used[0] < 10 || used[1] < 10 {
			t.Errorf("%d instances: paths by node = %v, want at least 10 on each of the two that run", n, used)
		}
	}
}

func TestPathLeavesItsInstanceOnlyForAnotherRunningOne(t *testing.T) {
	p := instances(t, 4)
	var nodes []core.NodeRef
	for range 20 {
		nodes = append(nodes, beginPath(p, "/hot").Node)
	}
	if slices.Sort(nodes); nodes[9] != 0 || nodes[10] != 1 || nodes[19] != 1 {
		t.Errorf("20 concurrent requests for one path went to %v, want 10 each to nodes 0 and 1", nodes)
	}
	load(p, 0, 200)
	for i := range 20 {
		if a := beginPath(p, fmt.Sprint("/", i)); a.Node != 1 {
			t.Errorf("while node 0 is overloaded, a request went to node %d, want 1", a.Node)
		}
	}
}

func TestPathSkipsAnInstanceThatCannotServeIt(t *testing.T) {
	for name, disable := range map[string]func(*core.NodeView, core.KeyHash){
		"is in backoff":    func(n *core.NodeView, _ core.KeyHash) { n.Live.BackoffUntil.Store(now + 1) },
		"keeps failing it": func(n *core.NodeView, k core.KeyHash) { n.Avoids[0] = keyload.Tag(k) },
	} {
		p := instances(t, 4)
		first := beginPath(p, "/")
		pick.Release(&first)
		disable(&p.Nodes[first.Node], first.Key)
		if got, want := beginPath(p, "/").Node, 1-first.Node; got != want {
			t.Errorf("while its instance %s, the path went to node %d, want %d", name, got, want)
		}
	}
}

func TestRequestTakesAnInstanceThatIsAwakeIfNoPreferredOneIsAvailable(t *testing.T) {
	const awake = 2
	p := instances(t, 4)
	p.Nodes[awake].Live.Local.Load().Asleep.Store(false)
	load(p, 0, 3)
	load(p, 1, 2)
	choose := func() core.NodeRef {
		a, _ := pick.Begin(p, nil, new(pick.Request), 1, now)
		pick.Release(&a)
		return a.Node
	}
	if got := choose(); got != 1 {
		t.Errorf("the request went to node %d, want the less busy of the preferred instances, 1", got)
	}
	p.Nodes[0].Live.BackoffUntil.Store(now + 1)
	p.Nodes[1].Live.BackoffUntil.Store(now + 1)
	load(p, awake, 5)
	if got := choose(); got != awake {
		t.Errorf("the request went to node %d while the preferred instances are in backoff, want %d", got, awake)
	}
}
