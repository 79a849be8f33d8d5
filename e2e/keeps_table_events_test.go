package e2e

import (
	"fmt"
	"net/http"
	"slices"
	"sync"
	"time"

	"roost/internal/core"
	"roost/internal/testkit/waittest"
)

// keepsEvent is a row of keepsTable. When run has returned, every key sends further requests; see keepsSite.finish.
type keepsEvent struct {
	name string
	// settings holds additional YAML for the pools, by their value of keeps. The entry "" is for all pools.
	settings   map[string]string
	needsPeers bool
	run        func(*keepsSite)
}

const (
	leavingNode = "n1" // is drained or killed
	addedNode   = "n4"
)

// These settings shorten waits that are not under test.
const (
	fastRecovery = "health: { interval: 1s, slow_start: 0s }"
	shortGrace   = "moves: { grace: 1s }"
)

var twoAtOnce = map[string]string{"": "limits: { in_flight: 2 }, queue: { timeout: 1m }"}

var burstOf60 = keepsEvent{name: "burst", run: func(s *keepsSite) {
	h := s.holdBusyKeys(60)
	s.visitOthers()
	h.release()
}}

// hotKey keeps 30 requests of one key in flight for several of the intervals in which balancers measure and exchange loads.
var hotKey = keepsEvent{name: "hot key", run: func(s *keepsSite) {
	for began := time.Now(); time.Since(began) < 3*time.Second; {
		h := s.holdBusyKeys(30)
		time.Sleep(500 * time.Millisecond) // the duration of these requests
		s.visitOthers()
		h.release()
	}
}}

// fullNodes first lets one key overfill its node. The requests of the other keys must then pass those in the queue, until all nodes are
// full.
var fullNodes = keepsEvent{name: "full nodes", settings: twoAtOnce, run: func(s *keepsSite) {
	h := s.holdBusyKeys(4 * len(s.balancers))
	for _, p := range s.pools {
		for _, v := range p.visitors {
			for _, m := range s.balancers {
				h.send(v, m)
			}
		}
	}
	h.await()
	s.awaitPools(func(_ *keepsPool, status core.PoolStatus) string {
		if status.InFlight != 2*int64(len(status.Nodes)) || status.Waiting == 0 {
			return fmt.Sprintf("%d requests are in flight and %d are queued; want all nodes full", status.InFlight, status.Waiting)
		}
		return ""
	})
	h.release()
}}

var nodeAdded = keepsEvent{name: "node added", settings: map[string]string{"": fastRecovery}, run: func(s *keepsSite) {
	s.addNode()
	time.Sleep(afterJoin)
	s.awaitRooms("", func([]*keepsVisitor) bool { return true })
}}

var nodeAddedWhenNeeded = keepsEvent{name: "node added with when_needed", settings: map[string]string{"": fastRecovery, "rooms": "moves: when_needed"},
	run: func(s *keepsSite) {
		s.addNode()
		s.awaitRooms("a room is on the new node", func(rooms []*keepsVisitor) bool {
			return slices.ContainsFunc(rooms, func(v *keepsVisitor) bool { return v.roomNode() == addedNode })
		})
	}}

var nodeDrained = keepsEvent{name: "node drained", run: func(s *keepsSite) {
	s.drain("{}")
	s.awaitPools(func(p *keepsPool, status core.PoolStatus) string {
		if got, want := int(nodeIn(status, leavingNode).Sessions), p.countOn(leavingNode); p.keeps == "sessions" && got != want {
			return fmt.Sprintf("the drain waits for %d sessions, want %d", got, want)
		}
		return ""
	})
}}

// drainUntilIdle shortens the time after which a session is idle. Idle sessions on other nodes must stay.
var drainUntilIdle = keepsEvent{name: "drain until idle", settings: map[string]string{"sessions": "remember: 2s"}, run: func(s *keepsSite) {
	s.drain("{}")
	s.awaitNode(leavingNode, "without sessions", func(n core.NodeStatus) bool { return n.Sessions == 0 })
}}

var drainDeadline = keepsEvent{name: "drain deadline", run: func(s *keepsSite) {
	s.drain(`{"deadline": "1s"}`)
	s.awaitNode(leavingNode, "down", func(n core.NodeStatus) bool { return n.AdminState == "down" })
}}

// nodeKilled sends requests at once, before the health checks have failed.
var nodeKilled = keepsEvent{name: "node killed", settings: map[string]string{"rooms": shortGrace}, run: func(s *keepsSite) {
	s.killNode()
	s.visitAll(s.balancers...)
	s.awaitRoomsLeft()
}}

// fullNodeKilled retries the requests of the killed node while the other nodes are full.
var fullNodeKilled = keepsEvent{name: "full node killed", settings: twoAtOnce, run: func(s *keepsSite) {
	h := s.newHold()
	for _, p := range s.pools {
		for _, v := range p.visitors {
			h.send(v, s.balancers[0])
		}
	}
	h.await()
	s.killNode()
	s.awaitNode(leavingNode, "unhealthy", isUnhealthy)
	h.release()
}}

// nodeReturns uses only one balancer during the failure, so the others must learn the new nodes from it.
var nodeReturns = keepsEvent{name: "node returns", settings: map[string]string{"": fastRecovery, "rooms": shortGrace}, run: func(s *keepsSite) {
	s.killNode()
	s.visitAll(s.balancers[0])
	s.awaitRoomsLeft()
	s.restartNode()
	s.awaitRooms("all rooms are back", func(rooms []*keepsVisitor) bool {
		return !slices.ContainsFunc(rooms, func(v *keepsVisitor) bool { return v.roomNode() != v.node })
	})
}}

// nodeRestartsUnused sends no request during the failure, which is shorter than the default grace of rooms.
var nodeRestartsUnused = keepsEvent{name: "node restarts unused", settings: map[string]string{"": fastRecovery}, run: func(s *keepsSite) {
	s.shortFault(func() {
		s.killNode()
		s.restartNode()
	})
}}

var checksFailBriefly = keepsEvent{name: "checks fail briefly", settings: map[string]string{"": "health: { probe: /health, interval: 1s, slow_start: 0s }"},
	run: func(s *keepsSite) {
		s.shortFault(func() {
			s.nodes[leavingNode].failsChecks.Store(true)
			s.awaitNode(leavingNode, "unhealthy", isUnhealthy)
			s.visitAll(s.balancers[0])
			s.nodes[leavingNode].failsChecks.Store(false)
			s.awaitNode(leavingNode, "in service", inService)
		})
	}}

// sessionsGet500 sends all sessions to a broken page until a node is ejected. The ejection outlasts the test.
var sessionsGet500 = keepsEvent{name: "sessions get 500", settings: map[string]string{"sessions": "health: { eject: 5m }"}, run: func(s *keepsSite) {
	m := s.balancers[0]
	s.visitAll(m)
	for i, p := range s.pools {
		if p.keeps != "sessions" {
			continue
		}
		waittest.For(s.t, "a node of "+p.name+" is ejected", func() bool {
			for _, v := range p.visitors {
				if _, err := v.get(m, "broken"); err == nil {
					s.t.Fatal("the broken page returned 200")
				}
			}
			return slices.ContainsFunc(m.status(s.t).Pools[i].Nodes, isUnhealthy)
		})
	}
}}

// shortFault calls fault, in which leavingNode fails and recovers, and waits until the node has its slots again.
func (s *keepsSite) shortFault(fault func()) {
	slots := map[*keepsPool]int{}
	s.checkPools(func(p *keepsPool, status core.PoolStatus) string {
		slots[p] = nodeIn(status, leavingNode).Slots
		return ""
	})
	fault()
	// A failed node lends its empty slots to the others, so that new rooms need not wait. They return one step after its recovery.
	s.awaitPools(func(p *keepsPool, status core.PoolStatus) string {
		if got := nodeIn(status, leavingNode).Slots; got < slots[p] {
			return fmt.Sprintf("%s has %d slots, want its previous %d", leavingNode, got, slots[p])
		}
		return ""
	})
}

var reloaded = keepsEvent{name: "reload", run: func(s *keepsSite) {
	for _, m := range s.balancers {
		m.config = s.config(map[string]string{"": "retry: { tries: 2 }"})
		s.whileVisiting(s.balancers, func() {
			m.write(s.t)
			m.must(s.t, "reload")
		})
	}
}}

var upgraded = keepsEvent{name: "upgrade", run: func(s *keepsSite) {
	for _, m := range s.balancers {
		s.whileVisiting(s.balancers, func() { m.upgrade(s.t) })
		s.awaitCluster()
	}
}}

var balancersRestarted = keepsEvent{name: "balancers restarted", run: func(s *keepsSite) {
	s.restartBalancers(func(m *member) { m.term(s.t) })
}}

// balancersKilled needs peers, because a balancer saves its remembered keys only when it shuts down.
var balancersKilled = keepsEvent{name: "balancers killed", needsPeers: true, run: func(s *keepsSite) {
	s.restartBalancers(func(m *member) { m.kill() })
}}

// holdBusyKeys sends n requests of one key of each pool, and holds them at the nodes. The first request finds the pool idle.
func (s *keepsSite) holdBusyKeys(n int) *keepsHold {
	h := s.newHold()
	for i := range n {
		for _, p := range s.pools {
			p.visitors[0].busy = true
			h.send(p.visitors[0], s.balancers[i%len(s.balancers)])
		}
		if i == 0 {
			h.await()
		}
	}
	h.await()
	return h
}

// visitOthers sends one request of each key that is not busy.
func (s *keepsSite) visitOthers() {
	s.forPools(func(p *keepsPool) {
		for i, v := range p.visitors[1:] {
			v.visit(s.balancers[i%len(s.balancers)], "page")
		}
	})
}

// whileVisiting calls f while keys send requests and log in through some balancers.
func (s *keepsSite) whileVisiting(balancers []*member, f func()) {
	done := make(chan struct{})
	var visiting sync.WaitGroup
	defer visiting.Wait()
	defer close(done)
	visiting.Go(func() {
		s.forPools(func(p *keepsPool) {
			pace := time.NewTicker(50 * time.Millisecond)
			defer pace.Stop()
			for i := 0; len(balancers) > 0; i++ {
				p.visitors[i%len(p.visitors)].logIn(balancers, i)
				select {
				case <-done:
					return
				case <-pace.C:
				}
			}
		})
	})
	f()
}

// change posts a change to each pool, through the last balancer.
func (s *keepsSite) change(path, body string) {
	m := s.balancers[len(s.balancers)-1]
	for _, p := range s.pools {
		if status, _, text := m.send(s.t, http.MethodPost, "/api/v1/pools/"+p.name+"/"+path, body); status/100 != 2 {
			s.t.Fatalf("POST %s in pool %s: status %d, body %q; want 2xx", path, p.name, status, text)
		}
	}
}

func (s *keepsSite) addNode() {
	s.change("nodes", fmt.Sprintf(`{"name": %q, "address": %q}`, addedNode, s.startNode(addedNode).addr))
	s.awaitNode(addedNode, "in service", inService)
}

func (s *keepsSite) drain(body string) {
	s.outOfService = leavingNode
	s.change("nodes/"+leavingNode+"/drain", body)
	s.awaitNode(leavingNode, "draining or down", func(n core.NodeStatus) bool { return n.Held != nil })
	s.awaitRoomsLeft()
}

func (s *keepsSite) killNode() {
	s.outOfService = leavingNode
	s.nodes[leavingNode].stop()
}

// restartNode starts the killed node again once all balancers have noticed its failure.
func (s *keepsSite) restartNode() {
	s.awaitNode(leavingNode, "unhealthy", isUnhealthy)
	s.outOfService = ""
	s.nodes[leavingNode].start(s)
	s.awaitNode(leavingNode, "in service", inService)
}

// restartBalancers restarts one balancer after the other. Each gets requests as soon as it listens.
func (s *keepsSite) restartBalancers(stop func(*member)) {
	for _, m := range s.balancers {
		s.whileVisiting(but(s.balancers, m), func() {
			stop(m)
			boot(s.t, m)
		})
		s.visitAll(m)
		s.awaitCluster()
	}
}

func (s *keepsSite) awaitRoomsLeft() {
	s.awaitRooms("no room is on "+leavingNode, func(rooms []*keepsVisitor) bool {
		return !slices.ContainsFunc(rooms, func(v *keepsVisitor) bool { return v.roomNode() == leavingNode })
	})
}

// awaitRooms waits until the members of each room are connected to one node, no move is in progress, and reached returns true.
func (s *keepsSite) awaitRooms(goal string, reached func(rooms []*keepsVisitor) bool) {
	rooms := s.pool("rooms").visitors
	waittest.Until(s.t, func() string {
		for _, v := range rooms {
			if v.roomNode() == "" {
				return fmt.Sprintf("the members of %s are not all connected to one node", v.key)
			}
		}
		if !reached(rooms) {
			return "not reached: " + goal
		}
		return s.checkPools(func(p *keepsPool, status core.PoolStatus) string {
			if m := status.Moves; p.keeps == "rooms" && (m == nil || m.Rebalance == "running" || m.Strays > 0) {
				return fmt.Sprintf("rooms are moving: %+v", m)
			}
			return ""
		})
	})
	s.awaitCluster()
}
