package engine_test

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"roost/internal/core"
	"roost/internal/format/pki/pkitest"
	"roost/internal/testkit/waittest"
	. "roost/internal/traffic/engine/enginetest"
)

// turn publishes a copy of the current snapshot, after applying change to its first pool.
func (p *proxy) turn(change func(*core.PoolView)) {
	s := *p.Snap.Load()
	s.Seq++
	s.Pools = slices.Clone(s.Pools)
	s.Pools[0].Nodes = slices.Clone(s.Pools[0].Nodes)
	table := *s.Pools[0].Table
	s.Pools[0].Table = &table
	change(&s.Pools[0])
	s.Pools[0].Seal()
	p.Snap.Store(&s)
}

func through(member core.MemberID, node core.NodeID) *core.RelayPath {
	return &core.RelayPath{Member: member, Pool: "pool", Node: node}
}

func (engine subject) TestANodeIsReachedThroughAnotherBalancer(t *testing.T) {
	ca := pkitest.New(t, "ca")
	hello := func(w http.ResponseWriter, r *http.Request) {
		b, _ := io.ReadAll(r.Body)
		fmt.Fprintf(w, "%s %d", r.Proto, len(b))
	}
	for _, c := range []struct {
		name, addr, want string
		pool             func(*core.PoolSettings)
	}{
		{"in clear text", Node(t, hello), "HTTP/1.1 70000", func(*core.PoolSettings) {}},
		{"in HTTP/2", h2node(t, hello), "HTTP/2.0 70000", func(s *core.PoolSettings) { s.Protocol = core.ProtocolH2C }},
		{"under TLS", secureNode(t, serverTLS(ca.Issue(t, nil, "127.0.0.1")), hello), "HTTP/1.1 70000", func(s *core.PoolSettings) { s.TLS = trust(ca, 1) }},
	} {
		var dials atomic.Int32
		p := engine.start(t, func(s *Setup) {
			c.pool(&s.Pool)
			s.Relay = func(ctx context.Context, way *core.RelayPath) (net.Conn, error) {
				dials.Add(1)
				if *way != *through("lb2", "n1") {
					t.Errorf("%s: relay path = %+v, want node n1 through lb2", c.name, way)
				}
				return (&net.Dialer{}).DialContext(ctx, "tcp", c.addr)
			}
		}, refusing(t))
		p.turn(func(v *core.PoolView) { v.Nodes[0].Via = through("lb2", "n1") })
		body := strings.Repeat("b", 70_000)
		conn, br := p.Send("")
		for i := range 3 {
			go io.WriteString(conn, CRLF("POST /x HTTP/1.1", "Host: h", fmt.Sprintf("Content-Length: %d", len(body)))+body)
			if res, got := ReadAnswer(t, br, "POST"); res.StatusCode != 200 || got != c.want {
				t.Fatalf("%s: relayed POST: got %d %q, want 200 %q", c.name, res.StatusCode, got, c.want)
			}
			if r := p.Wait(i + 1); r.Via != "lb2" || r.Node != "n1" || r.Tries != 1 {
				t.Errorf("%s: record = %+v, want node n1 via lb2 and 1 try", c.name, r)
			}
		}
		if n := dials.Load(); n != 1 {
			t.Errorf("%s: %d relay connections for three requests, want 1", c.name, n)
		}
		p.turn(func(v *core.PoolView) { v.Nodes[0].Via = through("lb2", "n1") }) // a new pointer to an equal path, which looks like a change
		if _, br := p.Send(CRLF("GET /x HTTP/1.1", "Host: h")); br != nil {
			ReadAnswer(t, br, "GET")
		}
		if live := p.First.Pools[0].Nodes[0].Live; live.ConnectFail.Load() != 0 {
			t.Errorf("%s: the engine dialed the node directly, want only the relay", c.name)
		}
		p.Close()
	}
}

func (engine subject) TestAcknowledgedRequestIsRetriedWhenOnlyAPeerReachesItsNode(t *testing.T) {
	received := make(chan bool, 1)
	direct := RawNode(t, func(c net.Conn, _ int) {
		c.Read(make([]byte, 1))
		received <- true
		io.Copy(io.Discard, c) // the response is lost
	})
	relayed := Node(t, func(w http.ResponseWriter, _ *http.Request) { io.WriteString(w, "relayed") })
	p := engine.start(t, func(s *Setup) {
		s.Relay = func(ctx context.Context, _ *core.RelayPath) (net.Conn, error) {
			return (&net.Dialer{}).DialContext(ctx, "tcp", relayed)
		}
	}, direct)
	_, br := p.Send(CRLF("GET /x HTTP/1.1", "Host: h"))
	<-received
	waittest.For(t, "the request has ended", func() bool { // a new loop needs one snapshot to compare with
		p.turn(func(v *core.PoolView) { v.Nodes[0].Via = through("lb2", "n1") })
		return len(p.Records()) > 0
	})
	if res, body := ReadAnswer(t, br, "GET"); res.StatusCode != 200 || body != "relayed" {
		t.Errorf("GET: got %d %q, want 200 \"relayed\"", res.StatusCode, body)
	}
}

func (engine subject) TestRelayFailureIsNotANodeFault(t *testing.T) {
	second := Node(t, func(w http.ResponseWriter, r *http.Request) { io.WriteString(w, "second") })
	for _, owned := range []bool{false, true} {
		p := engine.start(t, func(s *Setup) {
			s.Relay = func(context.Context, *core.RelayPath) (net.Conn, error) {
				return nil, errors.New("it has no such node")
			}
		}, refusing(t), second)
		p.turn(func(v *core.PoolView) {
			v.Nodes[0].Via = through("lb2", "n1")
			if owned {
				v.Table.Policy.Owner = core.Available
			}
		})
		status, body := p.getOnce()
		r := p.Wait(1)
		if !owned && (status != 200 || body != "second" || r.Via != "") {
			t.Errorf("key without an owner: got %d %q, record %+v; want 200 \"second\" without a relay", status, body, r)
		}
		if owned && (status != 502 || r.Reason != "relay_unreachable" || r.Fault != core.FaultRelay || r.Cause != "relay through lb2: it has no such node") {
			t.Errorf("key with an owner: got %d %q, record %+v; want 502 relay_unreachable, FaultRelay and the relay's error as the cause", status, body, r)
		}
		if l := p.First.Pools[0].Nodes[0].Live; l.ConnectFail.Load() != 0 || l.BackoffUntil.Load() != 0 {
			t.Error("the relay's failure was counted as a connect failure of the node, or put it in backoff")
		}
		p.Close()
	}
}

// narrow is a relayed connection that calls free when it is closed, so that a test can limit their number.
type narrow struct {
	net.Conn
	once sync.Once
	free func()
}

func (n *narrow) NetConn() net.Conn { return n.Conn }

func (n *narrow) Close() error {
	n.once.Do(n.free)
	return n.Conn.Close()
}

func (engine subject) TestManyRequestsShareFewRelayedConnections(t *testing.T) {
	const most, clients = 4, 100
	for name, c := range map[string]struct {
		addr string
		pool func(*core.PoolSettings)
	}{
		"in HTTP/1.1": {Node(t, func(w http.ResponseWriter, r *http.Request) { io.WriteString(w, "hello") }), func(*core.PoolSettings) {}},
		"in HTTP/2":   {h2node(t, func(w http.ResponseWriter, r *http.Request) { io.WriteString(w, "hello") }), func(s *core.PoolSettings) { s.Protocol = core.ProtocolH2C }},
	} {
		var open, refused atomic.Int32
		p := engine.start(t, func(s *Setup) {
			c.pool(&s.Pool)
			s.Relay = func(ctx context.Context, way *core.RelayPath) (net.Conn, error) {
				if open.Add(1) > most || refused.CompareAndSwap(0, 1) {
					open.Add(-1)
					return nil, fmt.Errorf("no room now: %w", syscall.EAGAIN)
				}
				nc, err := (&net.Dialer{}).DialContext(ctx, "tcp", c.addr)
				return &narrow{Conn: nc, free: func() { open.Add(-1) }}, err
			}
		}, refusing(t))
		p.turn(func(v *core.PoolView) { v.Nodes[0].Via = through("lb2", "n1") })
		var all sync.WaitGroup
		for range clients {
			all.Go(func() {
				conn, br := p.Send("")
				for range 5 {
					io.WriteString(conn, CRLF("POST /x HTTP/1.1", "Host: h", "Content-Length: 0"))
					if res, got := ReadAnswer(t, br, "POST"); res.StatusCode != 200 || got != "hello" {
						t.Errorf("%s: relayed POST: got %d %q, want 200 \"hello\"", name, res.StatusCode, got)
						return
					}
				}
			})
		}
		all.Wait()
		p.Close()
	}
}

// If a request's direct connection breaks and a relay has been found meanwhile, the request and its body are resent through the relay.
func (engine subject) TestBodyIsResentThroughRelay(t *testing.T) {
	node := Node(t, func(w http.ResponseWriter, r *http.Request) {
		b, _ := io.ReadAll(r.Body)
		fmt.Fprintf(w, "%s %s", r.Method, b)
	})
	for name, body := range map[string]string{
		"with a length": "Content-Length: 5\r\n\r\nhello",
		"in chunks":     "Transfer-Encoding: chunked\r\n\r\n2\r\nhe\r\n3\r\nllo\r\n0\r\n\r\n",
	} {
		var p *proxy
		breaks := RawNode(t, func(c net.Conn, _ int) {
			r, err := http.ReadRequest(bufio.NewReader(c))
			if err != nil {
				return
			}
			if b, _ := io.ReadAll(r.Body); string(b) != "hello" {
				t.Errorf("%s: the direct attempt had the body %q, want \"hello\"", name, b)
			}
			p.turn(func(v *core.PoolView) { v.Nodes[0].Via = through("lb2", "n1") })
		})
		p = engine.start(t, func(s *Setup) {
			s.Relay = func(ctx context.Context, _ *core.RelayPath) (net.Conn, error) {
				return (&net.Dialer{}).DialContext(ctx, "tcp", node)
			}
		}, breaks)
		p.turn(func(v *core.PoolView) { v.Table.Policy.Owner = core.Available })
		_, br := p.Send("PUT /x HTTP/1.1\r\nHost: h\r\n" + body)
		if res, got := ReadAnswer(t, br, "PUT"); res.StatusCode != 200 || got != "PUT hello" {
			t.Errorf("%s: got %d %q, want 200 \"PUT hello\"", name, res.StatusCode, got)
		}
		p.Close()
	}
}

// Only the owner may serve the key, so the request waits until there is a relay or a successor, or the hold expires.
func (engine subject) TestRequestWaitsWhileItsOwnerIsSuspect(t *testing.T) {
	t.Parallel()
	node := Node(t, func(w http.ResponseWriter, r *http.Request) {
		b, _ := io.ReadAll(r.Body)
		fmt.Fprintf(w, "%s %d", r.Method, len(b))
	})
	for name, follows := range map[string]func(*core.PoolView){
		"a relay":     func(v *core.PoolView) { v.Nodes[0].Via = through("lb2", "n1") },
		"a successor": func(v *core.PoolView) { v.Liveness = &core.Liveness{Rev: 1, Dead: []uint64{1}} },
		"nothing":     nil,
	} {
		p := engine.start(t, func(s *Setup) {
			s.Relay = func(ctx context.Context, _ *core.RelayPath) (net.Conn, error) {
				return (&net.Dialer{}).DialContext(ctx, "tcp", node)
			}
		}, refusing(t), node)
		p.turn(func(v *core.PoolView) {
			v.Table.Policy.Owner = core.Available
			v.Table.Policy.HoldFor = 5 * time.Second
		})
		p.Engine.StopClock()
		body := strings.Repeat("b", 1000)
		_, br := p.Send(CRLF("POST /x HTTP/1.1", "Host: h", "Content-Length: 1000") + body)
		live := p.First.Pools[0].Nodes[0].Live
		waittest.For(t, "the dial to the owner fails", func() bool { return live.BackoffUntil.Load() != 0 })
		if follows != nil {
			p.turn(follows)
			p.Engine.Advance(time.Second / 10)
		} else {
			p.Engine.Advance(6 * time.Second)
		}
		res, got := ReadAnswer(t, br, "POST")
		if (follows != nil && (res.StatusCode != 200 || got != "POST 1000")) || (follows == nil && res.StatusCode < 500) {
			t.Errorf("owner replaced by %s: got %d %q, want 200 \"POST 1000\" if there is a replacement, and otherwise a 5xx", name, res.StatusCode, got)
		}
		p.Close()
	}
}

func (engine subject) TestRawConnectionIsRelayed(t *testing.T) {
	node := echo(t)
	p := engine.startRaw(t, "bytes[0:2]", "", func(s *Setup) {
		s.Relay = func(ctx context.Context, _ *core.RelayPath) (net.Conn, error) {
			return (&net.Dialer{}).DialContext(ctx, "tcp", node)
		}
	}, refusing(t))
	p.turn(func(v *core.PoolView) { v.Nodes[0].Via = through("lb2", "n1") })
	c := p.Dial()
	io.WriteString(c, "hello")
	c.CloseWrite()
	if got, err := io.ReadAll(c); string(got) != "hello" || err != nil {
		t.Errorf("echo through the relay = %q, %v; want \"hello\"", got, err)
	}
	if r := p.Wait(1); r.Via != "lb2" || r.BytesIn != 5 || r.BytesOut != 5 {
		t.Errorf("record = %+v, want via lb2, and 5 bytes in and out", r)
	}
}

func (engine subject) TestRelayPropagatesReset(t *testing.T) {
	for _, side := range []string{"client", "node"} {
		near, node := Pair(t)
		closed := make(chan struct{})
		p := engine.startRaw(t, "client_ip", "", func(s *Setup) {
			s.Relay = func(context.Context, *core.RelayPath) (net.Conn, error) {
				return &narrow{Conn: near, free: func() { close(closed) }}, nil
			}
		}, refusing(t))
		p.turn(func(v *core.PoolView) { v.Nodes[0].Via = through("lb2", "n1") })
		breaks := p.Dial()
		other := Guard(node)
		if side == "node" {
			breaks, other = other, breaks
		}
		io.WriteString(breaks, "half")
		ReadUntil(t, bufio.NewReader(other), "half")
		breaks.SetLinger(0)
		breaks.Close()
		if _, err := io.ReadAll(other); !errors.Is(err, syscall.ECONNRESET) || !p.Wait(1).Aborted {
			t.Errorf("after a reset by the %s, the other side read error %v; want ECONNRESET and an aborted record", side, err)
		}
		select {
		case <-closed:
		case <-Deadline(t, waittest.HangTimeout).Done():
			t.Errorf("after a reset by the %s, the relayed connection was not closed", side)
		}
	}
}

func (engine subject) TestRelayedConnectionOpenedAfterClientLeftIsClosed(t *testing.T) {
	near, node := Pair(t)
	step := make(chan bool)
	p := engine.start(t, func(s *Setup) {
		s.Relay = func(context.Context, *core.RelayPath) (net.Conn, error) { step <- true; <-step; return near, nil }
	}, refusing(t))
	p.turn(func(v *core.PoolView) { v.Nodes[0].Via = through("lb2", "n1") })
	c, _ := p.Send(CRLF("GET / HTTP/1.1", "Host: h"))
	<-step
	c.SetLinger(0)
	c.Close()
	p.Wait(1)
	close(step)
	Ended(t, bufio.NewReader(Guard(node)))
}
