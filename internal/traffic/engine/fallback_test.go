//go:build linux

package engine

import (
	"syscall"
	"testing"
	"time"

	"roost/internal/core"
)

// newLoopWithFallback returns a loop whose pool has one node and the fallback spare, and the counters of the fallback's node.
func newLoopWithFallback(t *testing.T, change func(*setup)) (*testLoop, *core.Live) {
	s := newTestLoop(t, change, oneNode)
	spare := snapshot(core.ListenerSettings{}, s.snap.Load().Pools[0].Settings, []string{otherNode}).Pools[0]
	spare.ID = "spare"
	spare.Table.Pool = "spare"
	spare.Settings.MaxInFlight = 0
	s.snap.Load().Pools = append(s.snap.Load().Pools, spare)
	s.changePool(func(p *core.PoolView) { p.Settings.Fallback = "spare" })
	return s, spare.Nodes[0].Live
}

// No snapshot reports the failure in these tests, so the requests discover it themselves.
func TestRequestsThatDiscoverACrashGoToTheFallback(t *testing.T) {
	const requests = 16
	for _, errno := range []syscall.Errno{syscall.ECONNREFUSED, syscall.EHOSTUNREACH} {
		s, spare := newLoopWithFallback(t, func(*setup) {})
		s.dialsHang = true
		s.clients(requests, emptyPost)
		for dial := range requests {
			s.node(dial).finishConnect(errno)
		}
		s.turns(2)
		if got := spare.InFlight.Load(); got != requests || len(s.records) > 0 {
			t.Errorf("%v: the fallback has %d requests, and %d have ended; want %d and 0", errno, got, len(s.records), requests)
		}
	}
}

func TestQueuedRequestsFollowTheFirstToTheFallback(t *testing.T) {
	const requests = 8
	s, spare := newLoopWithFallback(t, func(set *setup) {
		set.pool.MaxInFlight = 1
		set.pool.QueueLen = requests
		set.pool.QueueTimeout = time.Minute
	})
	s.dialsHang = true
	s.clients(requests, emptyPost)
	s.node(0).finishConnect(syscall.ECONNREFUSED)
	s.run(200*time.Millisecond, nil)
	if got, waiting := spare.InFlight.Load(), s.snap.Load().Pools[0].Live.Waiting.Load(); got != requests || waiting > 0 {
		t.Errorf("the fallback has %d requests, and %d wait; want %d and 0", got, waiting, requests)
	}
}

func TestRequestWithoutRetriesDoesNotGoToTheFallback(t *testing.T) {
	s, spare := newLoopWithFallback(t, func(set *setup) { set.pool.MaxTries = 1 })
	s.dialsHang = true
	s.client(1<<20, emptyPost)
	s.node(0).finishConnect(syscall.ECONNREFUSED)
	s.turns(2)
	if got := spare.InFlight.Load(); got != 0 || len(s.records) != 1 || s.last().Status != 502 {
		t.Errorf("the fallback has %d requests, and the records are %+v; want none and a 502", got, s.records)
	}
}
