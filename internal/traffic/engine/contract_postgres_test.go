package engine_test

import (
	"crypto/tls"
	"io"
	"net"
	"net/netip"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"roost/internal/core"
	. "roost/internal/traffic/engine/enginetest"
)

const (
	sslRequest    = "\x00\x00\x00\x08\x04\xd2\x16\x2f"
	gssRequest    = "\x00\x00\x00\x08\x04\xd2\x16\x30"
	cancelRequest = "\x00\x00\x00\x10\x04\xd2\x16\x2epid.1234"
	startup       = "\x00\x00\x00\x12\x00\x03\x00\x00user\x00ann\x00\x00"
)

// askPostgres sends a request byte by byte, and checks the answer.
func askPostgres(t *testing.T, c net.Conn, request, want string) {
	t.Helper()
	for i := range len(request) {
		io.WriteString(c, request[i:i+1])
	}
	got := make([]byte, 1)
	if _, err := io.ReadFull(c, got); err != nil || string(got) != want {
		t.Fatalf("the answer to %q is %q, error %v; want %q", request, got, err, want)
	}
}

// readOnce returns the bytes of one read, as PostgreSQL buffers them.
func readOnce(c net.Conn) string {
	b := make([]byte, 4096)
	n, _ := c.Read(b)
	return string(b[:n])
}

func (engine subject) TestPostgresIsRoutedByServerName(t *testing.T) {
	cert := Cert(t)
	n := RawNode(t, func(c net.Conn, _ int) {
		if first := readOnce(c); first != sslRequest {
			t.Errorf("before its answer, the node got %q, want only the SSLRequest", first)
			return
		}
		io.WriteString(c, "S")
		s := tls.Server(c, &tls.Config{Certificates: []tls.Certificate{cert}})
		io.WriteString(s, "for "+sniOf(s))
		s.Close()
	})
	p := engine.startRaw(t, "sni", "*.db.test", nil, n)
	for i, asksForGSS := range []bool{false, true} {
		c := p.Dial()
		if asksForGSS {
			askPostgres(t, c, gssRequest, "N")
		}
		askPostgres(t, c, sslRequest, "S")
		b, err := io.ReadAll(tls.Client(c, &tls.Config{ServerName: "acme.db.test", InsecureSkipVerify: true}))
		if string(b) != "for acme.db.test" || err != nil {
			t.Errorf("the client read %q, error %v; want the node's text for acme.db.test", b, err)
		}
		c.Close()
		if r := p.Wait(i + 1); string(r.Key) != "acme.db.test" || r.Node != "n1" {
			t.Errorf("record = %+v, want the key acme.db.test and node n1", r)
		}
	}
}

// Any client can send such a request to a node of any protocol, so it must not count against the node.
func (engine subject) TestNodeThatRefusesPostgresTLSGetsNoHelloAndNoBlame(t *testing.T) {
	for _, answer := range []string{"N", "S and clear text", "HTTP/1.1 400 Bad Request\r\n\r\n"} {
		rest := make(chan string, 1)
		p := engine.startRaw(t, "sni", "", nil, RawNode(t, func(c net.Conn, _ int) {
			readOnce(c)
			io.WriteString(c, answer)
			rest <- readOnce(c)
		}))
		c := p.Dial()
		askPostgres(t, c, sslRequest, "S")
		if err := tls.Client(c, &tls.Config{ServerName: "acme.db.test"}).Handshake(); err == nil {
			t.Errorf("%q: the handshake succeeded", answer)
		}
		if got := <-rest; got != "" {
			t.Errorf("%q: the node then got %q, want nothing", answer, got)
		}
		r := p.Wait(1)
		if !strings.Contains(r.Cause, "did not agree") || r.Fault != core.NoFault || p.First.Pools[0].Nodes[0].Live.DialError.Load() != nil {
			t.Errorf("%q: record = %+v, want the node's refusal as the cause, and no fault", answer, r)
		}
	}
}

func (engine subject) TestPostgresClientThatLeavesFreesASilentNode(t *testing.T) {
	asked := make(chan bool)
	p := engine.startRaw(t, "sni", "", nil, RawNode(t, func(c net.Conn, _ int) {
		readOnce(c)
		close(asked)
		io.Copy(io.Discard, c)
	}))
	c := p.Dial()
	askPostgres(t, c, sslRequest, "S")
	p.Go(func() { tls.Client(c, &tls.Config{ServerName: "acme.db.test"}).Handshake() })
	<-asked
	c.Close()
	if r := p.Wait(1); r.ClosedBy != core.ClosedByClient {
		t.Errorf("record = %+v, want a connection that the client closed", r)
	}
}

func (engine subject) TestPostgresRequestsPassWhereNoRouteNeedsTheName(t *testing.T) {
	p := engine.startRaw(t, "client_ip", "", nil, echo(t))
	for _, request := range []string{sslRequest, gssRequest, cancelRequest, startup} {
		c, br := p.Send(request)
		c.CloseWrite()
		if b, err := io.ReadAll(br); string(b) != request || err != nil {
			t.Errorf("the echo of %q is %q, error %v", request, b, err)
		}
	}
}

func (engine subject) TestPostgresInClearTextIsRefusedWhereARouteNeedsTheName(t *testing.T) {
	p := engine.startRaw(t, "sni", "", nil, RawNode(t, func(c net.Conn, _ int) {
		t.Errorf("the route for all names passed %q to its node", readOnce(c))
	}))
	for i, asksForGSS := range []bool{false, true} {
		c := p.Dial()
		if asksForGSS {
			askPostgres(t, c, gssRequest, "N")
		}
		askPostgres(t, c, startup, "E")
		if rest, err := io.ReadAll(c); !strings.Contains(string(rest), "\x00C57P03\x00") || err != nil {
			t.Errorf("the client read %q, error %v; want the SQLSTATE 57P03 and a close", rest, err)
		}
		if r := p.Wait(i + 1); r.Reason != "postgres_needs_tls" {
			t.Errorf("record = %+v, want the reason postgres_needs_tls", r)
		}
	}
}

// cancelNode sends its name and all that it has read, up to the end of a cancel request.
func cancelNode(t *testing.T, name string, got chan<- string) string {
	return RawNode(t, func(c net.Conn, _ int) {
		text := readOnce(c)
		if !strings.HasSuffix(text, cancelRequest) {
			text += readOnce(c)
		}
		got <- name + ":" + text
	})
}

// startCancels starts a proxy whose routes have the server name as their key.
func (engine subject) startCancels(t *testing.T, routes []*core.Route, change func(*Setup), nodes ...string) *proxy {
	return engine.start(t, func(s *Setup) {
		s.Listener.Protocol = core.ServesTCP
		for _, rt := range routes {
			rt.Keys = []core.KeyProgram{{Ops: []core.KeyOp{{From: core.FromSNI}}}}
		}
		s.Routes = routes
		if change != nil {
			change(s)
		}
	}, nodes...)
}

func (engine subject) TestPostgresCancelReachesTheNodesThatTheClientMayUse(t *testing.T) {
	others := core.Networks{netip.MustParsePrefix("10.0.0.0/8")}
	loopback := core.Networks{netip.MustParsePrefix("127.0.0.0/8")}
	wildcard := core.Match{Hosts: []string{"*.db.test"}}
	for _, c := range []struct {
		name   string
		routes []*core.Route
		want   string // the names of the nodes, or the reason for the refusal
	}{
		{"any name", []*core.Route{{}}, "a b"},
		{"two routes to the same nodes", []*core.Route{{Match: wildcard}, {}}, "a b"},
		{"a named port", []*core.Route{{Port: "sql"}}, "a-sql"},
		{"only the port that allow admits", []*core.Route{{Match: wildcard, Allow: others}, {Port: "sql"}}, "a-sql"},
		{"allow", []*core.Route{{Match: wildcard, Allow: others}}, "address_forbidden"},
		{"a route for other clients", []*core.Route{{Match: core.Match{Clients: others}}}, "no_route"},
		{"an earlier route that blocks the client", []*core.Route{{Match: core.Match{Clients: loopback}, Reply: &core.Reply{Status: 403}}, {Match: wildcard}}, "address_forbidden"},
	} {
		t.Run(c.name, func(t *testing.T) {
			got := make(chan string, 10)
			ports := []*core.NodePorts{{Addrs: map[string]string{"sql": cancelNode(t, "a-sql", got)}}}
			p := engine.startCancels(t, c.routes, func(s *Setup) { s.Ports = ports }, cancelNode(t, "a", got), cancelNode(t, "b", got))
			p.wantRejected(cancelRequest, false) // the close follows those of the nodes
			var reached []string
			for len(got) > 0 {
				reached = append(reached, strings.TrimSuffix(<-got, ":"+cancelRequest))
			}
			slices.Sort(reached)
			if result := strings.Join(reached, " ") + p.Wait(1).Reason; result != c.want {
				t.Errorf("the request had the result %q, want %q", result, c.want)
			}
		})
	}
}

func (engine subject) TestPostgresCancelFollowsAProxyHeaderAndPassesADeadNode(t *testing.T) {
	got := make(chan string, 1)
	p := engine.startCancels(t, []*core.Route{{}}, func(s *Setup) { s.Pool.SendProxy = 1 }, "unix:"+t.TempDir()+"/absent", cancelNode(t, "a", got))
	p.wantRejected(cancelRequest, false)
	if text := <-got; !strings.HasPrefix(text, "a:PROXY TCP4 127.0.0.1 127.0.0.1 ") || !strings.HasSuffix(text, "\r\n"+cancelRequest) {
		t.Errorf("the node got %q, want a PROXY header and the request", text)
	}
	if r := p.Wait(1); !strings.Contains(r.Cause, "to 1 of 2 nodes: ") {
		t.Errorf("the cause is %q, want the count of nodes and the error", r.Cause)
	}
}

// Each request lasts for the timeout of a node that never closes.
func (engine subject) TestPostgresCancelsAreLimited(t *testing.T) {
	var open atomic.Int64
	p := engine.startCancels(t, []*core.Route{{}}, nil, RawNode(t, func(c net.Conn, _ int) {
		open.Add(1)
		io.Copy(io.Discard, c)
	}))
	sent := 0
	refused := func(r core.Record) bool { return r.Reason == "too_many_cancels" }
	for ; sent < 900 && !slices.ContainsFunc(p.Records(), refused); sent++ {
		p.Send(cancelRequest)
	}
	p.Wait(sent)
	if !slices.ContainsFunc(p.Records(), refused) || open.Load() < 64 || open.Load() == int64(sent) {
		t.Errorf("%d of %d requests reached the node, want at least 64, and refusals of others", open.Load(), sent)
	}
}
