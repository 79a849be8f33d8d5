package relay

import (
	"bytes"
	"context"
	"crypto/rand"
	"errors"
	"io"
	"log/slog"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"roost/internal/core"
	"roost/internal/testkit/waittest"
)

// fixture is a balancer that relays to node n of pool fn.
type fixture struct {
	*Relay
	t      *testing.T
	snap   atomic.Pointer[core.Snapshot]
	live   *core.Live
	nodes  chan net.Conn // the node's end of each connection
	dialed []string      // dialed addresses
	fail   error
	fault  core.Fault // returned with fail
}

func open(t *testing.T) *fixture {
	h := &fixture{t: t, live: &core.Live{}, nodes: make(chan net.Conn, 10*minConns)}
	h.snap.Store(&core.Snapshot{Pools: []core.PoolView{
		{ID: "other", Nodes: []core.NodeView{{ID: "n", Addr: "10.0.0.9:1", Live: &core.Live{}}}},
		{ID: "fn", Settings: core.PoolSettings{ConnectTimeout: time.Hour, BodyTimeout: time.Hour}, Nodes: []core.NodeView{
			{ID: "down", Addr: "10.0.0.2:80", AdminState: core.AdminDown, Live: &core.Live{}},
			{ID: "nowhere", Live: &core.Live{}},
			{ID: "n", Addr: "10.0.0.1:80", Live: h.live, Via: &core.RelayPath{Member: "lb3"}}, // a relay ignores Via
		}}}})
	var mu sync.Mutex
	h.Relay = New(Options{Snapshot: &h.snap, Log: slog.New(slog.DiscardHandler), Connections: func() int64 { return 5 },
		Dial: func(ctx context.Context, addr string, set *core.PoolSettings, _ core.BalancerHosts) (net.Conn, core.Fault, error) {
			mu.Lock()
			defer mu.Unlock()
			h.dialed = append(h.dialed, addr)
			if h.fail != nil {
				return nil, h.fault, h.fail
			}
			near, far := tcpPair(t)
			h.nodes <- far
			return near, core.NoFault, nil
		}})
	t.Cleanup(func() {
		ended, end := context.WithCancel(context.Background())
		end()
		h.Drain(ended)
		if n := h.live.Conns.Load(); n != 0 {
			t.Errorf("%d connections are counted after Drain, want 0", n)
		}
	})
	return h
}

// tcpPair returns both ends of a TCP connection.
func tcpPair(t *testing.T) (near, far net.Conn) {
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer ln.Close()
	if near, err = net.Dial("tcp", ln.Addr().String()); err != nil {
		t.Fatal(err)
	}
	if far, err = ln.Accept(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { near.Close(); far.Close() })
	return near, far
}

// connect requests a relay to a node, as a peer would.
func (h *fixture) connect(pool core.PoolID, node core.NodeID) (net.Conn, error) {
	near, far := tcpPair(h.t)
	h.Take("lb2", far)
	near.SetDeadline(time.Now().Add(waittest.HangTimeout))
	return near, Connect(h.t.Context(), near, ConnectRequest{pool, node, ""})
}

func TestRelayForwardsDataAndHalfCloseBothWays(t *testing.T) {
	h := open(t)
	c, err := h.connect("fn", "n")
	if err != nil {
		t.Fatal(err)
	}
	node := <-h.nodes
	if h.live.Conns.Load() != 1 || h.dialed[0] != "10.0.0.1:80" {
		t.Errorf("%d connections after dialing %v, want 1 to 10.0.0.1:80", h.live.Conns.Load(), h.dialed)
	}
	sent := make([]byte, 1<<20)
	rand.Read(sent)
	go func() { c.Write(sent); c.(*net.TCPConn).CloseWrite() }()
	if got, err := io.ReadAll(node); !bytes.Equal(got, sent) || err != nil {
		t.Errorf("the node read %d bytes, %v; want the %d bytes sent", len(got), err, len(sent))
	}
	go func() { node.Write(sent); node.Close() }() // the node responds after the half-close
	if got, err := io.ReadAll(c); !bytes.Equal(got, sent) || err != nil {
		t.Errorf("the peer read %d bytes, %v; want the %d bytes sent", len(got), err, len(sent))
	}
}

func TestAbortedRelayDoesNotLookLikeEOF(t *testing.T) {
	h := open(t)
	for _, ends := range []func(c, node net.Conn) (other net.Conn){
		func(c, node net.Conn) net.Conn { abort(node); return c },
		func(c, node net.Conn) net.Conn { abort(c); return node },
	} {
		c, err := h.connect("fn", "n")
		if err != nil {
			t.Fatal(err)
		}
		if _, err := io.ReadAll(ends(c, <-h.nodes)); err == nil {
			t.Error("ReadAll returned a clean EOF after the other side aborted, want an error")
		}
	}
}

func TestAbandonedRelayToHangingNodeIsReleased(t *testing.T) {
	h := open(t)
	h.snap.Load().Pools[1].Settings.BodyTimeout = 50 * time.Millisecond
	c, err := h.connect("fn", "n")
	if err != nil {
		t.Fatal(err)
	}
	c.Close() // a clean close, as for a canceled request
	node := <-h.nodes
	node.SetDeadline(time.Now().Add(waittest.HangTimeout))
	if _, err := io.ReadAll(node); err != nil {
		t.Fatal(err)
	}
	// The node neither responds nor closes.
	waittest.For(t, "the relay is released", func() bool { return h.live.Conns.Load() == 0 })
}

func TestRefusedRequestsIncludeAReason(t *testing.T) {
	h := open(t)
	for _, c := range []struct {
		pool core.PoolID
		node core.NodeID
		want string
	}{
		{"fn", "m", "the relaying balancer has no such node"},
		{"none", "n", "the relaying balancer has no such node"},
		{"fn", "10.0.0.1:80", "the relaying balancer has no such node"}, // nodes cannot be selected by address
		{"fn", "nowhere", "the relaying balancer has no such node"},
		{"fn", "down", "the node is down"},
		{"fn", core.NodeID(strings.Repeat("n", maxName+1)), "pool, node or port name is too long for a relay request"},
	} {
		if _, err := h.connect(c.pool, c.node); err == nil || err.Error() != c.want {
			t.Errorf("Connect to node %s of pool %s = %v, want %q", c.node, c.pool, err, c.want)
		}
	}
	if len(h.dialed) > 0 {
		t.Errorf("refused requests dialed %v, want no dials", h.dialed)
	}
	h.fail = errors.New("too many open files")
	h.fault = core.FaultLocal
	if _, err := h.connect("fn", "n"); err == nil || h.live.ConnectFail.Load() != 0 {
		t.Errorf("Connect with a local fault = %v, want an error that does not count against the node", err)
	}
	h.fail = errors.New(strings.Repeat("no route to host ", 20))
	h.fault = core.FaultConnect
	if _, err := h.connect("fn", "n"); err == nil || err.Error() != h.fail.Error()[:maxReason] {
		t.Errorf("Connect to an unreachable node = %v, want the dial error cut to %d bytes", err, maxReason)
	}
	if h.live.ConnectFail.Load() != 1 || h.live.Requests.Load() != 1 {
		t.Errorf("the node has %d connect failures and %d requests, want 1 and 1", h.live.ConnectFail.Load(), h.live.Requests.Load())
	}
}

func TestConnectWithoutAResponseTimesOut(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		near, far := net.Pipe()
		defer near.Close()
		go io.Copy(io.Discard, far)
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		if err := Connect(ctx, near, ConnectRequest{"fn", "n", ""}); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("Connect = %v, want DeadlineExceeded", err)
		}
	})
}

func TestRelaysAreBounded(t *testing.T) {
	h := open(t)
	var open []net.Conn
	for i := range minConns {
		c, err := h.connect("fn", "n")
		if err != nil {
			t.Fatalf("Connect number %d = %v, want nil below the limit", i, err)
		}
		open = append(open, c)
	}
	if _, err := h.connect("fn", "n"); err == nil || err.Error() != errOverloaded.Error() {
		t.Errorf("Connect beyond the limit = %v, want %v", err, errOverloaded)
	}
	open[0].Close()
	(<-h.nodes).Close()
	waittest.For(t, "a relay is accepted after one has ended", func() bool {
		_, err := h.connect("fn", "n")
		return err == nil
	})
	if now, carried, refused := h.Counts(); now < minConns || carried != minConns+1 || refused == 0 {
		t.Errorf("Counts() = %d open, %d carried, %d refused; want at least %d, exactly %d, and at least 1", now, carried, refused, minConns, minConns+1)
	}
}

func TestDrainWaitsForRelaysAndRefusesNewOnes(t *testing.T) {
	h := open(t)
	c, err := h.connect("fn", "n")
	if err != nil {
		t.Fatal(err)
	}
	node := <-h.nodes
	ended := make(chan error, 1)
	go func() { ended <- h.Drain(t.Context()) }()
	waittest.For(t, "new relays are refused", func() bool {
		_, err := h.connect("fn", "n")
		return err != nil
	})
	select {
	case err := <-ended:
		t.Fatalf("Drain returned %v while a relay was open, want it to wait", err)
	default:
	}
	io.WriteString(node, "late")
	node.Close()
	if got, err := io.ReadAll(c); string(got) != "late" || err != nil {
		t.Errorf("ReadAll during Drain = %q, %v; want %q", got, err, "late")
	}
	c.Close()
	for len(h.nodes) > 0 { // relays that were accepted before Drain began
		(<-h.nodes).Close()
	}
}

func TestDrainDeadlineAbortsRelays(t *testing.T) {
	h := open(t)
	c, err := h.connect("fn", "n")
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithTimeout(t.Context(), 0)
	defer cancel()
	if err := h.Drain(ctx); err == nil || err.Error() != "1 relayed connections cut off" {
		t.Errorf("Drain = %v, want an error that 1 relayed connection was cut off", err)
	}
	if _, err := io.ReadAll(c); err == nil {
		t.Error("ReadAll of an aborted relay returned a clean EOF, want an error")
	}
}

func FuzzQuestion(f *testing.F) {
	f.Add(ConnectRequest{"fn", "n1", ""}.append(nil))
	f.Add(ConnectRequest{"fn", "n1", "mqtt"}.append(nil))
	f.Add([]byte{version, 0, 0})
	f.Add([]byte{version, 2, 1, 'x'})
	f.Add([]byte{version + 1, 0, 1, 'x', 0, 1, 'y'})
	f.Fuzz(func(t *testing.T, b []byte) {
		r := bytes.NewReader(b)
		req, err := readRequest(r)
		if err != nil {
			return
		}
		used := len(b) - r.Len()
		if again := req.append(nil); !bytes.Equal(again, b[:used]) { // also shows that no further bytes were consumed
			t.Errorf("readRequest(%x) = %q, which encodes to %x; want the input", b[:used], req, again)
		}
	})
}

func TestRelayToNamedPort(t *testing.T) {
	for port, want := range map[string]string{"": "\x01\x00\x02fn\x00\x01n", "web": "\x02\x00\x02fn\x00\x01n\x00\x03web"} {
		if got := (ConnectRequest{"fn", "n", port}).append(nil); string(got) != want {
			t.Errorf("request for port %q encodes to %q, want %q", port, got, want)
		}
	}
	h := open(t)
	h.snap.Load().Pools[1].Nodes[2].Ports = &core.NodePorts{Addrs: map[string]string{"web": "10.0.0.1:81"}}
	for _, port := range []string{"mqtt", "81", "10.0.0.1:81", "web"} {
		near, far := tcpPair(t)
		h.Take("lb2", far)
		if err := Connect(t.Context(), near, ConnectRequest{"fn", "n", port}); (err == nil) != (port == "web") {
			t.Fatalf("Connect to port %q = %v, want success only for web", port, err)
		}
	}
	if <-h.nodes; len(h.dialed) != 1 || h.dialed[0] != "10.0.0.1:81" || h.live.ConnectFail.Load() != 0 {
		t.Errorf("dialed %v, want only 10.0.0.1:81, and no connect failure", h.dialed)
	}
}

func TestPoolsWithOwnersHaveASeparateLimit(t *testing.T) {
	const places = 20
	h := open(t)
	h.opts.Descriptors = places * descriptorsPerOwned
	h.snap.Load().Pools[1].Table = &core.Table{Policy: core.Policy{Owner: core.Available}, Roster: make([]core.RosterNode, 3)}
	h.snap.Load().Pools[1].Seal()
	for _, step := range []struct {
		pool core.PoolID
		n    int
		want error
	}{{"fn", places / 2, nil}, {"other", minConns, nil}, {"other", 1, errOverloaded}, {"fn", places / 2, nil}, {"fn", 1, errOverloaded}} {
		for i := range step.n {
			if _, err := h.connect(step.pool, "n"); err != step.want {
				t.Fatalf("Connect number %d of %d to pool %s = %v, want %v", i, step.n, step.pool, err, step.want)
			}
		}
	}
}

func TestOnlyFailuresOfTheNodeArePeerDialErrors(t *testing.T) {
	for cause, want := range map[error]bool{
		syscall.ECONNREFUSED:  true,
		syscall.EADDRNOTAVAIL: false,
		syscall.EHOSTUNREACH:  false,

		&net.DNSError{Name: "n", Err: "read: connection refused"}: false,
	} {
		h := open(t)
		h.fail = &net.OpError{Op: "dial", Err: cause}
		_, err := h.connect("fn", "n")
		if _, got := errors.AsType[core.PeerDialError](err); got != want {
			t.Errorf("Connect() = %#v; want a PeerDialError: %t", err, want)
		}
	}
}
