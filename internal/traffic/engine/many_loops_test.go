//go:build linux

package engine

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"roost/internal/core"
)

// settle turns the given loops, or else all of them, without waiting for timers.
func (s *testLoop) settle(loops ...*loop) {
	if loops == nil {
		loops = s.loop.engine.loops
	}
	now := s.kernel.now.Add(3 * time.Millisecond) // a turn takes up to 2 ms
	for range 6 {
		for _, l := range loops {
			s.kernel.now = now
			l.wakeBy(0)
			l.turn()
		}
	}
}

// getOn sends a request on a new connection to the given loop, and turns only that loop.
func (s *testLoop) getOn(loop int, path string) *fakeFD {
	l := s.loop.engine.loops[loop]
	c := s.kernel.add(&fakeFD{window: 1 << 20, in: []byte("GET " + path + " HTTP/1.1\r\nHost: h\r\n\r\n")})
	s.listener.refs.Add(1)
	s.listener.connCount.Add(1)
	l.clientCount.Add(1)
	l.readClock()
	l.adopt(s.listener, c.fd, netip.MustParseAddrPort("192.0.2.1:4000"), false)
	s.settle(l)
	return c
}

// respondToAll responds to the requests that have reached the nodes, and returns their paths.
func (s *testLoop) respondToAll() (paths []string) {
	for _, n := range s.dialled {
		if len(n.out) > 0 {
			paths = append(paths, strings.Fields(string(n.takeOutput(1 << 20)))[1])
			n.receive([]byte(noContent))
		}
	}
	return paths
}

// forEachQueue runs test with 16 loops and one node, for each way in which requests wait.
func forEachQueue(t *testing.T, test func(*testing.T, *testLoop)) {
	for name, change := range map[string]func(*core.PoolView){
		"any node":    func(*core.PoolView) {},
		"owner":       func(p *core.PoolView) { p.Table.Policy.Owner = core.Available },
		"sessions":    func(p *core.PoolView) { p.Settings.Keeps = core.KeepsSessions },
		"last resort": func(p *core.PoolView) { p.Nodes[0].EffectiveWeight = 0 },
	} {
		t.Run(name, func(t *testing.T) {
			s := newTestLoops(t, 16, func(set *setup) {
				set.pool.MaxInFlight = 1
				set.pool.QueueLen = 100
				set.pool.QueueTimeout = time.Minute
			}, oneNode)
			s.changePool(change)
			test(t, s)
		})
	}
}

func TestQueueServesTheOldestRequestOfAllLoops(t *testing.T) {
	forEachQueue(t, func(t *testing.T, s *testLoop) {
		var got, want []string
		for i := range 40 {
			want = append(want, fmt.Sprint("/", i))
			s.getOn(i*i%13, want[i])
		}
		for range want {
			got = append(got, s.respondToAll()...)
			s.settle()
		}
		if !slices.Equal(got, want) {
			t.Errorf("the node received %v, want %v", got, want)
		}
	})
}

func TestNewRequestLeavesASlotToALoopThatHasNotWokenUp(t *testing.T) {
	forEachQueue(t, func(t *testing.T, s *testLoop) {
		s.getOn(0, "/first")
		s.getOn(1, "/old")
		s.respondToAll()
		s.settle(s.loop)
		s.getOn(0, "/new")
		s.settle()
		if got := s.respondToAll(); !slices.Equal(got, []string{"/old"}) {
			t.Errorf("the node received %v, want /old", got)
		}
	})
}

func TestOfferToAClientThatHasLeftIsPassedOn(t *testing.T) {
	forEachQueue(t, func(t *testing.T, s *testLoop) {
		s.getOn(0, "/first")
		gone := s.getOn(1, "/gone")
		s.getOn(2, "/next")
		s.respondToAll()
		s.settle(s.loop)
		l := s.loop.engine.loops[1]
		l.forceAbort(l.slab.find(gone.token))
		s.settle()
		if got := s.respondToAll(); !slices.Equal(got, []string{"/next"}) {
			t.Errorf("the node received %v, want /next", got)
		}
	})
}

func TestStalledLoopHoldsUpOnlyItsOwnSlot(t *testing.T) {
	s := newTestLoops(t, 2, func(set *setup) {
		set.pool.MaxInFlight = 1
		set.pool.QueueLen = 100
		set.pool.QueueTimeout = time.Minute
	}, oneNode, "192.0.2.12:80")
	for i, loop := range []int{0, 0, 1, 0, 0} {
		s.getOn(loop, fmt.Sprint("/", i))
	}
	s.respondToAll()
	s.settle(s.loop)
	if got := s.respondToAll(); !slices.Equal(got, []string{"/3"}) {
		t.Errorf("the nodes received %v, want /3", got)
	}
}

func TestRequestsForAnotherOwnerPassInOrder(t *testing.T) {
	s := newTestLoops(t, 16, func(set *setup) {
		set.pool.MaxInFlight = 1
		set.pool.QueueLen = 100
		set.pool.QueueTimeout = time.Minute
	}, oneNode, "192.0.2.12:80")
	table := s.snap.Load().Pools[0].Table
	table.Policy.Owner = core.Available
	s.snap.Load().Pools[0].Seal()
	row := &table.Pages[0].Rows[table.SlotOf(table.Hash.Sum([]byte("/stuck")))%core.PageSlots]
	slices.Reverse(row[:2])
	s.getOn(0, "/stuck")
	s.node(0).takeOutput(1 << 20) // it gets no response
	var got, want []string
	for i := range 10 {
		s.getOn(i, "/stuck")
		want = append(want, fmt.Sprint("/", i))
		s.getOn(9-i, want[i])
	}
	for range want {
		got = append(got, s.respondToAll()...)
		s.settle()
	}
	if !slices.Equal(got, want) {
		t.Errorf("the nodes received %v, want %v", got, want)
	}
}

func TestLoopsShareTheIdleLimitOfANode(t *testing.T) {
	s := newTestLoops(t, 16, nil, oneNode)
	burst := func(loop int) (dials int) {
		before := len(s.dialled)
		for range 8 {
			s.getOn(loop, "/")
		}
		s.respondToAll()
		s.settle()
		if n := s.openToNodes(); n > 8 {
			t.Fatalf("%d idle connections after a burst on loop %d, want at most 8", n, loop)
		}
		return len(s.dialled) - before
	}
	for loop := range 16 {
		s.kernel.now = s.kernel.now.Add(2 * reclaimAfter)
		burst(loop) // the previous loop yields its places
		burst(loop)
		if dials := burst(loop); dials != 0 {
			t.Fatalf("the third burst on loop %d dialed %d times, want 0", loop, dials)
		}
	}
}

func (s *testLoop) openToNodes() (n int) {
	for _, f := range s.dialled {
		if !f.closed {
			n++
		}
	}
	return n
}

func TestIdleBudgetClosesOnlyUnusedConnections(t *testing.T) {
	s := newTestLoops(t, 4, func(set *setup) {
		set.pool.IdleConns = 1000
		set.pool.IdleTimeout = time.Hour
	}, oneNode)
	for i := range 100 {
		s.getOn(i%3, "/")
	}
	s.respondToAll()
	s.settle()
	s.loop.engine.descriptors.usable = 80
	s.loop.trimIdle()
	if n := s.openToNodes(); n != 100 {
		t.Errorf("%d connections are open just after their use, want 100", n)
	}
	s.kernel.now = s.kernel.now.Add(sweepEvery)
	s.settle()
	if n := s.openToNodes(); n != 40 {
		t.Errorf("%d connections are open after a sweep, want the budget of 40", n)
	}
}

func TestIdleBudgetGrowsWithTheNodesInUse(t *testing.T) {
	const loops, each = 16, 100
	var nodes []string
	for i := range each {
		nodes = append(nodes, fmt.Sprintf("192.0.2.11:%d", 1000+i))
	}
	s := newTestLoops(t, loops, func(set *setup) {
		set.pool.IdleConns = 2000
		set.pool.IdleTimeout = time.Hour
	}, nodes...)
	rows := &s.snap.Load().Pools[0].Table.Pages[0].Rows
	for slot := range rows {
		rows[slot][0] = core.NodeRef(slot % each)
	}
	sweep := func() int {
		s.kernel.now = s.kernel.now.Add(sweepEvery)
		s.settle()
		return s.openToNodes()
	}
	for key := range 2 * each {
		for i := range loops {
			s.getOn(i, fmt.Sprint("/", key))
		}
		s.respondToAll()
		s.settle()
	}
	used := slices.Clone(s.dialled)
	if n := sweep(); n != len(used) || n <= idleBudget {
		t.Fatalf("%d of %d connections are open after a sweep, want all, and more than %d", n, len(used), idleBudget)
	}

	for range 1200 {
		s.getOn(0, "/0")
	}
	s.respondToAll()
	s.settle()
	before := s.openToNodes()
	after := sweep()
	closed := len(slices.DeleteFunc(used, func(f *fakeFD) bool { return !f.closed }))
	if after >= before || closed > 1 {
		t.Errorf("after a burst to one node, a sweep kept %d of %d connections and closed %d older ones; want it to close only that node's", after, before, closed)
	}

	s.loop.engine.descriptors.open.Add(s.loop.engine.descriptors.usable / 2)
	n := sweep()
	s.loop.engine.descriptors.open.Add(-s.loop.engine.descriptors.usable / 2)
	if n > idleBudget {
		t.Errorf("%d connections are open with half of the descriptors in use, want at most %d", n, idleBudget)
	}
}

func TestSixteenConnectionsUseSixteenLoops(t *testing.T) {
	s := newTestLoops(t, 16, nil, oneNode)
	clients := s.clients(16, "")
	s.settle()
	used := map[*fakeLoop]bool{}
	for _, c := range clients {
		used[c.watched] = true
	}
	if len(used) != 16 {
		t.Errorf("16 connections use %d loops, want 16", len(used))
	}
}

func TestShortConnectionsAreRarelyHandedOff(t *testing.T) {
	s := newTestLoops(t, 16, nil, oneNode)
	for range 100 {
		for range maxImbalance {
			s.socket.queue = append(s.socket.queue, &fakeFD{eof: true})
		}
		s.settle()
	}
	if stats := s.loop.engine.Loops()[0]; stats.Accepted != 400 || stats.HandedOff > 18 {
		t.Errorf("%d of %d connections were handed off, want at most 18 of 400", stats.HandedOff, stats.Accepted)
	}
}
