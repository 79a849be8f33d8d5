//go:build linux

package engine

import (
	"testing"
	"time"

	"roost/internal/core"
)

func TestOnlySilentTunnelsEndEvenIfTheirNodeWasRemoved(t *testing.T) {
	s := newTestLoop(t, serveTCP, oneNode)
	s.clients(3*silenceChecks, "hello")
	s.turns(100)
	s.changePool(func(p *core.PoolView) { p.Nodes = nil })
	for i, n := range s.dialled {
		n.silence = maxSilence - time.Duration(i%2)
	}
	s.run(3*sweepEvery, nil)
	for i := range 3 * silenceChecks {
		if n := s.node(i); n.closed != (i%2 == 0) {
			t.Fatalf("a connection that was silent for %v is closed: %t", n.silence, n.closed)
		}
	}
}

func TestRequestAtADeadMachineEndsBeforeItsTimeout(t *testing.T) {
	for name, c := range map[string]struct {
		request       string
		lost          bool
		silence       time.Duration
		dials, status int
	}{
		"GET at a lost node":      {getRequest, true, lostSilence, 2, 0},
		"POST at a lost node":     {emptyPost, true, maxSilence, 1, 504},
		"POST at a paused node":   {emptyPost, true, maxSilence - 1, 1, 0},
		"lost, but only hung":     {getRequest, true, 0, 1, 0},
		"short silence":           {emptyPost, false, maxSilence - 1, 1, 0},
		"long silence, unchecked": {emptyPost, false, maxSilence, 1, 504},
	} {
		s := newTestLoop(t, func(set *setup) { set.pool.HeadTimeout = time.Minute }, oneNode, otherNode)
		s.client(1<<20, c.request)
		s.node(0).silence = c.silence
		if c.lost {
			s.loop.exchanges[0].Attempt.Live.Lost.Store(s.loop.now)
		}
		s.run(30*time.Second, nil)
		status := 0
		if len(s.records) > 0 {
			status = int(s.last().Status)
		}
		if len(s.dialled) != c.dials || status != c.status {
			t.Errorf("%s: %d dials and status %d, want %d and %d", name, len(s.dialled), status, c.dials, c.status)
		}
	}
}
