//go:build linux

package reactor

import (
	"fmt"
	"net"
	"slices"
	"syscall"
	"testing"
	"time"

	"roost/internal/core"
)

// relaySite is another balancer and ten nodes behind it, in virtual time. Two processors do all its work.
type relaySite struct {
	*testLoop
	room     int           // connections that it carries
	takes    time.Duration // a response
	response string

	now   time.Duration
	busy  [2]time.Duration // until when
	due   map[time.Duration][]func()
	conns []*fakeFD
	asked []time.Duration // when each request came

	dials, reached int
	longest        time.Duration // from a request to its node
}

const (
	siteStep                   = time.Millisecond
	handshakeCost, requestCost = 2500 * time.Microsecond, 300 * time.Microsecond
)

func newRelaySite(t *testing.T, room int, takes time.Duration) *relaySite {
	s := newTestLoop(t, func(set *setup) {
		set.pool.ConnectTimeout, set.pool.HeadTimeout, set.pool.IdleConns, set.pool.MaxTries = 2*time.Second, 0, 64, 1
	})
	snap := s.snap.Load()
	view, settings := &snap.Listeners[0], snap.Pools[0].Settings
	snap.Pools, view.Routes = nil, nil
	for i := range 10 { // a pool for each node, chosen by the host
		one := snapshot(view.Settings, settings, []string{oneNode})
		one.Pools[0].Nodes[0].Via = &core.RelayPath{Member: "lb2"}
		route := one.Listeners[0].Routes[0]
		route.Pool, route.Match.Hosts = core.PoolRef(i), []string{fmt.Sprint("n", i)}
		snap.Pools, view.Routes = append(snap.Pools, one.Pools[0]), append(view.Routes, route)
	}
	m := &relaySite{testLoop: s, room: room, takes: takes, response: noContent, due: map[time.Duration][]func(){}}
	s.loop.engine.opts.Now = func() time.Time { return s.loop.engine.started.Add(m.now) }
	s.loop.relayPeers["lb2"] = &relayPeer{ask: m.connect}
	s.kernel.onClose = func(f *fakeFD) {
		if i := slices.Index(m.conns, f); i >= 0 {
			m.conns = slices.Delete(m.conns, i, i+1)
		}
	}
	return m
}

// work calls f when a processor has spent cost, and a pause has passed.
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
		far.Close() // the site takes the bytes from the socket
		m.loop.relayDone(p, pending, &bridge{fd: f.fd, far: far}, nil)
	})
}

func (m *relaySite) ask(method string, node int) {
	request := fmt.Appendf(nil, "%s /%d HTTP/1.1\r\nHost: n%d\r\nConnection: close\r\n\r\n", method, len(m.asked), node)
	m.socket.queue, m.asked = append(m.socket.queue, &fakeFD{window: 1 << 20, in: request}), append(m.asked, m.now)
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
				m.reached, m.longest = m.reached+1, max(m.longest, m.now-m.asked[i])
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
		backlog          int           // requests that come at once,
		every            time.Duration // and then one by one, for 5 s
		takes            time.Duration
		method, response string
		dials            int           // at most
		within           time.Duration // every request has a connection
	}{
		"a cut with many requests under way":         {10, 100, 2500, ms, ms, "GET", noContent, 60, time.Second},
		"long responses":                             {1, 5000, 400, time.Second, 3 * time.Second, "GET", noContent, 500, time.Second},
		"a node that closes after each response":     {1, 100, 0, 4 * ms, 200 * ms, "GET", closes, 1250, 50 * ms},
		"more than there is room for, for a moment":  {10, 20, 200, 10 * ms, 20 * ms, "GET", noContent, 80, time.Second},
		"requests that may not be repeated":          {1, 100, 1, 1100 * ms, 0, "POST", noContent, 5, 3 * ms},
		"responses that never come":                  {1, 100, 1, 250 * ms, time.Hour, "GET", noContent, 21, 3 * ms},
		"little traffic to a node that answers soon": {1, 100, 1, 250 * ms, 0, "GET", noContent, 1, 3 * ms},
	} {
		t.Run(name, func(t *testing.T) {
			if testing.Short() && c.backlog > 200 {
				t.Skip("slow; run make long")
			}
			m := newRelaySite(t, c.room, c.takes)
			m.response = c.response
			for i := range c.backlog {
				m.ask(c.method, i%c.nodes)
			}
			for i := range int(5 * time.Second / c.every) {
				m.pass(c.every)
				m.ask(c.method, i%c.nodes)
			}
			m.pass(time.Second)
			t.Logf("%d dials, %d of %d requests reached their nodes, the longest waited %v", m.dials, m.reached, len(m.asked), m.longest)
			if m.reached != len(m.asked) || m.dials > c.dials || m.longest > c.within {
				t.Errorf("want all, with at most %d dials, within %v", c.dials, c.within)
			}
		})
	}
}

func TestIdleRelayedConnectionIsClosedToFreePeerCapacity(t *testing.T) {
	for node, name := range []string{"for a new connection to the same node", "for another node"} {
		m := newRelaySite(t, 10, 100*time.Millisecond)
		for range 10 {
			m.ask("GET", 0)
		}
		m.pass(2 * freshFor)
		m.longest = 0
		m.ask("POST", node)
		if m.pass(50 * time.Millisecond); len(m.conns) != 10 || m.reached != 11 || m.longest > 3*handshakeCost {
			t.Errorf("%s: %d connections, %d requests, it waited %v", name, len(m.conns), m.reached, m.longest)
		}
		if m.pass(relayIdle + time.Second); len(m.conns) > 0 {
			t.Errorf("%s: %d idle connections stay", name, len(m.conns))
		}
	}
}

func TestFullRelayPeerIsNotFloodedWithDials(t *testing.T) {
	m := newRelaySite(t, 0, 0)
	for range 600 {
		m.pass(5 * time.Millisecond)
		m.ask("GET", 0)
	}
	m.pass(2*time.Second + queueCheckEvery + siteStep)
	if most := int(5*time.Second/relayRetry) + maxRelayDials; len(m.records) != 600 || m.last().Fault != core.FaultRelay || m.dials > most {
		t.Errorf("%d have ended, the last with %v; it was asked %d times, want at most %d", len(m.records), m.last().Fault, m.dials, most)
	}
}
