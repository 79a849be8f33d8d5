package rollouts

import (
	"flag"
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"roost/internal/core"
)

const (
	reaction = 500 * time.Millisecond // from a node's join until the next one drains
	stopping = 3 * time.Second        // from a node's drain until its removal
	starting = 3 * time.Second        // from a node's removal until the next one joins
	settling = 20 * time.Second       // longer than a reservation and a slow start

	maxMoves   = 1.1 // per key, if new nodes come first
	maxFullest = 1.25
)

var allCells = flag.Bool("all", false, "run all combinations of TestRollouts")

var allKeeps = []string{"cache", "sessions", "conversations", "rooms"}

// steps divides nodes into the steps of a rollout: single nodes, or tenths of a large pool.
func (c *cluster) steps(ids []core.NodeID) [][]core.NodeID {
	return slices.Collect(slices.Chunk(ids, max(1, len(c.nodes)/10)))
}

func (c *cluster) start(ids []core.NodeID, wait time.Duration) {
	c.add(ids)
	c.run(wait)
}

func (c *cluster) stop(ids []core.NodeID) {
	c.drain(ids)
	c.run(stopping)
	c.remove(ids)
	c.run(starting)
}

// replace replaces nodes in steps, and returns the new ones. Each joins gap before an old one drains.
func (c *cluster) replace(ids []core.NodeID, gap time.Duration) (added []core.NodeID) {
	for _, old := range c.steps(ids) {
		names := c.newNames(len(old))
		c.start(names, gap)
		c.stop(old)
		added = append(added, names...)
	}
	return added
}

var rollouts = []struct {
	name     string
	newFirst bool
	run      func(c *cluster, old []core.NodeID)
}{
	{"add-first", true, func(c *cluster, old []core.NodeID) { c.replace(old, reaction) }},
	{"remove-first", false, func(c *cluster, old []core.NodeID) {
		for _, ids := range c.steps(old) {
			c.stop(ids)
			c.start(c.newNames(len(ids)), reaction)
		}
	}},
	// With maxSurge and maxUnavailable of 25%, Kubernetes stops a quarter at once, and starts half.
	{"quarters", false, func(c *cluster, old []core.NodeID) {
		q := len(old) / 4
		c.stop(old[:q])
		c.start(c.newNames(2*q), reaction)
		c.stop(old[q : 3*q])
		c.start(c.newNames(2*q), reaction)
		c.stop(old[3*q:])
	}},
	{"all-at-once", true, func(c *cluster, old []core.NodeID) {
		c.start(c.newNames(len(old)), reaction)
		c.stop(old)
	}},
	{"in-place", false, func(c *cluster, old []core.NodeID) {
		for _, ids := range c.steps(old) {
			c.stop(ids)
			c.start(ids, reaction)
		}
	}},
	// Half of the keys must move twice, and the others need not move.
	{"rollback", true, func(c *cluster, old []core.NodeID) {
		added := c.replace(old[:len(old)/2], reaction)
		slices.Sort(added)
		c.replace(added, reaction)
	}},
}

// check waits for the pool to settle, and checks the moves per key and the fullest node.
func (c *cluster) check(most bounds) {
	c.t.Helper()
	c.run(settling)
	c.t.Logf("result: %s %d %.3f %.3f", c.t.Name(), c.moves, c.movesPerKey(), c.fullest())
	if got := c.movesPerKey(); got > most.moves {
		c.t.Errorf("keys moved %.3f times on average, want at most %.3f", got, most.moves)
	}
	if got := c.fullest(); got > most.fullest {
		c.t.Errorf("the fullest node has %.3f of the mean, want at most %.2f", got, most.fullest)
	}
}

// releasedMoves returns the moves per key that release 0.4.0 makes in the current test.
func (c *cluster) releasedMoves() float64 {
	text, err := os.ReadFile("testdata/0.4.0.txt")
	if err != nil {
		c.t.Fatal(err)
	}
	_, figures, _ := strings.Cut(string(text), "\n"+c.t.Name()+" ")
	var moves int
	if _, err := fmt.Sscan(figures, &moves); err != nil {
		c.t.Errorf("read the release's moves: %v", err)
	}
	return float64(moves) / float64(len(c.keys))
}

// bounds holds the limits for the moves per key, and for the fullest node as a multiple of the mean.
type bounds struct{ moves, fullest float64 }

// cell is one combination of TestRollouts.
type cell struct {
	keeps, rollout   string
	nodes, balancers int
}

// except replaces a bound in the cells that can reach it only by breaking another rule.
func (x cell) except(b bounds) bounds {
	sticky := x.keeps == "sessions" || x.keeps == "conversations"
	removesFirst := x.rollout == "remove-first" || x.rollout == "in-place"
	switch {
	case sticky && (x.rollout == "quarters" || (removesFirst && x.nodes == 4)):
		// A quarter of the nodes leave first, so the others hold 4/3 of the mean, and pass that on to their
		// replacements. Only extra moves would even that out, because this test starts no new sessions.
		b.fullest = 1.03 * 4 / 3
	case sticky && x.rollout == "rollback":
		// The release moves fewer keys because it leaves the new nodes underused, and so ends uneven.
		b.moves = 1.01
	case x.keeps == "cache" && x.rollout == "in-place" && x.nodes == 4:
		// Each key leaves and returns. The release returns only 99.5%, because it also evens out the shares.
		b.moves = 2
	}
	return b
}

// isSelected reports whether a cell fits the time of the current suite.
func (x cell) isSelected() bool {
	switch {
	case *allCells:
		return true
	case testing.Short():
		return x.nodes == 4 && x.balancers == 1
	case x.nodes == 100:
		return x.balancers == 1 && (x.rollout == "add-first" || x.rollout == "quarters")
	}
	return x.nodes == 4 || x.balancers == 1
}

func TestRollouts(t *testing.T) {
	for _, keeps := range allKeeps {
		for _, r := range rollouts {
			for _, nodes := range []int{4, 12, 100} {
				for _, balancers := range []int{1, 3} {
					x := cell{keeps, r.name, nodes, balancers}
					if !x.isSelected() {
						continue
					}
					t.Run(fmt.Sprintf("%s/%s/nodes=%d/balancers=%d", keeps, r.name, nodes, balancers), func(t *testing.T) {
						c := newCluster(t, keeps, nodes, balancers)
						most := bounds{c.releasedMoves(), maxFullest}
						if r.newFirst {
							most.moves = min(most.moves, maxMoves)
						}
						r.run(c, c.names())
						c.check(x.except(most))
					})
				}
			}
		}
	}
}

// forEachKeeps runs a test on four nodes.
func forEachKeeps(t *testing.T, balancers int, test func(*cluster)) {
	for _, keeps := range allKeeps {
		t.Run(keeps, func(t *testing.T) { test(newCluster(t, keeps, 4, balancers)) })
	}
}

// Each step looks like a scale-out and a scale-in. Release 0.4.0 moves a cache's keys 1.607 times.
func TestSlowRolloutMovesOnlyTheKeysOfACacheTwice(t *testing.T) {
	forEachKeeps(t, 1, func(c *cluster) {
		most := bounds{1 + 1.0/4, maxFullest}
		if c.cfg.Pools[0].Settings.Keeps == core.KeepsCache {
			most.moves = 1.607
		}
		c.replace(c.names(), 30*time.Second)
		c.check(most)
	})
}

func TestScaleOutAfterSlowReplacementHelpsWithinSeconds(t *testing.T) {
	c := newCluster(t, "cache", 4, 1)
	c.replace(c.names()[:1], 40*time.Second)
	added := c.newNames(2)
	c.start(added, 15*time.Second)
	got := len(slices.DeleteFunc(slices.Clone(c.keys), func(id core.NodeID) bool { return !slices.Contains(added, id) }))
	if want := len(c.keys) * 3 / 10; got < want {
		t.Errorf("after 15 s, two added nodes of six have %d keys, want at least %d", got, want)
	}
}

// Two old pods stop at once, and another one whenever a new pod is ready. The keys of the first two need
// an interim node, and the last two new pods take a share from all.
func TestDefaultDeployment(t *testing.T) {
	c := newCluster(t, "cache", 8, 1)
	old := c.names()
	c.stop(old[:2])
	c.replace(old[2:], reaction)
	c.start(c.newNames(2), reaction)
	c.check(bounds{1.55, maxFullest})
}

func TestScaleOutGivesNewNodesTheirShare(t *testing.T) {
	for _, keeps := range []string{"cache", "rooms"} {
		t.Run(keeps, func(t *testing.T) {
			c := newCluster(t, keeps, 4, 3)
			c.add(c.newNames(4))
			c.check(bounds{maxMoves / 2, maxFullest})
		})
	}
}

func TestScaleOutAfterScaleInEndsEven(t *testing.T) {
	for _, left := range []int{2, 4} {
		c := newCluster(t, "cache", 12, 1)
		c.stop(c.names()[left:])
		c.start(c.newNames(1), settling)
		if got := c.fullest(); got > maxFullest {
			t.Errorf("%d nodes and a new one: the fullest has %.3f of the mean, want at most %.2f", left, got, maxFullest)
		}
		c.run(10 * time.Minute)
		if got := c.fullest(); got > 1.05 {
			t.Errorf("%d nodes and a new one: the fullest ends with %.3f of the mean, want at most 1.05", left, got)
		}
	}
}

func TestSecondRolloutMovesKeysOnce(t *testing.T) {
	for _, pause := range []time.Duration{0, time.Minute} {
		t.Run(pause.String(), func(t *testing.T) {
			forEachKeeps(t, 1, func(c *cluster) {
				c.replace(c.names(), reaction)
				c.run(pause)
				c.moves = 0
				c.replace(c.names(), reaction)
				c.check(bounds{maxMoves, maxFullest})
			})
		})
	}
}

func TestNextLeaderContinuesRollout(t *testing.T) {
	forEachKeeps(t, 3, func(c *cluster) {
		old := c.names()
		c.replace(old[:1], reaction)
		c.start(c.newNames(2), reaction)
		leader := c.balancers[0].manifest.Epoch.Leader
		c.balancers = slices.DeleteFunc(c.balancers, func(b *balancer) bool { return b.Incarnation == leader })
		if len(c.balancers) != 2 {
			c.t.Fatalf("%d balancers remain without the leader, want 2", len(c.balancers))
		}
		c.gossip()
		c.stop(old[1:3])
		c.replace(old[3:], reaction)
		most := bounds{maxMoves, maxFullest}
		if c.cfg.Pools[0].Settings.Remember > 0 {
			// Each balancer counts only its own adoptions, so a third of the first new node's are now uncounted.
			most.fullest = 4.0 / 3
		}
		c.check(most)
	})
}
