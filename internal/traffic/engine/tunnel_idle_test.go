package engine

import (
	"testing"
	"time"

	"roost/internal/core"
)

// newIdleTunnel returns a loop with one connection to a TCP listener that has the idle timeout.
func newIdleTunnel(t *testing.T, timeout time.Duration) (s *sessionLoop, client, node *fakeFD) {
	s = newSessionLoop(t, func(s *setup) {
		serveTCP(s)
		s.listener.IdleTimeout = timeout
		s.listener.SendTimeout = 5 * shortTimeout
		s.pool.BodyTimeout = time.Hour
	})
	client = s.send(1<<30, "hello")
	node = s.node(0)
	node.window = 1 << 30
	return s, client, node
}

func TestTCPIdleTimeoutRestartsWithDataInEitherDirection(t *testing.T) {
	for _, size := range []int{1, 4 * bulkFrom} {
		s, client, node := newIdleTunnel(t, shortTimeout)
		for _, from := range []*fakeFD{client, client, client, node, node, node} {
			s.pass(shortTimeout / 2)
			from.receive(make([]byte, size))
			s.settle()
		}
		if r := s.expire(shortTimeout); r.Cause != causeIdleTimeout || r.Aborted || r.ClosedBy != core.ClosedByRoost || r.BytesOut != int64(3*size) {
			t.Errorf("record = %+v, want a clean close by the idle timeout, with BytesOut %d", r, 3*size)
		}
	}
}

func TestTCPIdleTimeoutAppliesAfterHalfClose(t *testing.T) {
	for side := range 2 {
		s, client, node := newIdleTunnel(t, shortTimeout)
		[]*fakeFD{client, node}[side].receiveEOF()
		s.settle()
		if r := s.expire(shortTimeout); r.Cause != causeHalfClosedTimeout {
			t.Errorf("side %d closed: cause = %q, want %q", side, r.Cause, causeHalfClosedTimeout)
		}
	}
}

func TestTCPIdleTimeoutWaitsForUnsentData(t *testing.T) {
	s, client, node := newIdleTunnel(t, shortTimeout)
	node.window = 0
	client.receive([]byte("more"))
	s.settle()
	if r := s.expire(5 * shortTimeout); r.Cause != causeWriteTimeout {
		t.Errorf("cause = %q, want %q", r.Cause, causeWriteTimeout)
	}
}

func TestTCPIdleTimeoutCanBeTurnedOff(t *testing.T) {
	s, _, _ := newIdleTunnel(t, shortTimeout)
	s.snap.Load().Listeners[0].Settings.IdleTimeout = 0
	s.pass(3 * shortTimeout)
	if len(s.records) > 0 {
		t.Errorf("the connection ended with %+v, want it open", s.last())
	}
}
