//go:build linux

package reactor

import (
	"testing"
	"time"

	"roost/internal/core"
	"roost/internal/core/choices"
	"roost/internal/core/mono"
)

func TestOpenWebSocketKeepsItsSessionInUse(t *testing.T) {
	const remember = 8 * time.Second
	s := newSessionLoop(t, func(s *setup) {
		s.pool.Keeps = core.KeepsSessions
		s.pool.Remember = remember
	})
	pool := &s.snap.Load().Pools[0]
	choices.Configure(pool.Live, remember, false, mono.Of(s.kernel.now))
	wantSessions := func(when string, want int) {
		t.Helper()
		status := core.PoolStatus{Nodes: []core.NodeStatus{{ID: pool.Nodes[0].ID, AdminState: core.AdminDraining.String()}}}
		m, _ := choices.Of(pool)
		m.Describe(&status, mono.Of(s.kernel.now), 0)
		if got := status.Nodes[0].Sessions; got != want {
			t.Errorf("%s: %d sessions are in use, want %d", when, got, want)
		}
	}
	c := s.send(1<<20, upgrade)
	s.node(0).receive([]byte(switched))
	s.pass(3 * remember)
	wantSessions("while the WebSocket is open", 1)
	c.receiveEOF()
	s.node(0).receiveEOF()
	s.pass(remember + 2*time.Second)
	wantSessions("after it has closed", 0)
}
