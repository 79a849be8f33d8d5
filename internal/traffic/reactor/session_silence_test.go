//go:build linux

package reactor

import (
	"testing"
	"time"

	"roost/internal/core"
	"roost/internal/core/choices"
	"roost/internal/core/mono"
	"roost/internal/traffic/pick"
)

// newLoopWithSession returns a loop whose first node has the session of the path /k.
func newLoopWithSession(t *testing.T, change func(*setup), nodes ...string) *testLoop {
	s := newTestLoop(t, func(set *setup) {
		set.pool.Keeps = core.KeepsSessions
		set.pool.Remember = time.Hour
		change(set)
	}, nodes...)
	pool, now := &s.snap.Load().Pools[0], mono.Of(s.kernel.now)
	choices.Configure(pool.Live, time.Hour, false, now)
	pick.Bind(pool, pool.Table.Hash.Sum([]byte("/k")), 0, now)
	return s
}

func TestSessionAvoidsConnectionsFromBeforeItsNodeFellSilent(t *testing.T) {
	for _, protocol := range []core.NodeProtocol{core.ProtocolHTTP1, core.ProtocolH2C} {
		s := newLoopWithSession(t, func(set *setup) { set.pool.Protocol = protocol }, oneNode, otherNode)
		post := func(when string, dials int) {
			s.client(1<<20, emptyPost)
			if len(s.dialled) != dials {
				t.Fatalf("protocol %v, %s: %d dials in all, want %d", protocol, when, len(s.dialled), dials)
			}
			if protocol == core.ProtocolHTTP1 {
				s.node(dials - 1).receive([]byte(noContent))
			}
			s.turns(2)
		}
		post("at first", 1)
		post("while the node works", 1)
		s.live().BackoffUntil.Store(s.loop.now.Add(pick.Backoff))
		post("after a failed connect", 2)
		post("after the node has returned", 2)
	}
}
