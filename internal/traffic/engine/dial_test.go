//go:build linux

package engine

import (
	"bytes"
	"context"
	"encoding/pem"
	"net"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"slices"
	"syscall"
	"testing"
	"time"

	"golang.org/x/net/http2"
	"golang.org/x/sys/unix"

	"roost/internal/core"
	"roost/internal/traffic/engine/enginetest"
	"roost/internal/traffic/engine/kernel"
)

const (
	otherNode = "192.0.2.12:80"
	emptyPost = "POST /k HTTP/1.1\r\nHost: h\r\nContent-Length: 0\r\n\r\n"
)

func dialHTTP2(set *setup) { set.pool.Protocol = core.ProtocolH2C }

// changePool publishes a snapshot with a changed copy of the first pool.
func (s *testLoop) changePool(change func(*core.PoolView)) {
	next := *s.snap.Load()
	next.Pools = slices.Clone(next.Pools)
	next.Pools[0].Nodes = slices.Clone(next.Pools[0].Nodes)
	change(&next.Pools[0])
	next.Pools[0].Seal()
	s.snap.Store(&next)
}

// clients connects n clients at once, each of which sends first.
func (s *testLoop) clients(n int, first string) (all []*fakeFD) {
	for range n {
		all = append(all, &fakeFD{window: 1 << 20, in: []byte(first)})
	}
	s.socket.queue = append(s.socket.queue, all...)
	s.turns(2 + n/acceptBatch)
	return all
}

func (f *fakeFD) finishConnect(errno syscall.Errno) {
	f.connecting = false
	f.connectErrno = errno
	f.changed = true
}

// framesToNode returns the number of frames of a type that the loop has sent.
func (f *fakeFD) framesToNode(kind http2.FrameType) (n int) {
	frames := http2.NewFramer(nil, bytes.NewReader(bytes.TrimPrefix(f.out, []byte(http2.ClientPreface))))
	for {
		frame, err := frames.ReadFrame()
		if err != nil {
			return n
		}
		if frame.Header().Type == kind {
			n++
		}
	}
}

// This test uses the fake kernel, so that nothing is sent anywhere even if the check is broken.
func TestAForbiddenAddressIsNotDialled(t *testing.T) {
	for _, addr := range []string{"169.254.1.1:80", "[fe80::1]:80", "[fe80::1%1]:80", "[::ffff:169.254.1.1]:80", slowName + ":80"} {
		for _, change := range []func(*setup){nil, dialHTTP2} {
			s := newTestLoop(t, change, addr)
			s.resolveTo("169.254.1.1")
			c := s.client(1<<20, getRequest)
			if r := s.last(); len(s.dialled) > 0 || r.Status != 502 || r.Reason != "node_forbidden" || r.Cause == "" || bytes.Contains(c.out, []byte("169.254")) {
				t.Errorf("node %s: %d dials, response %q, record %+v; want no dial, and 502 node_forbidden with a cause but without the address in the response",
					addr, len(s.dialled), c.out, r)
			}
			s.changePool(func(p *core.PoolView) {
				p.Settings.AllowLinkLocal = true
				p.Nodes[0].Live = &core.Live{}
			})
			if s.client(1<<20, getRequest); len(s.dialled) != 1 {
				t.Errorf("node %s with AllowLinkLocal: %d dials, want 1", addr, len(s.dialled))
			}
		}
	}
}

func TestNameIsNotDialledAtAnAddressThatIsOffLimits(t *testing.T) {
	hosts := core.BalancerHosts{netip.MustParseAddr("192.0.2.1"): true}
	for ip, isAllowed := range map[string]bool{"192.0.2.5": true, "192.0.2.1": false, "127.0.1.1": false} {
		s := newTestLoop(t, nil, slowName+":80")
		s.snap.Load().Pools[0].Nodes[0].Live.SetOffLimits(hosts)
		s.resolveTo(ip)
		s.client(1<<20, getRequest)
		if got := len(s.dialled) > 0; got != isAllowed {
			t.Errorf("a request dials %s: %t, want %t", ip, got, isAllowed)
		}
		if isAllowed {
			continue
		}
		if err := dialerFor(&core.PoolSettings{}, hosts, 0).Control("tcp", ip+":80", nil); err != errOffLimits {
			t.Errorf("a relay's dial of %s returns %v, want %v", ip, err, errOffLimits)
		}
	}
}

func TestAnAddressKeepsItsZone(t *testing.T) {
	for addr, want := range map[string]uint32{"[::1]:80": 0, "[::1%lo]:80": 1, "[::1%7]:80": 7} {
		if got := (&kernel.Target{Addr: netip.MustParseAddrPort(addr)}).Zone(); got != want {
			t.Errorf("zone of %s = %d, want %d", addr, got, want)
		}
	}
}

func TestOldOrLongIdleConnectionsAreNotReused(t *testing.T) {
	for name, c := range map[string]struct {
		field, request string
		pause          time.Duration
		times, dials   int
	}{
		"GET after a long pause":      {"", getRequest, 3 * time.Second, 2, 1},
		"POST after a long pause":     {"", emptyPost, 3 * time.Second, 2, 2},
		"POST after a short pause":    {"", emptyPost, freshFor / 2, 2, 1},
		"idle for too long":           {"", getRequest, 6 * time.Second, 2, 2},
		"past the advertised timeout": {"Keep-Alive: timeout=3\r\n", getRequest, 2500 * time.Millisecond, 2, 2},
		"too old":                     {"", getRequest, maxConnAge / 100, 110, 2},
	} {
		s := newTestLoop(t, nil, oneNode)
		for range c.times {
			s.client(1<<20, c.request)
			s.node(len(s.dialled) - 1).receive([]byte("HTTP/1.1 204 No Content\r\n" + c.field + "\r\n"))
			s.run(c.pause, nil)
		}
		if len(s.dialled) != c.dials {
			t.Errorf("%s: %d dials, want %d", name, len(s.dialled), c.dials)
		}
	}
}

func TestIdleConnectionsAreLimitedAndClosedWithTheirNode(t *testing.T) {
	s := newTestLoop(t, func(set *setup) {
		set.pool.IdleConns = 3
		set.pool.IdleTimeout = time.Hour
	}, oneNode)
	s.clients(5, getRequest)
	for _, n := range s.dialled {
		n.receive([]byte(noContent))
	}
	if s.run(2*sweepEvery, nil); s.loop.idleCount != 3 {
		t.Errorf("%d idle connections after 5 responses, want the limit of 3", s.loop.idleCount)
	}
	s.changePool(func(p *core.PoolView) { p.Nodes = nil })
	if s.run(2*sweepEvery, nil); s.loop.idleCount != 0 || len(s.loop.idleConns) != 0 {
		t.Errorf("after the node was removed: %d idle connections to %d nodes, want none", s.loop.idleCount, len(s.loop.idleConns))
	}
}

func TestDataOnIdleConnectionInSameTurnIsNotAResponse(t *testing.T) {
	s := newTestLoop(t, nil, oneNode)
	c := s.client(1<<20, getRequest)
	for i := range 20 { // the kernel shuffles the events
		s.node(i).receive([]byte(noContent))
		s.turns(2)
		s.node(i).receive([]byte("HTTP/1.1 408 Request Timeout\r\nContent-Length: 0\r\n\r\n"))
		c.receive([]byte(getRequest))
		if s.turns(2); s.last().Status != 204 {
			t.Fatalf("record after an unsolicited 408 = %+v, want the previous status 204", s.last())
		}
	}
}

func TestRequestsShareADial(t *testing.T) {
	for name, c := range map[string]struct {
		then           func(s *testLoop, first *fakeFD)
		dials, streams int
	}{
		"dial succeeds":   {func(s *testLoop, _ *fakeFD) { s.node(0).finishConnect(0) }, 1, 20},
		"dial is refused": {func(s *testLoop, _ *fakeFD) { s.node(0).finishConnect(syscall.ECONNREFUSED) }, 2, 20},
		"dial times out":  {func(s *testLoop, _ *fakeFD) { s.run(5*time.Second, nil) }, 2, 20},
		"first client leaves": {func(s *testLoop, first *fakeFD) {
			first.receiveReset()
			s.turns(1)
			s.node(0).finishConnect(0)
		}, 2, 19},
		"node becomes unhealthy": {func(s *testLoop, _ *fakeFD) {
			s.changePool(func(p *core.PoolView) { p.Nodes[0].Health = core.Unhealthy })
		}, 2, 20},
	} {
		s := newTestLoop(t, dialHTTP2, oneNode, otherNode)
		s.dialsHang = true
		first := s.client(1<<20, emptyPost)
		s.clients(19, emptyPost)
		s.run(time.Second, nil)
		s.dialsHang = false
		c.then(s, first)
		s.run(time.Second, nil)
		if n := s.node(len(s.dialled) - 1).framesToNode(http2.FrameHeaders); len(s.dialled) != c.dials || n != c.streams {
			t.Errorf("%s: %d dials, the last with %d streams; want %d and %d", name, len(s.dialled), n, c.dials, c.streams)
		}
	}
}

func TestWaitingForAnOwnerHasLimits(t *testing.T) {
	for name, change := range map[string]func(*setup){"HTTP": nil, "TCP": serveTCP} {
		s := newTestLoop(t, change, oneNode, otherNode)
		s.changePool(func(p *core.PoolView) {
			p.Table.Policy.Owner = core.Available
			p.Table.Policy.HoldFor = 2 * time.Second
		})
		s.live().BackoffUntil.Store(never)
		want := func(when string, parked, ended int) {
			if s.loop.parked != parked || len(s.records) != ended {
				t.Fatalf("%s, %s: %d clients are parked and %d have ended, want %d and %d", name, when, s.loop.parked, len(s.records), parked, ended)
			}
		}
		all := s.clients(maxParked+1, getRequest)
		if name == "TCP" {
			want("under the higher limit for tunnels", maxParked+1, 0)
			all[maxParked].receiveReset()
			s.turns(2)
		}
		want("at the limit", maxParked, 1)
		all[0].receiveReset()
		s.run(time.Second, nil)
		want("after a client reset", maxParked-1, 2)
		s.run(1200*time.Millisecond, nil)
		want("after HoldFor", 0, maxParked+1)
		s.client(1<<20, getRequest)
		s.live().BackoffUntil.Store(0)
		if s.run(2*queueCheckEvery, nil); !bytes.HasPrefix(s.node(0).out, []byte("GET /k")) {
			t.Errorf("%s: the recovered owner received %q, want GET /k", name, s.node(0).out)
		}
	}
}

// gRPC servers allow one ping in 5 minutes, and in 2 hours without calls.
func TestASilentNodeIsSentNoPings(t *testing.T) {
	s := newTestLoop(t, func(set *setup) { dialHTTP2(set); set.pool.BodyTimeout = 0 }, oneNode)
	c := s.client(1<<20, getRequest)
	var response bytes.Buffer
	f := http2.NewFramer(&response, nil)
	f.WriteSettings()
	f.WriteSettingsAck()
	f.WriteHeaders(http2.HeadersFrameParam{StreamID: 1, BlockFragment: []byte{0x88}, EndHeaders: true}) // :status 200
	s.node(0).receive(response.Bytes())
	s.run(3*time.Hour, nil)
	if n := s.node(0).framesToNode(http2.FramePing); n > 0 || c.closed || !bytes.HasPrefix(c.out, []byte("HTTP/1.1 200")) {
		t.Errorf("after 3 silent hours: %d pings, client received %q, closed %v; want no pings and an open 200 response", n, c.out, c.closed)
	}
}

// Without pings, TCP must detect a dead host, both on idle connections and with unacknowledged data.
func TestNodeSessionsEndWhenHostIsUnreachable(t *testing.T) {
	addr := enginetest.Node(t, func(http.ResponseWriter, *http.Request) {})
	for _, via := range []*core.RelayPath{nil, {Member: "lb2"}} {
		p := enginetest.Start(t, open, func(s *enginetest.Setup) {
			s.Pool.Protocol = core.ProtocolH2C
			s.Relay = func(context.Context, *core.RelayPath) (net.Conn, error) { return net.Dial("tcp", addr) }
			s.Edit = func(s *core.Snapshot) { s.Pools[0].Nodes[0].Via = via }
		}, addr)
		enginetest.Get(t, enginetest.Client(t), "http://"+p.Addr)
		var got []int
		read := func(fd int) {
			for _, option := range []int{unix.TCP_USER_TIMEOUT, unix.TCP_KEEPIDLE, unix.TCP_KEEPINTVL} {
				value, _ := unix.GetsockoptInt(fd, unix.IPPROTO_TCP, option)
				got = append(got, value)
			}
		}
		done := make(chan bool)
		p.Engine.(*testEngine).loops[0].post(func(l *loop) {
			defer close(done)
			l.slab.all(func(c *conn) {
				if c.bridged {
					l.bridges[c.index].control(read)
				} else if c.state == multiplexing {
					read(int(c.fd))
				}
			})
		})
		if <-done; !slices.Equal(got, []int{45_000, 15, 15}) {
			t.Errorf("relay %v: TCP_USER_TIMEOUT, TCP_KEEPIDLE and TCP_KEEPINTVL = %v, want [45000 15 15]", via, got)
		}
	}
}

func TestAHandshakeWithANodeDoesNotWaitForThoseOfClients(t *testing.T) {
	node := httptest.NewTLSServer(http.NotFoundHandler())
	defer node.Close()
	ca := pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: node.Certificate().Raw})
	r := startProxy(t, func(s *setup) { s.pool.TLS = &core.NodeTLS{CA: ca} }, node.Listener.Addr().String())
	setHandshakeLimits(r.engine, func(s *handshakeScheduler) { s.assured = 0 })
	if r.dial(getRequest); r.wait(1).Status != 404 {
		t.Errorf("record without room for clients' handshakes = %+v, want the node's status 404", r.wait(1))
	}
}

func TestRequestsWaitWhileAMajorityIsAbsent(t *testing.T) {
	for name, change := range map[string]func(*setup){"HTTP": nil, "TCP": serveTCP} {
		s := newTestLoop(t, change, oneNode)
		setAwaits := func(awaits bool) {
			s.changePool(func(p *core.PoolView) {
				p.Table.Policy.Owner = core.Strict
				p.Table.Policy.HoldFor = 0
				p.Minority = awaits
				p.AwaitsMajority = awaits
			})
		}
		setAwaits(true)
		s.client(1<<20, getRequest)
		s.run(core.MajorityWait/2, nil)
		s.client(1<<20, getRequest)
		if s.loop.parked != 2 {
			t.Fatalf("%s: %d requests are parked while a majority is awaited, want 2", name, s.loop.parked)
		}
		s.run(core.MajorityWait*2/3, nil)
		if s.loop.parked != 1 || len(s.records) != 1 {
			t.Fatalf("%s, after the first request's limit: %d requests are parked and %d have ended, want 1 and 1", name, s.loop.parked, len(s.records))
		}
		setAwaits(false)
		s.run(2*queueCheckEvery, nil)
		if !bytes.HasPrefix(s.node(0).out, []byte("GET /k")) {
			t.Errorf("%s: after the majority was confirmed, the node received %q, want GET /k", name, s.node(0).out)
		}
	}
}
