package explain_test

import (
	"bufio"
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"roost/internal/admin/api"
	"roost/internal/admin/explain"
	"roost/internal/config"
	"roost/internal/core"
	"roost/internal/plan/control"
	"roost/internal/traffic/auth/basicauth"
	"roost/internal/traffic/engine"
	"roost/internal/traffic/rate"
)

const patience = 20 * time.Second

// rig is a real engine with its nodes.
type rig struct {
	*testing.T
	snap     *core.Snapshot
	live     *explain.Live
	addrs    map[string]string // the real address for each configured port
	outcomes chan outcome
	held     chan struct{} // a request for /v1/hold sends on it, and then receives
	tls      *tls.Config   // for clients
	stop     func()
}

// outcome holds what the engine and explain must agree on.
type outcome struct {
	status             uint16
	reason, route, key string
	node               core.NodeID
}

// request is sent to scheme://example.com:port. Port 8443 has TLS, and port 1883 is for TCP.
type request struct {
	port, method, target, body string
	fields                     []string
}

// startRig serves a configuration in which @0 to @3 stand for the addresses of nodes. The listeners
// get free ports instead of the configured ones.
func startRig(t *testing.T, text string) *rig {
	r := &rig{T: t, addrs: map[string]string{}, outcomes: make(chan outcome, 8), held: make(chan struct{})}
	for i := range 4 {
		node := httptest.NewServer(http.HandlerFunc(r.serveNode))
		t.Cleanup(node.Close)
		text = strings.ReplaceAll(text, fmt.Sprint("@", i), node.Listener.Addr().String())
	}
	t.Cleanup(func() { close(r.held) })
	secure := httptest.NewTLSServer(nil) // only for its certificate
	secure.Close()
	r.tls = &tls.Config{RootCAs: secure.Client().Transport.(*http.Transport).TLSClientConfig.RootCAs, ServerName: "example.com"}

	cfg, diags := config.Parse("test.yaml", []byte(text))
	if diags.Failed() {
		t.Fatalf("the configuration is rejected: %v\n%s", diags, text)
	}
	var err error
	r.snap, err = control.Assemble(cfg)
	r.check(err)
	var current atomic.Pointer[core.Snapshot]
	current.Store(r.snap)
	limiter := rate.New([2]uint64{1, 0x9e3779b97f4a7c15})
	limiter.Enable()
	passwords := basicauth.New(basicauth.Options{Log: slog.New(slog.DiscardHandler), Workers: 1})
	for _, rt := range cfg.Routes {
		if rt.Auth != nil && rt.Auth.IsBasic() {
			passwords.Load([]string{rt.Auth.Users})
		}
	}
	engine, err := engine.New(engine.Options{Snapshot: &current, Loops: 1, Rates: limiter, Passwords: passwords, Record: r.record})
	r.check(err)
	r.live = &explain.Live{Rates: limiter}

	var loops, listeners sync.WaitGroup
	running, stopLoops := context.WithCancel(context.Background())
	serving, stopListeners := context.WithCancel(running)
	r.stop = func() {
		stopListeners()
		listeners.Wait()
		stopLoops()
		loops.Wait()
	}
	t.Cleanup(r.stop)
	loops.Go(func() { engine.Run(running) })
	loops.Go(func() { passwords.Run(running) })
	for id, lv := range r.snap.Listeners {
		l, err := net.Listen("tcp", "127.0.0.1:0")
		r.check(err)
		_, port, _ := net.SplitHostPort(lv.Address)
		r.addrs[port] = l.Addr().String()
		serverTLS := map[string]*tls.Config{"8443": secure.TLS}[port]
		listeners.Go(func() {
			defer l.Close()
			engine.Serve(serving, l, core.ListenerID(id), func() *tls.Config { return serverTLS })
		})
	}
	return r
}

func (r *rig) check(err error) {
	r.Helper()
	if err != nil {
		r.Fatal(err)
	}
}

func (r *rig) serveNode(w http.ResponseWriter, req *http.Request) {
	io.Copy(io.Discard, req.Body)
	w.Header().Set("X-Org", "<x-org>") // as an authentication service, it grants explain's placeholder
	if req.URL.Path == "/v1/hold" {
		r.held <- struct{}{}
		<-r.held
	}
}

func (r *rig) record(rec *core.Record) {
	o := outcome{status: rec.Status, reason: rec.Reason, key: string(rec.Key), node: rec.Node}
	if rec.Status == 400 && rec.Reason == "" {
		o.status = 200 // forwarded, but net/http refuses a bare percent sign
	}
	if rec.Route != nil {
		o.route = rec.Route.Name
	}
	r.outcomes <- o
}

// send writes a request, and returns a function that waits for its outcome.
func (r *rig) send(q request) (wait func() outcome) {
	c, err := net.Dial("tcp", r.addrs[q.port])
	if errors.Is(err, syscall.ECONNRESET) { // a TCP listener has already refused the client
		return r.nextOutcome
	}
	r.check(err)
	c.SetDeadline(time.Now().Add(patience))
	if q.port == "8443" {
		c = tls.Client(c, r.tls)
	}
	lines := append([]string{q.method + " " + q.target + " HTTP/1.1", "Host: example.com:" + q.port}, q.fields...)
	if q.body != "" {
		lines = append(lines, fmt.Sprint("Content-Length: ", len(q.body)))
	}
	// A refusal may close the connection, so the engine's record is checked instead of errors.
	io.WriteString(c, strings.Join(lines, "\r\n")+"\r\n\r\n"+q.body)
	return func() outcome {
		if res, err := http.ReadResponse(bufio.NewReader(c), &http.Request{Method: q.method}); err == nil {
			res.Body.Close()
		}
		c.Close()
		return r.nextOutcome()
	}
}

func (r *rig) nextOutcome() (o outcome) {
	select {
	case o = <-r.outcomes:
	case <-time.After(patience):
		r.Fatal("the engine has not recorded the request")
	}
	return o
}

// explain explains a request as the command does.
func (r *rig) explain(q request) *api.Explanation {
	scheme := cmp.Or(map[string]string{"8443": "https", "1883": "tcp"}[q.port], "http")
	in := api.Request{Method: q.method, URL: scheme + "://example.com:" + q.port + q.target, Fields: q.fields, Client: "127.0.0.1"}
	call := func(in api.Request) (*api.Explanation, error) { return explain.Explain(r.snap, in, r.live) }
	a, err := call(in)
	r.check(err)
	switch {
	case a.Route == "bytes":
		in.Given = []string{"bytes[0:3]=" + q.method[:3]}
		a, err = call(in)
	case q.body != "":
		a, err = explain.WithBody(call, in, []byte(q.body), int64(len(q.body)))
	}
	r.check(err)
	return a
}

// compare explains a request and then sends it. It ignores only random choices.
func (r *rig) compare(q request) outcome {
	r.Helper()
	a := r.explain(q)
	got := outcome{status: cmp.Or(a.Status, 200), route: a.Route, key: a.Key, node: a.Choice}
	want := r.send(q)()
	switch {
	case a.SentTo != nil:
		got.node = a.SentTo[len(a.SentTo)-1]
	case a.Choice == "":
		if !slices.Contains([]string{"respond", "redirect", "max_forwards"}, a.Why) {
			got.reason = a.Why
		}
	case want.node != "" && (!a.HasKey || a.SetCookie != ""):
		got.node = want.node
	}
	if a.SetCookie != "" && want.key != "" {
		got.key = want.key
	}
	if q.port == "1883" {
		got.status = a.Status
	}
	if got != want {
		r.Errorf("%.200v:\nexplain %+v\nengine  %+v", q, got, want)
	}
	return want
}

func TestExplainAgreesWithEngineOnEachRule(t *testing.T) {
	r := startRig(t, `
listeners:
  web: { address: "127.0.0.1:8080", limits: { body: 1MiB } }
  inner: { address: "127.0.0.1:8081" }
  secure: { address: "127.0.0.1:8443" }
  plain: { address: "127.0.0.1:8082", redirect: "https:8443" }
routes:
  - { match: { listener: web, path: "/admin/*" }, respond: 403 }
  - { match: { path: "/v1/*" }, key: "header:X-Session", pool: llm }
  - { match: { path: /limited }, rate: 1/h, pool: app }
  - { match: { path: /purge }, send_to: all, allow: 127.0.0.1, pool: app }
  - { match: { path: /org }, key: "header:X-Org", on_missing_key: reject, pool: app }
  - { match: { path: /office }, allow: 10.0.0.0/8, pool: app }
  - { match: { path: /json }, key: "json:user", on_missing_key: reject, pool: app }
  - { match: { path: "/push/*" }, rewrite: "/*", pool: app }
  - { match: { path: /old }, redirect: /new }
  - { pool: app }
pools:
  app: { keeps: sessions, nodes: [ a=@0, b=@1, c=@2 ] }
  llm: { keeps: conversations, nodes: [ g=@3 ], limits: { in_flight: 1 } }
`)
	expect := func(status uint16, port, method, target, body string, fields ...string) {
		t.Helper()
		if got := r.compare(request{port, method, target, body, fields}); got.status != status {
			t.Errorf("%s %s on port %s: %+v, want status %d", method, target, port, got, status)
		}
	}
	for target, status := range map[string]uint16{"/admin/x": 403, "//admin/x": 403, "/ADMIN/x": 403, "/org": 400, "/office": 403, "/push": 307,
		"/push/a": 200, "/push/../x": 200, "/old": 307, "/a%2Fb": 200, "/100%": 200, "/limited": 200, "/v1/models": 200} {
		expect(status, "8080", "GET", target, "")
	}
	expect(429, "8080", "GET", "/limited", "")
	expect(200, "8080", "GET", "/org", "", "X-Org: acme")
	expect(200, "8080", "POST", "/json", `{"user":"ann"}`)
	expect(200, "8081", "GET", "/admin/x", "")
	expect(200, "8443", "GET", "/admin/x", "")
	expect(308, "8082", "GET", "/x", "")
	expect(413, "8080", "POST", "/upload", strings.Repeat("x", 2<<20))
	expect(413, "8080", "PURGE", "/purge", strings.Repeat("x", 500000))
	expect(200, "8080", "OPTIONS", "/x", "", "Max-Forwards: 0")
	expect(307, "8080", "GET", "/push", "", "Upgrade: h2c")

	holding := r.send(request{"8080", "POST", "/v1/hold", "{}", []string{"X-Session: s"}})
	<-r.held
	expect(200, "8080", "GET", "/v1/models", "")
	expect(200, "8080", "GET", "/v1/models", "", "X-Session: s")
	chat := request{"8080", "POST", "/v1/chat", "{}", []string{"X-Session: t"}}
	if a := r.explain(chat); a.Status != 0 || a.Choice != "" || !strings.Contains(fmt.Sprint(a.Notes), "in the pool's queue") {
		t.Errorf("a generation for a full pool: %+v, want a wait in the queue", a)
	}
	queued := r.send(chat)
	for end := time.Now().Add(patience); r.snap.Pool("llm").Live.Waiting.Load() == 0; <-time.After(time.Millisecond) {
		if time.Now().After(end) {
			t.Fatal("the engine has not queued the generation")
		}
	}
	r.held <- struct{}{}
	if first, second := holding(), queued(); first.status != 200 || second.status != 200 {
		t.Errorf("the generations ended with %+v and %+v, want 200", first, second)
	}
}
