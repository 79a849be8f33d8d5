package loads_test

import (
	"slices"
	"testing"
	"time"

	"roost/internal/core"
)

// newRememberingCluster returns a cluster of one pool that remembers keys.
func newRememberingCluster(t *testing.T, balancers, nodes int) *cluster {
	c := newCluster(t, balancers, 1, nodes)
	for _, b := range c.all {
		b.change(func(p *core.PoolView) {
			p.Settings.Keeps = core.KeepsConversations
			p.Settings.Remember = time.Minute
			p.Kind = core.KeepsConversations
		})
	}
	return c
}

// givingUp returns the nodes that the first balancer has marked to give up a key.
func (c *cluster) givingUp() (nodes []int) {
	for i, n := range c.all[0].pools[0].Nodes {
		if n.Live.MoveUpTo.Load() > 0 {
			nodes = append(nodes, i)
		}
	}
	return nodes
}

func TestOnlyALargeAndLastingImbalanceMovesKeys(t *testing.T) {
	for _, test := range []struct {
		name  string
		loads []int64
		lasts time.Duration
		want  []int
	}{
		{"rolling restart", []int64{20, 0}, 30 * time.Second, []int{0}},
		{"short peak", []int64{20, 0}, 5 * time.Second, nil},
		{"moderate difference", []int64{14, 6}, time.Hour, nil},
		{"single conversation", []int64{1, 0}, time.Hour, nil},
		{"new node in a large pool", []int64{10, 10, 10, 10, 5, 0}, time.Minute, []int{0, 1, 2, 3}},
	} {
		c := newRememberingCluster(t, 1, len(test.loads))
		c.all[0].set(slices.Repeat([]int64{10}, len(test.loads))...)
		c.pass(time.Minute)
		c.all[0].set(test.loads...)
		c.pass(test.lasts)
		if got := c.givingUp(); !slices.Equal(got, test.want) {
			t.Errorf("%s: nodes %v give up keys, want %v", test.name, got, test.want)
		}
	}
}

func TestImbalanceCountsAllBalancers(t *testing.T) {
	c := newRememberingCluster(t, 2, 2)
	c.all[0].set(10, 0)
	c.all[1].set(0, 10)
	c.pass(time.Minute)
	if got := c.givingUp(); got != nil {
		t.Errorf("nodes %v give up keys, although the balancers' loads add up evenly", got)
	}
}

func TestKeysMoveOneAtATimeUntilTheLoadIsEven(t *testing.T) {
	for _, keys := range []int64{4, 20, 100} {
		c := newRememberingCluster(t, 1, 2)
		b := c.all[0]
		b.set(keys/2, keys/2)
		c.pass(time.Minute)
		on := []int64{keys, 0}
		for range 3000 {
			b.set(on...)
			c.pass(100 * time.Millisecond)
			for _, from := range c.givingUp() {
				if from == 1 {
					t.Fatalf("%d keys: at the loads %v a key moves back to node 0, want moves only to node 1", keys, on)
				}
				move := &b.pools[0].Nodes[from].Live.MoveUpTo
				move.Store(-move.Load())
				on[0]--
				on[1]++
			}
		}
		if on[1] < keys*4/10 || on[1] > keys/2+1 {
			t.Errorf("%d keys: the nodes end with %v, want them about equal", keys, on)
		}
	}
}
