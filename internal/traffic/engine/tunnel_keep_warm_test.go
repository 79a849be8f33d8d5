//go:build linux

package engine

import (
	"testing"
	"time"

	"roost/internal/core"
	"roost/internal/traffic/observe/hitrate"
)

func TestAKeyIsWarmWhileItHasAConnection(t *testing.T) {
	s := newTestLoop(t, nil, "192.0.2.1:80")
	tracker := hitrate.New()
	s.loop.engine.opts.Warm = tracker
	const upgrade = "Connection: Upgrade\r\nUpgrade: websocket\r\n\r\n"
	s.client(1<<20, "GET /room HTTP/1.1\r\nHost: a\r\n"+upgrade)
	s.node(0).receive([]byte("HTTP/1.1 101 Switching Protocols\r\n" + upgrade))
	s.client(1<<20, "GET /page HTTP/1.1\r\nHost: a\r\n\r\n")
	s.node(1).receive([]byte("HTTP/1.1 204 No Content\r\n\r\n"))
	s.turns(4)
	for end := s.kernel.now.Add(2 * core.WarmFor); s.kernel.now.Before(end); s.kernel.now = s.kernel.now.Add(time.Second) {
		s.turns(1)
		tracker.Collect(s.snap.Load(), s.loop.now)
	}
	pool := &s.snap.Load().Pools[0]
	if counts, r := tracker.Counts(pool.ID), tracker.Report(pool, s.loop.now); counts != (hitrate.Counts{First: 2, FirstHome: 2}) || r.Nodes[0].Warm != 1 {
		t.Errorf("Counts = %+v, Report = %+v; want two first requests, and only the WebSocket's key still warm", counts, r)
	}
}
