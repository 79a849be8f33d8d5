//go:build linux

package engine

import (
	"testing"
	"time"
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
