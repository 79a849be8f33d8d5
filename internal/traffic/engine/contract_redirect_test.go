package engine_test

import (
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"io"
	"net"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/coder/websocket"

	"roost/internal/core"
	"roost/internal/format/pki/pkitest"
	. "roost/internal/traffic/engine/enginetest"
)

const (
	acmeConnect3 = "\x10\x10\x00\x04MQTT\x04\x02\x00\x3c\x00\x04acme"
	acmeConnect5 = "\x10\x11\x00\x04MQTT\x05\x02\x00\x3c\x00\x00\x04acme"
	// Nodes echo, so clients bring their own CONNACK.
	acmeSession5 = acmeConnect5 + "\x20\x03\x00\x00\x00"
)

// startRedirecting starts a proxy that redirects clients. It lists the node twice, with the public hosts b1 and b2.
func (engine subject) startRedirecting(t *testing.T, key string, how *core.Redirect, change func(*Setup), node string) *proxy {
	return engine.start(t, func(s *Setup) {
		rt := RouteBy(t, key)
		rt.Redirect = how
		s.Routes = []*core.Route{rt}
		s.Ports = []*core.NodePorts{{Public: "b1"}, {Public: "b2"}}
		if useOwners(s, 500); change != nil {
			change(s)
		}
	}, node, node)
}

func rawListener(s *Setup) { s.Listener.Protocol = core.ServesTCP }

func publicAddr(host, node string) string { return host + node[strings.LastIndexByte(node, ':'):] }

// useAnotherServer returns an MQTT 5 packet with the reason "Use another server": a CONNACK if atStart, and otherwise a DISCONNECT.
func useAnotherServer(atStart bool, servers string) string {
	n := byte(len(servers))
	if atStart {
		return string([]byte{0x20, n + 6, 0, 0x9c, n + 3, 0x1c, 0, n}) + servers
	}
	return string([]byte{0xe0, n + 5, 0x9c, n + 3, 0x1c, 0, n}) + servers
}

func wantEcho(t *testing.T, c net.Conn, text string) {
	t.Helper()
	io.WriteString(c, text)
	got := make([]byte, len(text))
	if _, err := io.ReadFull(c, got); err != nil || string(got) != text {
		t.Fatalf("echo = %q, %v; want %q", got, err, text)
	}
}

func (p *proxy) wantRedirect(c net.Conn, want string, to core.NodeID) core.Record {
	p.T.Helper()
	if got, err := io.ReadAll(c); string(got) != want || err != nil {
		p.T.Fatalf("bytes before the close = %q, %v; want %q", got, err, want)
	}
	c.Close()
	return p.wantMoved(to)
}

func (p *proxy) wantMoved(to core.NodeID) core.Record {
	p.T.Helper()
	r := p.Wait(1)
	if !r.Moved || r.MovedTo != to || r.Aborted || r.Reason != "" {
		p.T.Errorf("record = %+v, want a move to %s, without an abort or a reason", r, to)
	}
	return r
}

func (engine subject) TestRedirectOfMQTTClients(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		how        *core.Redirect
		send       string
		redirected bool
	}{
		"by default":          {nil, acmeSession5, false},
		"MQTT 5":              {&core.Redirect{}, acmeSession5, true},
		"MQTT 5 at start":     {&core.Redirect{AtStart: true}, acmeConnect5, true},
		"MQTT 3.1.1 at start": {&core.Redirect{AtStart: true}, acmeConnect3, false},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			node := echo(t)
			p := engine.startRedirecting(t, "mqtt:client_id", c.how, rawListener, node)
			client := p.Dial()
			want := ""
			if c.redirected && c.how.AtStart {
				io.WriteString(client, c.send)
				p.wantRedirect(client, useAnotherServer(true, publicAddr("b1", node)+" "+p.Addr), "n1")
				return
			}
			wantEcho(t, client, c.send)
			if p.SetOwner(1, "acme"); c.redirected {
				want = useAnotherServer(false, publicAddr("b2", node)+" "+p.Addr)
			}
			p.wantRedirect(client, want, "n2")
		})
	}
}

func (engine subject) TestRedirectOfClientsOfDownNode(t *testing.T) {
	t.Parallel()
	node := echo(t)
	p := engine.startRedirecting(t, "mqtt:client_id", &core.Redirect{}, rawListener, node)
	client := p.Dial()
	wantEcho(t, client, acmeSession5)
	p.turn(func(v *core.PoolView) { v.Pace.Paused = true })
	p.SetOwner(1, "acme")
	p.turn(func(v *core.PoolView) { v.Nodes[0].Cut = true })
	p.wantRedirect(client, useAnotherServer(false, publicAddr("b2", node)+" "+p.Addr), "n2")
}

func (engine subject) TestRedirectOverTLSAndRelay(t *testing.T) {
	t.Parallel()
	ca := pkitest.New(t, "ca")
	conf := serverTLS(ca.Issue(t, nil, "127.0.0.1"))
	node := RawNode(t, func(c net.Conn, _ int) {
		secure := tls.Server(c, conf)
		io.Copy(secure, secure)
	})
	for _, atStart := range []bool{false, true} {
		p := engine.startRedirecting(t, "sni", &core.Redirect{Text: "{key} {node.host} {balancer}\n", Balancer: "lb:1", AtStart: atStart}, func(s *Setup) {
			s.Listener.Protocol, s.TLS, s.Pool.TLS = core.ServesTCP, conf, trust(ca, 1)
			s.Relay = func(ctx context.Context, _ *core.RelayPath) (net.Conn, error) {
				return (&net.Dialer{}).DialContext(ctx, "tcp", node)
			}
		}, node)
		p.turn(func(v *core.PoolView) { v.Nodes[0].Via = through("lb2", "n1") })
		c := tls.Client(p.Dial(), &tls.Config{ServerName: "acme", InsecureSkipVerify: true})
		if !atStart {
			wantEcho(t, c, "hi\n")
		}
		p.SetOwner(1, "acme")
		p.wantRedirect(c, "acme b2 lb:1\n", "n2")
	}
}

func (engine subject) TestRedirectOfWebSockets(t *testing.T) {
	t.Parallel()
	node := Node(t, func(w http.ResponseWriter, r *http.Request) {
		if ws, err := websocket.Accept(w, r, &websocket.AcceptOptions{InsecureSkipVerify: true}); err == nil {
			c := websocket.NetConn(context.Background(), ws, websocket.MessageBinary)
			io.Copy(c, c)
			ws.CloseNow()
		}
	})
	servers := publicAddr("b2", node) + " lb:1"
	auto := &core.Redirect{Balancer: "lb:1"}
	start := &core.Redirect{Balancer: "lb:1", AtStart: true}
	callback := "http://" + Node(t, func(w http.ResponseWriter, _ *http.Request) { io.WriteString(w, "go") })
	for name, c := range map[string]struct {
		how                        *core.Redirect
		proxied                    bool
		key, send, message, reason string
	}{
		"by default":        {nil, true, "query:org", "hi", "", ""},
		"auto":              {auto, true, "query:org", "hi", "", servers},
		"text":              {&core.Redirect{Text: `{"to":"{node.name}"}`}, true, "query:org", "hi", `{"to":"n2"}`, ""},
		"MQTT 5":            {auto, true, "mqtt:client_id", acmeSession5, useAnotherServer(false, servers), ""},
		"auto at start":     {start, false, "query:org", "", "", servers},
		"callback at start": {&core.Redirect{CallbackURL: callback, Timeout: time.Minute, AtStart: true}, false, "query:org", "", "go", ""},
		"MQTT 5 at start":   {start, false, "mqtt:client_id", acmeConnect5, useAnotherServer(true, servers), ""},
		"MQTT 3 at start":   {start, true, "mqtt:client_id", acmeConnect3, "", ""},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			p := engine.startRedirecting(t, c.key, c.how, nil, node)
			ctx, cancel := context.WithTimeout(p.Ctx, time.Minute)
			defer cancel()
			if !c.proxied {
				p.SetOwner(1, "acme")
			}
			browser := &http.Client{Transport: &http.Transport{}, CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse }}
			ws, _, err := websocket.Dial(ctx, "ws://"+p.Addr+"/?org=acme", &websocket.DialOptions{HTTPClient: browser, HTTPHeader: http.Header{"Origin": {"http://app"}}})
			if err != nil {
				t.Fatal(err)
			}
			defer ws.CloseNow()
			wantMessage := func(want string) {
				if _, got, err := ws.Read(ctx); string(got) != want {
					t.Fatalf("message = %q, %v; want %q", got, err, want)
				}
			}
			if c.send != "" {
				ws.Write(ctx, websocket.MessageBinary, []byte(c.send))
			}
			if c.proxied {
				wantMessage(c.send)
				p.SetOwner(1, "acme")
			}
			if c.message != "" {
				wantMessage(c.message)
			}
			var closed websocket.CloseError
			if _, _, err = ws.Read(ctx); !errors.As(err, &closed) || closed.Code != websocket.StatusServiceRestart || closed.Reason != c.reason {
				t.Fatalf("Read = %v, want a close with StatusServiceRestart and reason %q", err, c.reason)
			}
			ws.CloseNow()
			p.wantMoved("n2")
		})
	}
}

func (engine subject) TestRedirectOfHTTPRequests(t *testing.T) {
	t.Parallel()
	node := Node(t, func(http.ResponseWriter, *http.Request) {})
	how := &core.Redirect{AtStart: true}
	p := engine.startRedirecting(t, "path", how, nil, node)
	get := CRLF("GET /a?b=%20 HTTP/1.1", "Host: h")
	_, br := p.Send(get + Upgrade + CRLF("POST /c HTTP/1.1", "Host: h", "Content-Length: 999") + get)
	for _, target := range []string{"/a?b=%20", "/", "/c"} {
		if res, _ := ReadAnswer(t, br, "GET"); res.StatusCode != 307 || res.Header.Get("Location") != "http://"+publicAddr("b1", node)+target {
			t.Errorf("request for %s: got %d to %q, want 307 to the same target at %s", target, res.StatusCode, res.Header.Get("Location"), publicAddr("b1", node))
		}
	}
	Ended(t, br) // the body must not be parsed as a request
	p.wantMoved("n1")

	p = engine.startRedirecting(t, "path", how, func(s *Setup) { s.TLS = &tls.Config{Certificates: []tls.Certificate{Cert(t)}} }, node)
	io.WriteString(tls.Client(p.Dial(), &tls.Config{InsecureSkipVerify: true}), get)
	if r := p.Wait(1); r.Status != 200 {
		t.Errorf("record = %+v, want status 200: a TLS client must not be redirected to clear text", r)
	}
}

func (engine subject) TestRedirectByCallback(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		status        int
		body, failure string
	}{
		"200": {200, "go\n", ""}, "202": {202, "", ""}, "204": {204, "", ""}, "307": {307, "no", "status 307"},
		"long": {200, strings.Repeat("a", 16<<10+1), "larger than"}, "late": {0, "", "deadline"},
	} {
		for _, when := range []string{"start", "move"} {
			t.Run(name+" at "+when, func(t *testing.T) {
				t.Parallel()
				called := make(chan bool)
				callback := Node(t, func(w http.ResponseWriter, r *http.Request) {
					if c.status == 0 {
						<-t.Context().Done()
						return
					}
					var q map[string]any
					if json.NewDecoder(r.Body).Decode(&q); q["when"] != when || q["protocol"] != "tcp" || q["key"] != "acme" || q["first_bytes"] != "YWNtZQo=" {
						t.Errorf("the callback got %v, want when %s, protocol tcp, key acme and first_bytes YWNtZQo=", q, when)
					}
					w.Header().Set("Location", "/again")
					w.WriteHeader(c.status)
					io.WriteString(w, c.body)
					close(called)
				})
				how := &core.Redirect{CallbackURL: "http://" + callback + "/?secret", Timeout: time.Minute, AtStart: when == "start"}
				if c.status == 0 {
					how.Timeout = 20 * time.Millisecond
				}
				p := engine.startRedirecting(t, "bytes[0:4]", how, rawListener, echo(t))
				client := p.Dial()
				if how.AtStart && c.failure == "" && c.status != 202 {
					io.WriteString(client, "acme\n")
					p.wantRedirect(client, c.body, "n1")
					return
				}
				wantEcho(t, client, "acme\n")
				if wantEcho(t, client, "more\n"); how.AtStart {
					return
				}
				switch p.SetOwner(1, "acme"); {
				case c.status == 202:
					<-called
					wantEcho(t, client, "the node's own words\n")
					client.CloseWrite()
					p.wantRedirect(client, "", "n2")
				case c.failure == "":
					p.wantRedirect(client, c.body, "n2")
				default:
					if r := p.wantRedirect(client, "", "n2"); !strings.Contains(r.Cause, c.failure) || strings.Contains(r.Cause, "secret") {
						t.Errorf("recorded cause = %q, want %q in it, and not the URL's secret", r.Cause, c.failure)
					}
				}
			})
		}
	}
}
