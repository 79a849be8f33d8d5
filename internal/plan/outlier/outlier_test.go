package outlier_test

import (
	"math/rand/v2"
	"strings"
	"testing"
	"time"

	"roost/internal/core"
	"roost/internal/core/keyload"
	"roost/internal/plan/outlier"
)

const (
	nodes = 4
	quick = 50 * time.Millisecond
)

// behavior returns the response of a node to a key. Key k has its home at node k%nodes.
type behavior func(node, key int) core.Sample

func when(bad func(node, key int) bool, result core.Result, took time.Duration) behavior {
	return func(node, key int) core.Sample {
		if bad(node, key) {
			return core.Sample{Result: result, Took: took}
		}
		return core.Sample{Took: quick}
	}
}

func healthy(int, int) core.Sample { return core.Sample{Took: quick} }

type farm struct {
	outlier.Pool
	nodes []*outlier.Node
	live  [nodes]core.Live
	tags  []keyload.Tag
	rnd   *rand.Rand
	now   int64
}

func newFarm(seed uint64, keys int) *farm {
	f := &farm{rnd: rand.New(rand.NewPCG(seed, 1))}
	for range nodes {
		f.nodes = append(f.nodes, new(outlier.Node))
	}
	for range keys {
		f.tags = append(f.tags, keyload.Tag(f.rnd.Uint32()))
	}
	return f
}

// run sends 40 requests a second, and returns the last evidence against each node.
func (f *farm) run(seconds int, respond behavior) (evidence [nodes]string) {
	for range 10 * seconds {
		f.now += int64(keyload.SampleEvery)
		for range 4 {
			f.send(f.rnd.IntN(len(f.tags)), respond)
		}
		for i, n := range f.nodes {
			f.Collect(n, &f.live[i], f.now)
			if n.Evidence != "" {
				evidence[i] = n.Evidence
			}
		}
		if f.Due(f.now) {
			f.Review(f.nodes, f.now)
		}
	}
	return evidence
}

func (f *farm) send(key int, respond behavior) {
	node := key % nodes
	if uint64(f.tags[key])*core.WeightOne>>32 >= uint64(f.nodes[node].Share()) {
		node = (node + 1 + key/nodes%(nodes-1)) % nodes
	}
	s := respond(node, key)
	s.Key = f.tags[key]
	f.live[node].Samples.NoteSent(s.Key)
	if s.Result == core.Pending {
		f.live[node].InFlight.Add(1)
	} else {
		f.live[node].Samples.Add(s)
	}
}

func first(node, _ int) bool { return node == 0 }

func TestBadNodeBecomesSuspectAndRecovers(t *testing.T) {
	calls := 0
	everyOther := func(node, _ int) bool {
		if node == 0 {
			calls++
		}
		return node == 0 && calls%2 == 0
	}
	for _, c := range []struct {
		want           string
		warmUp, within int
		fault          behavior
	}{
		{"slower", 30, 10, when(first, core.Succeeded, 10*quick)},
		{"slower", 0, 40, when(first, core.Succeeded, 10*quick)},
		{"failed", 30, 10, when(everyOther, core.Failed, 0)},
		{"abandoned", 0, 10, when(first, core.Abandoned, 2*time.Second)},
		{"no response", 30, 10, when(first, core.Pending, 0)},
	} {
		for seed := range uint64(10) {
			keys := []int{32, 200}[seed%2]
			f := newFarm(seed, keys)
			f.run(c.warmUp, healthy)
			got := f.run(c.within, c.fault)
			if !strings.Contains(got[0], c.want) || got != [nodes]string{got[0]} {
				t.Errorf("seed %d, %d keys, after %d good seconds: evidence = %q, want %q against only the first node", seed, keys, c.warmUp, got, c.want)
				continue
			}
			f.live[0].InFlight.Store(0)
			f.run(70, healthy)
			if n := f.nodes[0]; n.Evidence != "" || n.Share() != core.WeightOne {
				t.Errorf("seed %d, %s: after the fault, evidence = %q and share = %d, want none and the full share", seed, c.want, n.Evidence, n.Share())
			}
		}
	}
}

func TestBadKeysAndCommonFaultsMakeNoNodeSuspect(t *testing.T) {
	all := func(int, int) bool { return true }
	for name, c := range map[string]struct {
		warmUp int
		fault  behavior
	}{
		"one node has all slow keys":  {0, when(func(_, key int) bool { return key%nodes == 0 }, core.Succeeded, 80*quick)},
		"three keys of one node fail": {30, when(func(_, key int) bool { return key%nodes == 0 && key < 3*nodes }, core.Failed, 0)},
		"all nodes fail":              {30, when(all, core.Failed, 0)},
		"all nodes are slow":          {30, when(all, core.Succeeded, 80*quick)},
		"all nodes hang":              {30, when(all, core.Pending, 0)},
		"clients leave at once":       {30, when(first, core.Abandoned, time.Millisecond)},
	} {
		for seed := range uint64(10) {
			f := newFarm(seed, []int{32, 200}[seed%2])
			f.run(c.warmUp, healthy)
			if got := f.run(120, c.fault); got != [nodes]string{} || f.nodes[0].Share() != core.WeightOne {
				t.Errorf("%s, seed %d: evidence = %q and share = %d, want none and the full share", name, seed, got, f.nodes[0].Share())
			}
		}
	}
}

func TestColdStartsAreNoEvidence(t *testing.T) {
	f := newFarm(1, 200)
	f.run(30, healthy)
	f.nodes[0] = new(outlier.Node)
	started := map[int]bool{}
	got := f.run(60, when(func(node, key int) bool {
		cold := node == 0 && !started[key]
		started[key] = started[key] || cold
		return cold
	}, core.Succeeded, 2*time.Second))
	if got != [nodes]string{} {
		t.Errorf("evidence = %q, want none against a node that replaces another", got)
	}
}
