//go:build linux

package engine

import (
	"strings"
	"syscall"
	"testing"
	"time"

	"roost/internal/core"
	"roost/internal/core/keyload"
	"roost/internal/core/keymemory"
	"roost/internal/core/mono"
	"roost/internal/traffic/pick"
	"roost/internal/traffic/proxy"
)

// newLoopWithSession returns a loop whose first node has the session of the path /k.
func newLoopWithSession(t *testing.T, change func(*setup), nodes ...string) *testLoop {
	s := newTestLoop(t, func(set *setup) {
		set.pool.Keeps = core.KeepsSessions
		set.pool.Remember = time.Hour
		change(set)
	}, nodes...)
	pool := &s.snap.Load().Pools[0]
	now := mono.Of(s.kernel.now)
	keymemory.Configure(pool.Live, time.Hour, false, now)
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
		s.live().LastData.Store(s.loop.now)
		post("after a failed connect, while the node still sends", 1)
		s.live().LastData.Store(s.loop.now.Add(-firstAckCheck))
		post("after a failed connect and silence", 2)
		post("after the node has returned", 2)
	}
}

func TestLimitsOfTheWaitForASilentNode(t *testing.T) {
	noneWorks := func(p *core.PoolView) {
		p.RecentlyUp = true
		for i := range p.Nodes {
			p.Nodes[i].Health = core.Unhealthy
			p.Nodes[i].EffectiveWeight = 0
			p.Nodes[i].InGrace = true
		}
	}
	for name, c := range map[string]struct {
		change func(*core.PoolView)
		want   time.Duration
	}{
		"another node works": {func(*core.PoolView) {}, proxy.SessionWait},
		"short outage":       {noneWorks, proxy.SessionWait},
		"long outage":        {func(p *core.PoolView) { noneWorks(p); p.RecentlyUp = false }, 0},
		"no queue":           {func(p *core.PoolView) { noneWorks(p); p.Settings.QueueLen = 0 }, 0},
		"fallback pool":      {func(p *core.PoolView) { noneWorks(p); p.Settings.Fallback = "spare" }, 0},
	} {
		s := newLoopWithSession(t, func(set *setup) { set.pool.QueueLen = 1 }, oneNode, otherNode)
		s.dialsHang = true
		s.client(1<<20, getRequest)
		s.changePool(c.change)
		s.node(0).finishConnect(syscall.EHOSTUNREACH)
		began := s.kernel.now
		for s.turns(1); len(s.records) == 0; s.turns(1) {
			s.live().BackoffUntil.Store(never) // as if other requests kept failing
		}
		if took := s.kernel.now.Sub(began); (took-c.want).Abs() > time.Second || s.last().Status != 502 {
			t.Errorf("%s: status %d after %v, want 502 after %v", name, s.last().Status, took, c.want)
		}
	}
}

func TestOnlyRequestsThatWouldBeRetriedUseTheConnectionsToASilentNode(t *testing.T) {
	for _, c := range []struct {
		method       string
		protocol     core.NodeProtocol
		tries, dials int
	}{
		{"GET", core.ProtocolHTTP1, 3, 1},
		{"PUT", core.ProtocolHTTP1, 3, 1},
		{"GET", core.ProtocolH2C, 3, 1},
		{"PUT", core.ProtocolH2C, 3, 2},
		{"GET", core.ProtocolHTTP1, 1, 2},
	} {
		s := newLoopWithSession(t, func(set *setup) {
			set.pool.Protocol = c.protocol
			set.pool.MaxTries = c.tries
		}, oneNode, otherNode)
		s.client(1<<20, emptyPost)
		if c.protocol == core.ProtocolHTTP1 {
			s.node(0).receive([]byte(noContent))
		}
		s.turns(2)
		s.live().BackoffUntil.Store(s.loop.now.Add(pick.Backoff))
		s.live().LastData.Store(s.loop.now.Add(-firstAckCheck))
		if s.client(1<<20, strings.Replace(emptyPost, "POST", c.method, 1)); len(s.dialled) != c.dials {
			t.Errorf("%s with protocol %v and %d tries: %d dials in all, want %d", c.method, c.protocol, c.tries, len(s.dialled), c.dials)
		}
	}
}

func TestRoomAvoidsConnectionsFromBeforeItsOwnerFellSilent(t *testing.T) {
	s := newTestLoop(t, nil, oneNode)
	s.changePool(func(p *core.PoolView) {
		p.Table.Policy.Owner = core.Available
		p.Table.Policy.HoldFor = 3 * time.Second
		p.Nodes[0].InGrace = true
	})
	s.client(1<<20, emptyPost)
	s.node(0).receive([]byte(noContent))
	s.turns(2)
	s.live().BackoffUntil.Store(s.loop.now.Add(pick.Backoff))
	s.live().LastData.Store(s.loop.now.Add(-firstAckCheck))
	if s.client(1<<20, emptyPost); len(s.dialled) != 2 {
		t.Errorf("%d dials in all after a failed connect, want 2", len(s.dialled))
	}
}

func TestLimitsOfTheWaitForASilentOwner(t *testing.T) {
	for name, c := range map[string]struct {
		silentNodes                 int
		holdFor, verdictAfter, want time.Duration
	}{
		"the owner keeps its rooms after the verdict": {1, core.FullHold, 5 * time.Second, 5 * time.Second},
		"no verdict":          {1, core.FullHold, time.Hour, proxy.SessionWait},
		"a shorter hold time": {1, time.Second, time.Hour, proxy.SessionWait / 3},
		"nearly the full one": {1, core.FullHold - time.Millisecond, time.Hour, proxy.SessionWait},
		"no other node":       {2, core.FullHold, time.Hour, core.FullHold},
	} {
		s := newTestLoop(t, nil, oneNode, otherNode)
		setDoubt := func(inDoubt bool) {
			s.changePool(func(p *core.PoolView) {
				p.Table.Policy.Owner = core.Available
				p.Table.Policy.HoldFor = c.holdFor
				order := p.Table.Walk(p.Table.Hash.Sum([]byte("/k")))
				for range c.silentNodes {
					ref, _ := order.Next()
					p.Nodes[ref].Health = core.Unhealthy
					p.Nodes[ref].EffectiveWeight = 0
					p.Nodes[ref].InGrace = inDoubt
				}
			})
		}
		setDoubt(true)
		s.dialsHang = true
		s.client(1<<20, getRequest)
		s.node(0).finishConnect(syscall.EHOSTUNREACH)
		began := s.kernel.now
		for s.turns(1); len(s.records) == 0; s.turns(1) {
			for _, n := range s.snap.Load().Pools[0].Nodes {
				n.Live.BackoffUntil.Store(never) // as if other requests kept failing
			}
			setDoubt(s.kernel.now.Sub(began) < c.verdictAfter)
		}
		if took := s.kernel.now.Sub(began); (took-c.want).Abs() > time.Second || s.last().Status != 502 {
			t.Errorf("%s: status %d after %v, want 502 after %v", name, s.last().Status, took, c.want)
		}
	}
}

func TestRoomTriesItsOwnerAgainAfterSilence(t *testing.T) {
	for _, c := range []struct {
		errno   syscall.Errno
		holdFor time.Duration
		dials   int
	}{
		{syscall.EHOSTUNREACH, core.FullHold, 2},
		{syscall.EHOSTUNREACH, core.FullHold - time.Millisecond, 2},
		{syscall.EHOSTUNREACH, time.Second, 2},
		{syscall.EHOSTUNREACH, 0, 1},
		{syscall.ECONNREFUSED, core.FullHold, 1},
	} {
		s := newTestLoop(t, nil, oneNode)
		s.changePool(func(p *core.PoolView) {
			p.Table.Policy.Owner = core.Available
			p.Table.Policy.HoldFor = c.holdFor
		})
		s.dialsHang = true
		s.client(1<<20, emptyPost)
		s.node(0).finishConnect(c.errno)
		s.run(time.Minute, nil)
		if len(s.dialled) != c.dials || len(s.records) != 1 {
			t.Errorf("%v with hold_for %v: %d dials and %d finished requests, want %d and 1", c.errno, c.holdFor, len(s.dialled), len(s.records), c.dials)
		}
	}
}

func TestOneNodeCannotTakeTheWholeQueue(t *testing.T) {
	s := newLoopWithSession(t, func(set *setup) {
		set.pool.MaxInFlight = 1
		set.pool.QueueLen = 12
		set.pool.QueueTimeout = time.Minute
	}, oneNode, otherNode)
	pool := &s.snap.Load().Pools[0]
	pick.Bind(pool, pool.Table.Hash.Sum([]byte("/other")), 1, mono.Of(s.kernel.now))
	s.clients(13, getRequest)
	for i := range 4 {
		if c := s.client(1<<20, "GET /other HTTP/1.1\r\nHost: h\r\n\r\n"); len(c.out) > 0 {
			t.Errorf("request %d for the other node got %.20q, want it to wait", i, c.out)
		}
	}
	if waiting := pool.Live.Waiting.Load(); waiting != 12 || len(s.records) != 3 {
		t.Errorf("%d requests wait and %d were refused, want 12 and 3", waiting, len(s.records))
	}
}

func TestOnlyADismissedSessionLeavesItsNode(t *testing.T) {
	for key, want := range map[string]int64{"/k": 0, "/other": 1} {
		s := newLoopWithSession(t, func(*setup) {}, oneNode, otherNode)
		s.changePool(func(p *core.PoolView) {
			p.Nodes[0].Dismissed = &core.KeyList{keyload.Tag(p.Table.Hash.Sum([]byte(key)))}
		})
		s.client(1<<20, getRequest)
		if got := s.live().InFlight.Load(); got != want {
			t.Errorf("with %s dismissed, the node of /k has %d requests, want %d", key, got, want)
		}
	}
}

func TestDismissedSessionStaysOnItsNewNode(t *testing.T) {
	s := newLoopWithSession(t, func(*setup) {}, oneNode, otherNode)
	s.changePool(func(p *core.PoolView) {
		p.Nodes[0].Dismissed = &core.KeyList{keyload.Tag(p.Table.Hash.Sum([]byte("/k")))}
	})
	s.client(1<<20, getRequest)
	s.node(0).receive([]byte(noContent))
	s.turns(2)
	s.changePool(func(p *core.PoolView) { p.Nodes[0].Dismissed = nil })
	s.client(1<<20, getRequest)
	nodes := s.snap.Load().Pools[0].Nodes
	if former, current := nodes[0].Live.InFlight.Load(), nodes[1].Live.InFlight.Load(); former != 0 || current != 1 {
		t.Errorf("the session's former node has %d requests and its new one %d, want 0 and 1", former, current)
	}
}

// A client with a short timeout would otherwise never reach the other node.
func TestSessionSkipsADeadMachineWhileNoNodeIsHealthy(t *testing.T) {
	for staysDown, want := range map[bool]int64{true: 0, false: 1} {
		s := newLoopWithSession(t, func(*setup) {}, oneNode, otherNode)
		s.changePool(func(p *core.PoolView) {
			for i := range p.Nodes {
				p.Nodes[i].Health = core.Unhealthy
				p.Nodes[i].EffectiveWeight = 0
			}
			p.Nodes[0].StaysDown = staysDown
		})
		s.client(1<<20, getRequest)
		if got := s.live().InFlight.Load(); got != want || len(s.dialled) != 1 {
			t.Errorf("with StaysDown %v, the session's node has %d of %d attempts, want %d of 1", staysDown, got, len(s.dialled), want)
		}
	}
}

// The first node that returns from a restart of the whole pool would otherwise get every waiting request.
func TestWaitingSessionTriesOnlyItsOwnNodeInAShortOutage(t *testing.T) {
	s := newLoopWithSession(t, func(set *setup) { set.pool.QueueLen = 8 }, oneNode, otherNode)
	s.changePool(func(p *core.PoolView) {
		p.RecentlyUp = true
		for i := range p.Nodes {
			p.Nodes[i].Health = core.Unhealthy
			p.Nodes[i].EffectiveWeight = 0
			p.Nodes[i].InGrace = true
		}
	})
	s.dialsHang = true
	s.client(1<<20, getRequest)
	for dial := range 16 {
		if own := s.live().InFlight.Load(); own != 1 || len(s.dialled) != dial+1 {
			t.Fatalf("after %d dials, the session's node has %d attempts, want %d dials and 1 attempt", len(s.dialled), own, dial+1)
		}
		s.node(dial).finishConnect(syscall.ECONNREFUSED)
		s.run(400*time.Millisecond, nil)
	}
	if len(s.records) > 0 {
		t.Errorf("%d requests have ended, want the only one to wait", len(s.records))
	}
}
