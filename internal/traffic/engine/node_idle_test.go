//go:build linux

package engine

import (
	"testing"
	"time"

	"roost/internal/core"
)

func TestPostsReuseAConnectionAfterABurstHasFilledThePool(t *testing.T) {
	const burst = 20
	s := newTestLoop(t, func(set *setup) { set.pool.IdleTimeout = time.Hour }, oneNode)
	s.clients(burst, getRequest)
	for _, n := range s.dialled {
		n.receive([]byte(noContent))
	}
	s.run(2*freshFor, nil)
	for range 10 {
		s.client(1<<20, emptyPost)
		s.node(len(s.dialled) - 1).receive([]byte(noContent))
		s.turns(2)
	}
	if dials := len(s.dialled) - burst; dials != 1 || s.loop.idleCount != 8 {
		t.Errorf("10 POSTs dialed %d times and left %d idle connections, want 1 and 8", dials, s.loop.idleCount)
	}
}

func TestIdleConnectionToARemovedNodeThatIsStillInTheTableIsClosed(t *testing.T) {
	for state, want := range map[core.AdminState]bool{core.AdminUp: false, core.AdminDown: true} {
		s := newSessionLoop(t, func(s *setup) { s.pool.IdleTimeout = time.Minute })
		s.send(1<<20, "GET /k HTTP/1.1\r\nHost: h\r\n\r\n")
		node := s.node(0)
		node.receive([]byte("HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n"))
		s.settle()
		s.changePool(func(p *core.PoolView) { p.Nodes[0].AdminState = state })
		s.pass(2 * sweepEvery)
		if node.closed != want {
			t.Errorf("the idle connection to a node that is %v is closed: %t, want %t", state, node.closed, want)
		}
	}
}
