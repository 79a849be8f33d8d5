package engine

import (
	"bytes"
	"slices"
	"testing"
	"time"

	"roost/internal/core"
)

func newRoomsLoop(t *testing.T, maxInFlight int) *testLoop {
	s := newTestLoop(t, nil, oneNode, otherNode)
	s.changePool(func(p *core.PoolView) {
		p.Table.Policy.Owner = core.Available
		p.Settings.Moves.Rate = 100
		p.Settings.MaxInFlight = maxInFlight
		p.Settings.QueueLen = 10
		p.Settings.QueueTimeout = time.Minute
	})
	return s
}

// beginTransfer gives the second node all keys of the first. It returns a function that ends the transfer.
func (s *testLoop) beginTransfer() (end func()) {
	s.changePool(func(p *core.PoolView) {
		p.Live.Transfer.Store(&core.Transfer{Table: p.Table, Until: s.loop.now.Add(core.TransferWait)})
		p.Liveness = &core.Liveness{Rev: 1, Dead: []uint64{1}}
		end = func() { p.Live.Transfer.Store(nil) }
	})
	return end
}

func (s *testLoop) wantMethodsSent(when string, want ...string) {
	s.t.Helper()
	var got []string
	for _, n := range s.dialled {
		method, _, _ := bytes.Cut(n.out, []byte(" "))
		got = append(got, string(method))
	}
	if !slices.Equal(got, want) {
		s.t.Fatalf("%s, the nodes have received %q, want %q", when, got, want)
	}
}

func TestNewRequestDoesNotOvertakeThoseThatAwaitedATransfer(t *testing.T) {
	s := newRoomsLoop(t, 0)
	end := s.beginTransfer()
	s.client(1<<20, emptyPost)
	s.run(500*time.Millisecond, nil)
	s.wantMethodsSent("during the transfer")
	s.loop.lastHousekeeping = s.loop.now
	end()
	s.client(1<<20, getRequest)
	s.run(2*queueCheckEvery, nil)
	s.wantMethodsSent("after the transfer", "POST", "GET")
}

func TestQueuedRequestAwaitsATransferAndKeepsItsPlace(t *testing.T) {
	s := newRoomsLoop(t, 1)
	s.changePool(func(p *core.PoolView) { p.Settings.QueueTimeout = 250 * time.Millisecond }) // shorter than the transfer
	s.client(1<<20, emptyPost)
	s.client(1<<20, getRequest)
	end := s.beginTransfer()
	s.client(1<<20, emptyPost)
	s.run(500*time.Millisecond, nil)
	s.wantMethodsSent("during the transfer", "POST")
	end()
	s.run(2*queueCheckEvery, nil)
	s.wantMethodsSent("after the transfer", "POST", "GET")
}

func TestNoQueuedRequestTimesOutDuringATransfer(t *testing.T) {
	s := newRoomsLoop(t, 1)
	var live *core.PoolLive
	s.changePool(func(p *core.PoolView) {
		p.Settings.QueueTimeout = 400 * time.Millisecond
		live = p.Live
	})
	s.clients(1+10, getRequest)
	s.beginTransfer()
	s.run(time.Second, nil)
	if waiting := live.Waiting.Load(); waiting != 10 {
		t.Errorf("%d requests are still queued, want all 10", waiting)
	}
}

func TestTransferThatNeverEndsDelaysRequestsOnlyUntilItsLimit(t *testing.T) {
	s := newRoomsLoop(t, 0)
	s.beginTransfer()
	s.run(core.TransferWait/2, nil)
	s.client(1<<20, getRequest)
	s.wantMethodsSent("during the transfer")
	s.run(core.TransferWait/2+2*queueCheckEvery, nil)
	s.wantMethodsSent("after the limit", "GET")
}
