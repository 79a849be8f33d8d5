//go:build linux

package engine

import (
	"slices"
	"testing"
	"time"

	"roost/internal/core"
)

// ownerLoop is a testLoop whose pool has moves and two nodes. All keys begin at n1.
type ownerLoop struct{ *testLoop }

func newOwnerLoop(t *testing.T, change func(*setup)) ownerLoop {
	s := ownerLoop{newTestLoop(t, func(set *setup) {
		set.pool.Moves.Rate = 20
		set.pool.Protocol = core.ProtocolHTTP1
		set.pool.BodyTimeout = time.Hour
		set.listener.BodyTimeout = time.Hour
		set.listener.SendTimeout = time.Hour
		if change != nil {
			change(set)
		}
	}, oneNode, "192.0.2.12:80")}
	s.change(func(v *core.PoolView) {
		v.Table.Policy.Owner = core.Available
		v.Pace.Rate = int32(v.Settings.Moves.Rate)
	})
	return s
}

// change publishes a snapshot with a changed copy of the pool.
func (s ownerLoop) change(f func(*core.PoolView)) {
	next := *s.snap.Load()
	next.Pools = slices.Clone(next.Pools)
	v := &next.Pools[0]
	table := *v.Table
	table.Roster, table.Pages = slices.Clone(table.Roster), slices.Clone(table.Pages)
	v.Table, v.Nodes = &table, slices.Clone(v.Nodes)
	f(v)
	v.Seal()
	s.snap.Store(&next)
}

// giveAway makes n2 the owner of a key.
func giveAway(key string, cause core.Cause) func(*core.PoolView) {
	return func(v *core.PoolView) {
		k := v.Table.Hash.Sum([]byte(key))
		at := v.Table.SlotOf(k) >> core.PageBits
		page := *v.Table.Pages[at]
		page.SetExceptions([]core.Exception{{Key: k, Cause: cause, Homes: []core.NodeRef{1}}})
		v.Table.Pages[at] = &page
	}
}

// setGroups publishes a snapshot in which the route looks up its keys in groups.
func (s ownerLoop) setGroups(groups map[string]string) {
	next := *s.snap.Load()
	next.Listeners = slices.Clone(next.Listeners)
	rt := *next.Listeners[0].Routes[0]
	rt.Keys = slices.Clone(rt.Keys)
	rt.Keys[0].Lookup = &core.Lookup{File: "groups.csv", Groups: groups}
	next.Listeners[0].Routes = []*core.Route{&rt}
	s.snap.Store(&next)
}

// open sends a request and answers it. It returns the client and the node.
func (s ownerLoop) open(request, response string) (c, n *fakeFD) {
	c = s.client(1<<20, request)
	n = s.node(len(s.dialled) - 1)
	n.receive([]byte(response))
	s.turns(3)
	return c, n
}

func (s ownerLoop) census() core.Census { return s.loop.strays.lastCount("pool") }

const (
	upgradeRequest  = "GET /k HTTP/1.1\r\nHost: h\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n\r\n"
	upgradeResponse = "HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n\r\n"
	eventsResponse  = "HTTP/1.1 200 OK\r\nContent-Type: text/event-stream; charset=utf-8\r\nTransfer-Encoding: chunked\r\n\r\n"
)

// forLongConns runs f for a tunnel and for an event stream. open starts one with the key /k.
func forLongConns(t *testing.T, change func(*setup), f func(t *testing.T, s ownerLoop, open func() (c, n *fakeFD))) {
	for name, texts := range map[string][2]string{"tunnel": {upgradeRequest, upgradeResponse}, "stream": {getRequest, eventsResponse}} {
		t.Run(name, func(t *testing.T) {
			s := newOwnerLoop(t, change)
			f(t, s, func() (c, n *fakeFD) { return s.open(texts[0], texts[1]) })
		})
	}
}

func TestRecordHasTheCauseOfAMove(t *testing.T) {
	for cause, change := range map[string]func(*core.PoolView){
		"rebalance": giveAway("/k", core.MovedGroup),
		"pin":       giveAway("/k", core.Pin),
		"failure":   func(v *core.PoolView) { v.Liveness = &core.Liveness{Dead: []uint64{1}} },
		"removed": func(v *core.PoolView) {
			v.Nodes[0].AdminState = core.AdminDown
			v.Table.Roster[0].Weight = 0
		},
		"down": func(v *core.PoolView) {
			v.Nodes[0].AdminState = core.AdminDown
			v.Nodes[0].Cut = true
			v.Table.Roster[0].Closed = true
			v.Pace.Paused = true
		},
		"drain": func(v *core.PoolView) {
			v.Nodes[0].AdminState = core.AdminDraining
			giveAway("/k", core.MovedGroup)(v)
		},
		"shutdown": nil,
	} {
		t.Run(cause, func(t *testing.T) {
			forLongConns(t, nil, func(t *testing.T, s ownerLoop, open func() (c, n *fakeFD)) {
				open()
				var to core.NodeID
				if change == nil {
					s.loop.engine.planRelease(time.Minute, true)
				} else {
					to = "n2"
					s.change(change)
				}
				s.run(3*time.Second, nil)
				if r := s.last(); !r.Moved || r.MovedTo != to || r.MoveCause.String() != cause || r.ClosedBy != core.ClosedByRoost || r.Aborted {
					t.Errorf("record = %+v, want a move to %q with cause %s, closed by Roost and not aborted", r, to, cause)
				}
			})
		})
	}
}

func TestRecordHasTheSideThatClosedFirst(t *testing.T) {
	for name, c := range map[string]struct {
		want string
		end  func(s ownerLoop, c, n *fakeFD)
	}{
		"client resets": {"client", func(_ ownerLoop, c, _ *fakeFD) { c.receiveReset() }},
		"node resets":   {"node", func(_ ownerLoop, _, n *fakeFD) { n.receiveReset() }},
		"aborted":       {"roost", func(s ownerLoop, c, _ *fakeFD) { s.loop.forceAbort(s.conn(c)) }},
		"node closes": {"node", func(s ownerLoop, c, n *fakeFD) {
			n.receiveEOF()
			s.turns(3)
			c.receiveEOF()
		}},
		"client closes": {"client", func(s ownerLoop, c, _ *fakeFD) {
			c.receiveEOF()
			s.turns(3)
			c.receiveReset()
		}},
	} {
		t.Run(name, func(t *testing.T) {
			forLongConns(t, nil, func(t *testing.T, s ownerLoop, open func() (c, n *fakeFD)) {
				client, node := open()
				c.end(s, client, node)
				s.run(time.Second, nil)
				if r := s.last(); r.ClosedBy.String() != c.want || r.Moved || r.MoveCause != 0 || len(s.loop.longConns) > 0 {
					t.Errorf("record %+v, %d connection lists; want closed by %s, no move and no lists", r, len(s.loop.longConns), c.want)
				}
			})
		})
	}
}

func TestChangedLookupRekeysOpenConnections(t *testing.T) {
	forLongConns(t, nil, func(t *testing.T, s ownerLoop, open func() (c, n *fakeFD)) {
		s.setGroups(map[string]string{"/k": "acme"})
		s.change(giveAway("globex", core.MovedGroup))
		open()
		s.run(2*sweepEvery+time.Second, nil) // long enough for a stream's exchange to shrink

		table := s.snap.Load().Pools[0].Table
		for _, c := range []struct {
			groups map[string]string
			key    string
		}{{nil, "/k"}, {map[string]string{"/k": "initech"}, "initech"}} {
			s.setGroups(c.groups)
			s.run(time.Second, nil)
			if got := s.census(); len(s.records) > 0 || got.Strays > 0 || got.Slots[table.SlotOf(table.Hash.Sum([]byte(c.key)))] != 1 {
				t.Fatalf("%d strays, records %+v; want one open connection in the slot of key %q, and no strays", got.Strays, s.records, c.key)
			}
		}

		s.setGroups(map[string]string{"/k": "globex"})
		s.run(3*time.Second, nil)
		if r := s.last(); r.MovedTo != "n2" || r.MoveCause != core.MovedByKeyChange || string(r.Key) != "globex" {
			t.Errorf("record = %+v, want a move to n2 because the key changed to globex", r)
		}
	})
}

func withoutKey(set *setup) { set.key = core.KeyOp{From: core.FromQuery, Name: "absent"} }

// drainKeyless opens n connections at n1, and drains that node.
func (s ownerLoop) drainKeyless(n int, open func() (c, n *fakeFD)) {
	s.change(func(v *core.PoolView) { v.Nodes[1].EffectiveWeight = 0 })
	for range n {
		open()
	}
	s.change(func(v *core.PoolView) {
		v.Nodes[0].AdminState = core.AdminDraining
		v.Nodes[0].EffectiveWeight = 0
		v.Nodes[1].EffectiveWeight = core.WeightOne
	})
}

func TestKeylessConnectionsLeaveADrainingNodeAtTheRate(t *testing.T) {
	forLongConns(t, withoutKey, func(t *testing.T, s ownerLoop, open func() (c, n *fakeFD)) {
		s.drainKeyless(60, open)
		s.run(1200*time.Millisecond, nil)
		if n := s.snap.Load().Pools[0].Live.Moved.Load(); n < 20 || n > 36 { // half a second's worth may go at once
			t.Errorf("%d connections moved in 1.2 s at 20/s, want 20 to 36", n)
		}
		s.run(4*time.Second, nil)
		if r := s.last(); len(s.records) != 60 || !r.Moved || r.MovedTo != "" || r.MoveCause != core.MovedByDrain || s.census().Nodes["n1"] > 0 {
			t.Errorf("%d records, %d connections on n1, last record %+v; want 60, 0, and a move by drain without a target", len(s.records), s.census().Nodes["n1"], r)
		}
	})
}

func TestKeylessConnectionsStayUntilTheDeadline(t *testing.T) {
	for name, change := range map[string]func(*core.PoolView){
		"when idle":     func(v *core.PoolView) { v.Settings.Moves.WhenIdle = true },
		"paused":        func(v *core.PoolView) { v.Pace.Paused = true },
		"no other node": func(v *core.PoolView) { v.Nodes[1].Health = core.Unhealthy },
	} {
		t.Run(name, func(t *testing.T) {
			forLongConns(t, withoutKey, func(t *testing.T, s ownerLoop, open func() (c, n *fakeFD)) {
				s.drainKeyless(1, open)
				s.change(change)
				s.run(3*time.Second, nil)
				if len(s.records) > 0 || s.census().Nodes["n1"] != 1 {
					t.Fatalf("before the deadline: connections by node %v, records %+v; want one still open on n1", s.census().Nodes, s.records)
				}
				s.change(func(v *core.PoolView) {
					v.Nodes[0].AdminState = core.AdminDown
					v.Nodes[0].Cut = true
				})
				s.run(time.Second, nil)
				if r := s.last(); r.ClosedBy != core.ClosedByRoost {
					t.Errorf("record after the node was cut = %+v, want closed by Roost", r)
				}
			})
		})
	}
}

func TestConnectionsAtAFallbackBelongToThatPool(t *testing.T) {
	forLongConns(t, nil, func(t *testing.T, s ownerLoop, open func() (c, n *fakeFD)) {
		spare := snapshot(core.ListenerSettings{}, s.snap.Load().Pools[0].Settings, []string{"192.0.2.13:80"}).Pools[0]
		spare.ID = "spare"
		spare.Table.Pool = "spare"
		s.snap.Load().Pools = append(s.snap.Load().Pools, spare)
		s.change(func(v *core.PoolView) {
			v.Settings.Fallback = "spare"
			v.Liveness = &core.Liveness{Dead: []uint64{3}}
		})
		open()
		s.change(func(v *core.PoolView) { v.Liveness = nil })
		s.run(3*time.Second, nil)
		if list := s.loop.longConns[spare.Nodes[0].Live]; len(s.records) > 0 || list == nil || list.pool != "spare" {
			t.Errorf("the fallback node has the connection list %+v, records %+v; want an open connection of pool spare", list, s.records)
		}
	})
}
