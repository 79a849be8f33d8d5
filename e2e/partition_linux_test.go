package e2e

import (
	"context"
	"fmt"
	"math/rand/v2"
	"net/http"
	"slices"
	"sync"
	"testing"
	"time"

	"roost/internal/testkit/waittest"
)

// TestASplitNetworkIsServedAndHeals partitions three balancers and ten nodes in several ways, with load on all balancers. A balancer
// that reaches any node, even through a peer, must serve every key, and retry requests that the partition swallowed. After the network
// heals, the balancers must agree, and no key may have moved.
func TestASplitNetworkIsServedAndHeals(t *testing.T) {
	splitAndHeal(t, func(name string, split func(testing.TB)) { t.Run(name, func(t *testing.T) { split(t) }) })
}

func BenchmarkHealedSplit(b *testing.B) {
	splitAndHeal(b, func(name string, split func(testing.TB)) { b.Run(name, func(b *testing.B) { benchmark(b, split) }) })
}

// splitAndHeal starts one cluster, and calls run for each shape of split.
func splitAndHeal(t testing.TB, run func(name string, split func(testing.TB))) {
	rate := clusterRate(t)
	balancers := []string{"lb1", "lb2", "lb3"}
	nodes := []string{"n1", "n2", "n3", "n4", "n5", "n6", "n7", "n8", "n9", "n10"}
	s := newSite(t, append(append([]string{"client"}, balancers...), nodes...)...)
	ms := membersOn(t, s, balancers, nodes)
	boot(t, ms...)
	agree(t, ms)
	was := ms[0].places(t)
	for _, shape := range []struct {
		name string
		cut  func()
		lost int // nodes that lb1 does not reach
		miss int // balancers that lb1 reports as unreachable
	}{
		{"one balancer apart from the others", func() { s.partSides(balancers[:1], balancers[1:]) }, 0, 2},
		{"every balancer alone", func() { s.partSides(balancers[:1], balancers[1:]); s.partSides(balancers[1:2], balancers[2:]) }, 0, 2},
		{"one way between two balancers", func() { s.cut("lb1", "lb2") }, 0, 0},
		{"a balancer without some nodes", func() { s.partSides(balancers[:1], nodes[:4]) }, 4, 0},
		{"a balancer without any node", func() { s.partSides(balancers[:1], nodes) }, len(nodes), 0},
	} {
		run(shape.name, func(t testing.TB) {
			client := newClient(t, false)
			client.Transport.(*http.Transport).DialContext = s.hosts["client"].dial
			if shape.lost > 0 {
				client.Transport.(*http.Transport).IdleConnTimeout = 0 // keep the connections until the split needs them
				openIdleConnections(t, client, "http://"+ms[0].web, rate*2/3)
			}
			l := startLoad(t, rate, func(ctx context.Context, c *call) {
				c.key = rand.IntN(clusterKeys)
				exchange(ctx, client, "http://"+ms[c.n%3].web+keyOf(c.key), nil, c)
			})
			l.begun(t, rate)
			cut := time.Now()
			shape.cut()
			waittest.Until(t, func() string {
				s := ms[0].status(t)
				if silent, _, _ := s.Members.Apart(); len(silent) < shape.miss {
					return fmt.Sprintf("lb1 reports %d unreachable balancers, want at least %d: %s", len(silent), shape.miss, s.Members.Summary)
				}
				return ""
			})
			seconds := 4
			switch {
			case long():
				seconds = 60
			case shape.miss > 0:
				seconds = 1 // the wait above already took some seconds
			case shape.lost > 0:
				seconds = 8 // longer than failure detection takes
			}
			for range seconds {
				l.begun(t, rate)
			}
			t.Logf("status of %s after %v: %s", ms[0].name, time.Since(cut).Round(time.Second), ms[0].status(t).Members.Summary)
			s.heal()
			healed := time.Now()
			waittest.Within(t, promptly, func() string { return placementMismatch(t, ms, was) })
			measureTime(t, "agreement", time.Since(healed), 10*time.Second)
			l.begun(t, rate)

			errs := few{t: t}
			defer errs.close()
			lost := 0
			slow := 0
			longest := time.Duration(0)
			calls := l.finish(t)
			for _, c := range calls {
				took := c.end.Sub(c.begin)
				if longest = max(longest, took); took > time.Second {
					slow++
				}
				if !c.failed() {
					continue
				}
				lost++
				errs.Errorf("request failed %v after the cut: %v", c.begin.Sub(cut).Round(time.Millisecond), c)
			}
			t.Logf("%d calls, %d lost; %d took more than 1 s, the longest %v", len(calls), lost, slow, longest.Round(time.Millisecond))
		})
	}
}

// openIdleConnections fills the client's pool with n connections. During a split, that many calls may wait for up to two seconds,
// and dialing from another namespace costs the test more than a call costs the balancer.
func openIdleConnections(t testing.TB, client *http.Client, to string, n int) {
	t.Helper()
	var all sync.WaitGroup
	for i := range n {
		all.Go(func() {
			var c call
			if exchange(t.Context(), client, to+keyOf(i%clusterKeys)+"?ms=1000", nil, &c); c.failed() {
				t.Errorf("request to open a connection failed: %v", &c)
			}
		})
	}
	all.Wait()
}

// TestBalancerCutOffFromAllNodesLosesNoRequest cuts an almost idle balancer off from all nodes, so that any request may be the
// first to run into the partition.
func TestBalancerCutOffFromAllNodesLosesNoRequest(t *testing.T) {
	for _, count := range []int{1, 10} {
		t.Run(fmt.Sprintf("%d nodes", count), func(t *testing.T) {
			balancers := []string{"lb1", "lb2", "lb3"}
			nodes := []string{}
			for i := range count {
				nodes = append(nodes, fmt.Sprintf("n%d", i+1))
			}
			s := newSite(t, append(append([]string{"client"}, balancers...), nodes...)...)
			ms := membersOn(t, s, balancers, nodes)
			boot(t, ms...)
			agree(t, ms)
			client := newClient(t, false)
			client.Transport.(*http.Transport).DialContext = s.hosts["client"].dial
			ask := func(i int) (c call) {
				c.key = i
				c.begin = time.Now()
				exchange(t.Context(), client, "http://"+ms[0].web+keyOf(i), nil, &c)
				c.end = time.Now()
				return c
			}
			for i := range clusterKeys { // leaves connections to all nodes
				ask(i)
			}
			for _, node := range nodes {
				s.part("lb1", node)
			}
			var all sync.WaitGroup
			for i := range 4 {
				all.Go(func() {
					if c := ask(i); c.failed() {
						t.Errorf("request through the cut-off balancer failed: %v", &c)
					} else {
						t.Logf("key %d was answered after %v", i, c.end.Sub(c.begin).Round(time.Millisecond))
					}
				})
			}
			all.Wait()
		})
	}
}

// TestHealedPartitionMovesNoKeys isolates one of three balancers, and makes a change on each side of the partition.
func TestHealedPartitionMovesNoKeys(t *testing.T) {
	rejoinAfterChanges(t)
}

func BenchmarkRejoinAfterChanges(b *testing.B) { benchmark(b, rejoinAfterChanges) }

func rejoinAfterChanges(t testing.TB) {
	balancers := []string{"lb1", "lb2", "lb3"}
	nodes := []string{"n1", "n2", "n3", "n4"}
	s := newSite(t, append(slices.Clone(balancers), nodes...)...)
	ms := membersOn(t, s, balancers, nodes)
	boot(t, ms...)
	agree(t, ms)
	s.part("lb1", "lb2")
	s.part("lb1", "lb3")
	for i, m := range ms {
		waittest.Until(t, func() string {
			s := m.status(t)
			if silent, _, _ := s.Members.Apart(); (len(silent) != 1 && i > 0) || (len(silent) != 2 && i == 0) {
				return fmt.Sprintf("%s reports %v as unreachable, want the balancers on the other side of the partition", m.name, silent)
			}
			return ""
		})
	}
	before := ms[1].places(t)
	ms[1].must(t, "nodes", "weight", "n1", "3")
	waittest.Until(t, func() string {
		if a, b := ms[1].places(t), ms[2].places(t); a == before || a != b {
			return "after the weight change, lb2 has moved no key, or lb2 and lb3 place keys differently"
		}
		return ""
	})
	was := ms[1].places(t)
	ms[0].pinned(t, "/apart", "n2")
	if long() {
		time.Sleep(11 * time.Minute) // long enough for the isolated member to lose its vote
	}
	s.heal()
	healed := time.Now()
	waittest.Within(t, promptly, func() string { return placementMismatch(t, ms, was) })
	measureTime(t, "agreement", time.Since(healed), 10*time.Second)
	for _, m := range ms {
		waittest.Until(t, func() string {
			if s := m.status(t); s.Pools[0].Pins != 1 || m.nodeStatus(t, "n1").Weight != 3 {
				return fmt.Sprintf("%s after healing: %d pins, weight of n1 %v; want 1 and 3", m.name, s.Pools[0].Pins, m.nodeStatus(t, "n1").Weight)
			}
			return ""
		})
	}
	stayed(t, was, "", ms...)
}

// placementMismatch returns "" if the members agree and place each key as in was. Otherwise it describes a difference.
func placementMismatch(t testing.TB, ms []*member, was homes) string {
	t.Helper()
	if why := apart(t, ms, 0); why != "" {
		return why
	}
	for _, m := range ms {
		for k, now := range m.places(t) {
			if now != was[k] {
				return fmt.Sprintf("%s places key %d on %s, want %s as before", m.name, k, now, was[k])
			}
		}
	}
	return ""
}
