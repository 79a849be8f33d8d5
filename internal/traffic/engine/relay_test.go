//go:build linux

package engine

import (
	"fmt"
	"net"
	"slices"
	"syscall"
	"testing"
	"time"

	"roost/internal/core"
	"roost/internal/core/mono"
)

// relaySite simulates a relaying balancer and ten nodes behind it, in virtual time. It has two processors.
type relaySite struct {
	*testLoop
	room     int           // limit on relayed connections
	takes    time.Duration // response time of the nodes
	response string

	now      time.Duration
	busy     [2]time.Duration // when each processor becomes idle
	due      map[time.Duration][]func()
	conns    []*fakeFD
	arrivals []time.Duration // arrival time of each request

	dials, reached int
	longest        time.Duration // longest delay until a request reached its node
}

const (
	siteStep                   = time.Millisecond
	handshakeCost, requestCost = 2500 * time.Microsecond, 300 * time.Microsecond
)

func newRelaySite(t *testing.T, room int, takes time.Duration) *relaySite {
	s := newTestLoop(t, func(set *setup) {
		set.pool.ConnectTimeout = 2 * time.Second
		set.pool.HeadTimeout = 0
		set.pool.IdleConns = 64
		set.pool.MaxTries = 1
	})
	snap := s.snap.Load()
	view := &snap.Listeners[0]
	settings := snap.Pools[0].Settings
	snap.Pools = nil
	view.Routes = nil
	for i := range 10 { // a pool for each node, chosen by the host
		one := snapshot(view.Settings, settings, []string{oneNode})
		one.Pools[0].Nodes[0].Via = &core.RelayPath{Member: "lb2"}
		route := one.Listeners[0].Routes[0]
		route.Pool, route.Match.Hosts = core.PoolRef(i), []string{fmt.Sprint("n", i)}
		snap.Pools = append(snap.Pools, one.Pools[0])
		view.Routes = append(view.Routes, route)
	}
	m := &relaySite{testLoop: s, room: room, takes: takes, response: noContent, due: map[time.Duration][]func(){}}
	s.loop.engine.opts.Clock = func() (mono.Time, mono.Offset) { return s.loop.engine.started.Add(m.now), 0 }
	s.loop.relayPeers["lb2"] = &relayPeer{ask: m.connect}
	s.kernel.onClose = func(f *fakeFD) {
		if i := slices.Index(m.conns, f); i >= 0 {
			m.conns = slices.Delete(m.conns, i, i+1)
		}
	}
	return m
}

// work calls f after cost has been spent on a processor, and then pause has passed.
func (m *relaySite) work(cost, pause time.Duration, f func()) {
	slices.Sort(m.busy[:])
	m.busy[0] = max(m.busy[0], m.now) + cost
	at := (m.busy[0] + pause + siteStep - 1).Truncate(siteStep)
	m.due[at] = append(m.due[at], f)
}

func (m *relaySite) connect(p *relayPeer, pending pendingDial) {
	m.dials++
	m.work(handshakeCost, 0, func() {
		if len(m.conns) == m.room {
			m.loop.relayDone(p, pending, nil, syscall.EAGAIN)
			return
		}
		f := m.kernel.add(&fakeFD{window: 1 << 20})
		m.conns = append(m.conns, f)
		far, _ := net.Pipe()
		far.Close() // the site reads from the fake socket instead
		m.loop.relayDone(p, pending, &bridge{fd: f.fd, far: far}, nil)
	})
}

func (m *relaySite) request(method string, node int) {
	request := fmt.Appendf(nil, "%s /%d HTTP/1.1\r\nHost: n%d\r\nConnection: close\r\n\r\n", method, len(m.arrivals), node)
	m.socket.queue = append(m.socket.queue, &fakeFD{window: 1 << 20, in: request})
	m.arrivals = append(m.arrivals, m.now)
	m.loop.accept(0)
}

func (m *relaySite) pass(d time.Duration) {
	for range d / siteStep {
		for _, f := range m.due[m.now] {
			f()
		}
		m.turns(1)
		for _, c := range m.conns {
			if len(c.out) > 0 {
				var i int
				fmt.Sscanf(string(c.takeOutput(1<<20)), "%s /%d", new(string), &i)
				m.reached = m.reached + 1
				m.longest = max(m.longest, m.now-m.arrivals[i])
				m.work(requestCost, m.takes, func() { c.receive([]byte(m.response)) })
			}
		}
		m.now += siteStep
	}
}

func TestUnreachableNodeIsServedThroughRelay(t *testing.T) {
	t.Parallel()
	const ms, closes = time.Millisecond, "HTTP/1.1 204 No Content\r\nConnection: close\r\n\r\n"
	for name, c := range map[string]struct {
		nodes, room      int
		backlog          int           // requests that arrive at once
		every            time.Duration // interval of further requests, for 5 s
		takes            time.Duration
		method, response string
		dials            int           // at most
		within           time.Duration // limit on the time until a request reaches its node
	}{
		"partition with many requests in flight":  {10, 100, 2500, ms, ms, "GET", noContent, 60, time.Second},
		"long responses":                          {1, 5000, 400, time.Second, 3 * time.Second, "GET", noContent, 500, time.Second},
		"a node that closes after each response":  {1, 100, 0, 4 * ms, 200 * ms, "GET", closes, 1250, 50 * ms},
		"burst over the relay's connection limit": {10, 20, 200, 10 * ms, 20 * ms, "GET", noContent, 80, time.Second},
		"non-idempotent requests":                 {1, 100, 1, 1100 * ms, 0, "POST", noContent, 5, 3 * ms},
		"node that never responds":                {1, 100, 1, 250 * ms, time.Hour, "GET", noContent, 21, 3 * ms},
		"little traffic to a fast node":           {1, 100, 1, 250 * ms, 0, "GET", noContent, 1, 3 * ms},
	} {
		t.Run(name, func(t *testing.T) {
			if testing.Short() && c.backlog > 200 {
				t.Skip("slow; run make long")
			}
			m := newRelaySite(t, c.room, c.takes)
			m.response = c.response
			for i := range c.backlog {
				m.request(c.method, i%c.nodes)
			}
			for i := range int(5 * time.Second / c.every) {
				m.pass(c.every)
				m.request(c.method, i%c.nodes)
			}
			m.pass(time.Second)
			t.Logf("%d dials, %d of %d requests reached their nodes, the longest waited %v", m.dials, m.reached, len(m.arrivals), m.longest)
			if m.reached != len(m.arrivals) || m.dials > c.dials || m.longest > c.within {
				t.Errorf("%d requests reached their nodes, with %d dials and a longest wait of %v; want %d, at most %d and at most %v",
					m.reached, m.dials, m.longest, len(m.arrivals), c.dials, c.within)
			}
		})
	}
}

func TestIdleRelayedConnectionIsClosedToFreePeerCapacity(t *testing.T) {
	for node, name := range []string{"for a new connection to the same node", "for another node"} {
		m := newRelaySite(t, 10, 100*time.Millisecond)
		for range 10 {
			m.request("GET", 0)
		}
		m.pass(2 * freshFor)
		m.longest = 0
		m.request("POST", node)
		if m.pass(50 * time.Millisecond); len(m.conns) != 10 || m.reached != 11 || m.longest > 3*handshakeCost {
			t.Errorf("%s: %d relayed connections, %d requests delivered, the POST waited %v; want 10, 11 and at most %v", name, len(m.conns), m.reached, m.longest, 3*handshakeCost)
		}
		if m.pass(relayIdle + time.Second); len(m.conns) > 0 {
			t.Errorf("%s: %d relayed connections are open after relayIdle, want 0", name, len(m.conns))
		}
	}
}

func TestFullRelayPeerIsNotFloodedWithDials(t *testing.T) {
	m := newRelaySite(t, 0, 0)
	for range 600 {
		m.pass(5 * time.Millisecond)
		m.request("GET", 0)
	}
	m.pass(2*time.Second + queueCheckEvery + siteStep)
	if most := int(5*time.Second/relayRetry) + maxRelayDials; len(m.records) != 600 || m.last().Fault != core.FaultRelay || m.dials > most {
		t.Errorf("%d requests ended, the last with fault %v, after %d relay dials; want 600, %v and at most %d", len(m.records), m.last().Fault, m.dials, core.FaultRelay, most)
	}
}
