package reactor_test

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
	. "roost/internal/traffic/enginetest"
)

const (
	acmeConnect3 = "\x10\x10\x00\x04MQTT\x04\x02\x00\x3c\x00\x04acme"
	acmeConnect5 = "\x10\x11\x00\x04MQTT\x05\x02\x00\x3c\x00\x00\x04acme"
	// Nodes echo, so clients bring their own CONNACK.
	acmeSession5 = acmeConnect5 + "\x20\x03\x00\x00\x00"
)

// startTelling lists the node twice, with the public hosts b1 and b2.
func (engine subject) startTelling(t *testing.T, key string, how *core.Redirect, change func(*Setup), node string) *proxy {
	return engine.start(t, func(s *Setup) {
		rt := RouteBy(t, key)
		rt.Redirect, s.Routes, s.Ports = how, []*core.Route{rt}, []*core.NodePorts{{Public: "b1"}, {Public: "b2"}}
		if useOwners(s, 500); change != nil {
			change(s)
		}
	}, node, node)
}

func rawListener(s *Setup) { s.Listener.Protocol = core.ServesTCP }

func publicAddr(host, node string) string { return host + node[strings.LastIndexByte(node, ':'):] }

// useAnotherServer is a DISCONNECT, or a CONNACK.
func useAnotherServer(atStart bool, servers string) string {
	n := byte(len(servers))
	if atStart {
		return string([]byte{0x20, n + 6, 0, 0x9c, n + 3, 0x1c, 0, n}) + servers
	}
	return string([]byte{0xe0, n + 5, 0x9c, n + 3, 0x1c, 0, n}) + servers
}

func comesBack(t *testing.T, c net.Conn, text string) {
	t.Helper()
	io.WriteString(c, text)
	got := make([]byte, len(text))
	if _, err := io.ReadFull(c, got); err != nil || string(got) != text {
		t.Fatalf("%q, %v", got, err)
	}
}

func (p *proxy) lastWords(c net.Conn, want string, to core.NodeID) core.Record {
	p.T.Helper()
	if got, err := io.ReadAll(c); string(got) != want || err != nil {
		p.T.Fatalf("%q, %v; want %q", got, err, want)
	}
	c.Close()
	return p.wasMoved(to)
}

func (p *proxy) wasMoved(to core.NodeID) core.Record {
	p.T.Helper()
	r := p.Wait(1)
	if !r.Moved || r.MovedTo != to || r.Aborted || r.Reason != "" {
		p.T.Errorf("record %+v", r)
	}
	return r
}

func (engine subject) TestRedirectOfMQTTClients(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		how  *core.Redirect
		send string
		told bool
	}{
		"by default":     {nil, acmeSession5, false},
		"5":              {&core.Redirect{}, acmeSession5, true},
		"5 at start":     {&core.Redirect{AtStart: true}, acmeConnect5, true},
		"3.1.1 at start": {&core.Redirect{AtStart: true}, acmeConnect3, false},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			node := echo(t)
			p := engine.startTelling(t, "mqtt:client_id", c.how, rawListener, node)
			client, want := p.Dial(), ""
			if c.told && c.how.AtStart {
				io.WriteString(client, c.send)
				p.lastWords(client, useAnotherServer(true, publicAddr("b1", node)+" "+p.Addr), "n1")
				return
			}
			comesBack(t, client, c.send)
			if p.SetOwner(1, "acme"); c.told {
				want = useAnotherServer(false, publicAddr("b2", node)+" "+p.Addr)
			}
			p.lastWords(client, want, "n2")
		})
	}
}

func (engine subject) TestRedirectOfClientsOfDownNode(t *testing.T) {
	t.Parallel()
	node := echo(t)
	p := engine.startTelling(t, "mqtt:client_id", &core.Redirect{}, rawListener, node)
	client := p.Dial()
	comesBack(t, client, acmeSession5)
	p.turn(func(v *core.PoolView) { v.Pace.Paused = true })
	p.SetOwner(1, "acme")
	p.turn(func(v *core.PoolView) { v.Nodes[0].Cut = true })
	p.lastWords(client, useAnotherServer(false, publicAddr("b2", node)+" "+p.Addr), "n2")
}

func (engine subject) TestRedirectOverTLSAndRelay(t *testing.T) {
	t.Parallel()
	ca := pkitest.New(t, "ca")
	conf := shows(ca.Issue(t, nil, "127.0.0.1"))
	node := RawNode(t, func(c net.Conn, _ int) {
		secure := tls.Server(c, conf)
		io.Copy(secure, secure)
	})
	for _, atStart := range []bool{false, true} {
		p := engine.startTelling(t, "sni", &core.Redirect{Text: "{key} {node.host} {balancer}\n", Balancer: "lb:1", AtStart: atStart}, func(s *Setup) {
			s.Listener.Protocol, s.TLS, s.Pool.TLS = core.ServesTCP, conf, trust(ca, 1)
			s.Relay = func(ctx context.Context, _ *core.RelayPath) (net.Conn, error) {
				return (&net.Dialer{}).DialContext(ctx, "tcp", node)
			}
		}, node)
		p.turn(func(v *core.PoolView) { v.Nodes[0].Via = through("lb2", "n1") })
		c := tls.Client(p.Dial(), &tls.Config{ServerName: "acme", InsecureSkipVerify: true})
		if !atStart {
			comesBack(t, c, "hi\n")
		}
		p.SetOwner(1, "acme")
		p.lastWords(c, "acme b2 lb:1\n", "n2")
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
	auto, start := &core.Redirect{Balancer: "lb:1"}, &core.Redirect{Balancer: "lb:1", AtStart: true}
	ask := "http://" + Node(t, func(w http.ResponseWriter, _ *http.Request) { io.WriteString(w, "go") })
	for name, c := range map[string]struct {
		how                        *core.Redirect
		carried                    bool
		key, send, message, reason string
	}{
		"by default":      {nil, true, "query:org", "hi", "", ""},
		"auto":            {auto, true, "query:org", "hi", "", servers},
		"text":            {&core.Redirect{Text: `{"to":"{node.name}"}`}, true, "query:org", "hi", `{"to":"n2"}`, ""},
		"MQTT 5":          {auto, true, "mqtt:client_id", acmeSession5, useAnotherServer(false, servers), ""},
		"auto at start":   {start, false, "query:org", "", "", servers},
		"ask at start":    {&core.Redirect{CallbackURL: ask, Timeout: time.Minute, AtStart: true}, false, "query:org", "", "go", ""},
		"MQTT 5 at start": {start, false, "mqtt:client_id", acmeConnect5, useAnotherServer(true, servers), ""},
		"MQTT 3 at start": {start, true, "mqtt:client_id", acmeConnect3, "", ""},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			p := engine.startTelling(t, c.key, c.how, nil, node)
			ctx, cancel := context.WithTimeout(p.Ctx, time.Minute)
			defer cancel()
			if !c.carried {
				p.SetOwner(1, "acme")
			}
			browser := &http.Client{Transport: &http.Transport{}, CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse }}
			ws, _, err := websocket.Dial(ctx, "ws://"+p.Addr+"/?org=acme", &websocket.DialOptions{HTTPClient: browser, HTTPHeader: http.Header{"Origin": {"http://app"}}})
			if err != nil {
				t.Fatal(err)
			}
			defer ws.CloseNow()
			hears := func(want string) {
				if _, got, err := ws.Read(ctx); string(got) != want {
					t.Fatalf("%q, %v; want %q", got, err, want)
				}
			}
			if c.send != "" {
				ws.Write(ctx, websocket.MessageBinary, []byte(c.send))
			}
			if c.carried {
				hears(c.send)
				p.SetOwner(1, "acme")
			}
			if c.message != "" {
				hears(c.message)
			}
			var closed websocket.CloseError
			if _, _, err = ws.Read(ctx); !errors.As(err, &closed) || closed.Code != websocket.StatusServiceRestart || closed.Reason != c.reason {
				t.Fatal(err)
			}
			ws.CloseNow()
			p.wasMoved("n2")
		})
	}
}

func (engine subject) TestRedirectOfHTTPRequests(t *testing.T) {
	t.Parallel()
	node, how := Node(t, func(http.ResponseWriter, *http.Request) {}), &core.Redirect{AtStart: true}
	p := engine.startTelling(t, "path", how, nil, node)
	get := CRLF("GET /a?b=%20 HTTP/1.1", "Host: h")
	_, br := p.Send(get + Upgrade + CRLF("POST /c HTTP/1.1", "Host: h", "Content-Length: 999") + get)
	for _, target := range []string{"/a?b=%20", "/", "/c"} {
		if res, _ := ReadAnswer(t, br, "GET"); res.StatusCode != 307 || res.Header.Get("Location") != "http://"+publicAddr("b1", node)+target {
			t.Errorf("%d to %q", res.StatusCode, res.Header.Get("Location"))
		}
	}
	Ended(t, br) // the body is not taken for a request
	p.wasMoved("n1")

	p = engine.startTelling(t, "path", how, func(s *Setup) { s.TLS = &tls.Config{Certificates: []tls.Certificate{Cert(t)}} }, node)
	io.WriteString(tls.Client(p.Dial(), &tls.Config{InsecureSkipVerify: true}), get)
	if r := p.Wait(1); r.Status != 200 {
		t.Errorf("from TLS to clear text: %+v", r)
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
				asked := make(chan bool)
				callback := Node(t, func(w http.ResponseWriter, r *http.Request) {
					if c.status == 0 {
						<-t.Context().Done()
						return
					}
					var q map[string]any
					if json.NewDecoder(r.Body).Decode(&q); q["when"] != when || q["protocol"] != "tcp" || q["key"] != "acme" || q["first_bytes"] != "YWNtZQo=" {
						t.Errorf("asked %v", q)
					}
					w.Header().Set("Location", "/again")
					w.WriteHeader(c.status)
					io.WriteString(w, c.body)
					close(asked)
				})
				how := &core.Redirect{CallbackURL: "http://" + callback + "/?secret", Timeout: time.Minute, AtStart: when == "start"}
				if c.status == 0 {
					how.Timeout = 20 * time.Millisecond
				}
				p := engine.startTelling(t, "bytes[0:4]", how, rawListener, echo(t))
				client := p.Dial()
				if how.AtStart && c.failure == "" && c.status != 202 {
					io.WriteString(client, "acme\n")
					p.lastWords(client, c.body, "n1")
					return
				}
				comesBack(t, client, "acme\n")
				if comesBack(t, client, "more\n"); how.AtStart {
					return
				}
				switch p.SetOwner(1, "acme"); {
				case c.status == 202:
					<-asked
					comesBack(t, client, "the node's own words\n")
					client.CloseWrite()
					p.lastWords(client, "", "n2")
				case c.failure == "":
					p.lastWords(client, c.body, "n2")
				default:
					if r := p.lastWords(client, "", "n2"); !strings.Contains(r.Cause, c.failure) || strings.Contains(r.Cause, "secret") {
						t.Errorf("cause %q", r.Cause)
					}
				}
			})
		}
	}
}
