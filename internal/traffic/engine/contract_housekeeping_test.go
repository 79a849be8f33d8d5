package engine_test

import (
	"bufio"
	"crypto/tls"
	"errors"
	"io"
	"net"
	"net/http"
	"os"
	"strings"
	"testing"
	"time"

	"roost/internal/core"
	"roost/internal/testkit/waittest"
	. "roost/internal/traffic/engine/enginetest"
)

// CutNodes publishes a snapshot in which the nodes with the given indexes are cut.
func (p *proxy) CutNodes(refs ...int) {
	next := Successor(p.Snap.Load())
	nodes := append([]core.NodeView(nil), next.Pools[0].Nodes...)
	for _, i := range refs {
		nodes[i].Cut = true
		nodes[i].EffectiveWeight = 0
	}
	next.Pools[0].Nodes = nodes
	next.Pools[0].Seal()
	p.Snap.Store(next)
}

const switching = "HTTP/1.1 101 Switching Protocols\r\nConnection: upgrade\r\nUpgrade: websocket\r\n\r\n"

// greetingNode starts a node that switches protocols and sends "hello". When a connection ends, it sends the read error to over.
func greetingNode(t testing.TB, over chan error) string {
	return RawNode(t, func(c net.Conn, _ int) {
		br := bufio.NewReader(c)
		if _, err := http.ReadRequest(br); err != nil {
			return
		}
		io.WriteString(c, switching+"hello")
		_, err := io.Copy(io.Discard, br)
		over <- err
	})
}

func (engine subject) TestOnlyTunnelsToCutNodeCloseGracefully(t *testing.T) {
	t.Parallel()
	cert := Cert(t)
	bothWays(t, func(t *testing.T, secure bool) {
		over := make(chan error, 1)
		others := make(chan error, 1)
		p := engine.start(t, func(s *Setup) {
			if secure {
				s.TLS = &tls.Config{Certificates: []tls.Certificate{cert}}
			}
		}, greetingNode(t, over), greetingNode(t, others))
		open := func() (net.Conn, *bufio.Reader) {
			c := net.Conn(p.Dial())
			if secure {
				c = tls.Client(c, &tls.Config{InsecureSkipVerify: true})
			}
			io.WriteString(c, Upgrade)
			br := bufio.NewReader(c)
			ReadUntil(t, br, "hello")
			return c, br
		}
		c, br := open()
		io.WriteString(c, "something for the node")
		next := Successor(p.Snap.Load())
		next.Pools[0].Nodes = append([]core.NodeView(nil), next.Pools[0].Nodes...)
		next.Pools[0].Nodes[0].EffectiveWeight = 0
		next.Pools[0].Seal()
		p.Snap.Store(next) // drain the node: new tunnels go to the other one, and this tunnel stays
		other, otherBr := open()

		p.CutNodes(0)
		since := time.Now()
		if b, err := io.ReadAll(br); err != nil || len(b) > 0 {
			t.Errorf("the client read %q, error %v; want a clean close", b, err)
		}
		c.Close()
		if err := <-over; err != nil {
			t.Errorf("the node's side ended with %v, want a clean close", err)
		}
		if r := p.Wait(1); !r.Upgraded || !r.Aborted || r.Node != "n1" || !strings.Contains(r.Cause, "out of service") || r.BytesIn != 22 || r.BytesOut != 5 {
			t.Errorf("record = %+v, want an aborted upgrade on n1, \"out of service\" as its cause, 22 bytes in and 5 out", r)
		}
		t.Logf("ended after %v", time.Since(since))
		for range 3 { // later rounds must not close the other tunnel
			p.Engine.Housekeeping()
		}
		io.WriteString(other, "still")
		other.Close()
		if err := <-others; err != nil {
			t.Errorf("the other tunnel ended with %v, want a clean close", err)
		}
		io.Copy(io.Discard, otherBr)
	})
}

// A client that does not read blocks the engine's writes. Its tunnel must still be closed.
func (engine subject) TestStuckTunnelToCutNodeIsStillClosed(t *testing.T) {
	t.Parallel()
	stuck := make(chan bool)
	n := RawNode(t, func(c net.Conn, _ int) {
		http.ReadRequest(bufio.NewReader(c))
		io.WriteString(c, switching)
		b := make([]byte, 1<<20)
		for {
			c.SetWriteDeadline(time.Now().Add(50 * time.Millisecond))
			if _, err := c.Write(b); errors.Is(err, os.ErrDeadlineExceeded) {
				close(stuck)
				break
			}
		}
		c.SetWriteDeadline(time.Time{})
		io.Copy(io.Discard, c)
	})
	p := engine.start(t, nil, n)
	c, br := p.Send(Upgrade)
	http.ReadResponse(br, nil)
	<-stuck
	p.CutNodes(0)
	if r := p.Wait(1); !r.Aborted || !strings.Contains(r.Cause, "out of service") {
		t.Errorf("record = %+v, want Aborted with \"out of service\" as its cause", r)
	}
	c.Close()
}

// The node is cut after the client has requested an upgrade, and before the node accepts it.
func (engine subject) TestTunnelOpenedAfterNodeIsCutIsClosed(t *testing.T) {
	t.Parallel()
	asked := make(chan bool)
	agree := make(chan bool)
	n := RawNode(t, func(c net.Conn, _ int) {
		http.ReadRequest(bufio.NewReader(c))
		asked <- true
		<-agree
		io.WriteString(c, switching)
		io.Copy(io.Discard, c)
	})
	p := engine.start(t, nil, n)
	_, br := p.Send(Upgrade)
	<-asked
	p.CutNodes(0)
	p.Engine.Housekeeping() // there is no tunnel to close yet
	close(agree)
	if res, err := http.ReadResponse(br, nil); err != nil || res.StatusCode != 101 {
		t.Fatalf("upgrade response = %v, %v; want 101", res, err)
	}
	Ended(t, br)
	p.Wait(1)
}

func (engine subject) TestRequestsAtACutNodeFinishAndItsIdleConnectionsClose(t *testing.T) {
	t.Parallel()
	for name, protocol := range map[string]core.NodeProtocol{"HTTP/1.1": core.ProtocolHTTP1, "HTTP/2": core.ProtocolH2C} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			closed := make(chan bool, 10)
			n := &PausingHandler{At: make(chan bool), On: make(chan bool)}
			ln := ListenOn(t, "tcp")
			var protocols http.Protocols
			protocols.SetHTTP1(true)
			protocols.SetUnencryptedHTTP2(true)
			s := &http.Server{Handler: n, Protocols: &protocols, ConnState: func(_ net.Conn, st http.ConnState) {
				if st == http.StateClosed {
					closed <- true
				}
			}}
			done := make(chan bool)
			go func() { s.Serve(ln); close(done) }()
			defer func() { s.Close(); <-done }()
			p := engine.start(t, func(s *Setup) { s.Pool.Protocol = protocol }, ln.Addr().String())
			_, busy := p.Send(CRLF("GET /wait HTTP/1.1", "Host: h"))
			<-n.At
			_, idle := p.Send(CRLF("GET /ok HTTP/1.1", "Host: h"))
			ReadAnswer(t, idle, "GET")
			p.Wait(1)
			p.CutNodes(0)
			const sweepEvery = 5 * time.Second
			p.Engine.Advance(sweepEvery)
			if protocol == core.ProtocolHTTP1 {
				<-closed
			} // in HTTP/2, both requests share one connection
			n.On <- true
			if _, body := ReadAnswer(t, busy, "GET"); body != "waited" {
				t.Errorf("the request in flight at the cut node got %q, want \"waited\"", body)
			}
			p.Wait(2)
			p.Engine.Advance(sweepEvery)
			<-closed
		})
	}
}

func (engine subject) TestANodeThatLeavesTheConfigurationKeepsItsTunnels(t *testing.T) {
	n := &PausingHandler{}
	p := engine.start(t, nil, Node(t, n.ServeHTTP))
	c, br := p.Send(CRLF("GET /tunnel HTTP/1.1", "Host: h", "Connection: Upgrade", "Upgrade: websocket"))
	http.ReadResponse(br, nil)
	for _, pools := range [][]core.PoolView{Snapshot(&Setup{}, refusing(t)).Pools, nil} { // the node is gone, then the pool
		next := Successor(p.First)
		next.Pools = pools
		if pools == nil {
			next.Listeners[0].Routes = nil
		}
		p.Snap.Store(next)
		for range 3 {
			p.Engine.Housekeeping() // each call also sweeps
		}
		io.WriteString(c, "!")
		if b, err := br.ReadByte(); b != '!' {
			t.Fatalf("the tunnel echoed %q, error %v; want '!'", b, err)
		}
	}
}

// A hand-over may wait days for tunnels, so housekeeping must continue meanwhile.
func (engine subject) TestHousekeepingContinuesDuringDrain(t *testing.T) {
	t.Parallel()
	over := make(chan error, 1)
	p := engine.start(t, nil, greetingNode(t, over))
	_, br := p.Send(Upgrade)
	ReadUntil(t, br, "hello")
	handed := make(chan error)
	go func() { handed <- p.Engine.HandOver(Deadline(t, waittest.HangTimeout)) }()
	waittest.For(t, "the listener closes", func() bool {
		c, err := net.Dial("tcp", p.Addr)
		if err == nil {
			c.Close()
		}
		return err != nil
	})
	p.CutNodes(0)
	Ended(t, br)
	if err := <-over; err != nil {
		t.Error(err)
	}
	if err := <-handed; err != nil {
		t.Error(err)
	}
}
