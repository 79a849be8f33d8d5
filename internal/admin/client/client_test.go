package client_test

import (
	"context"
	"crypto/tls"
	"encoding/json"
	"encoding/pem"
	"errors"
	"fmt"
	"io"
	"log"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"reflect"
	"strings"
	"testing"
	"time"

	"roost/internal/admin/api"
	"roost/internal/admin/client"
	"roost/internal/core"
)

// socket serves h on a unix socket, whose path it returns.
func socket(t *testing.T, h http.Handler) string {
	t.Helper()
	dir, err := os.MkdirTemp("", "c") // t.TempDir is too long for a socket's path
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { os.RemoveAll(dir) })
	path := filepath.Join(dir, "s")
	ln, err := net.Listen("unix", path)
	if err != nil {
		t.Fatal(err)
	}
	s := &httptest.Server{Listener: ln, Config: &http.Server{Handler: h}}
	s.Start()
	t.Cleanup(s.Close)
	return path
}

func newClient(t *testing.T, o client.Options) *client.Client {
	t.Helper()
	c, err := client.New(o)
	if err != nil {
		t.Fatal(err)
	}
	return c
}

func write(t *testing.T, name, text string) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), name)
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}

func TestEveryCallSendsTheExpectedRequest(t *testing.T) {
	two := uint8(2)
	weight := 0.5
	changed := &api.Changed{Revision: 7, Pool: "fn", Epoch: "1.1.7-abcdef01"}
	for _, c := range []struct {
		name   string
		call   func(context.Context, *client.Client) (any, error)
		line   string // of the request
		body   string
		answer any
	}{
		{"status", func(ctx context.Context, c *client.Client) (any, error) { return c.Status(ctx) },
			"GET /api/v1/status", "", &core.Status{Version: "v9", Pools: []core.PoolStatus{{ID: "fn"}}}},
		{"pool", func(ctx context.Context, c *client.Client) (any, error) { return c.Pool(ctx, "a b") },
			"GET /api/v1/pools/a%20b", "", &core.PoolStatus{ID: "fn", Homes: 3}},
		{"node", func(ctx context.Context, c *client.Client) (any, error) { return c.Node(ctx, "fn", "unix:/run/a?b") },
			"GET /api/v1/pools/fn/nodes/unix:%2Frun%2Fa%3Fb", "", &core.NodeStatus{ID: "unix:/run/a?b"}},
		{"add", func(ctx context.Context, c *client.Client) (any, error) {
			return c.AddNode(ctx, "fn", api.Node{Address: "a:1", Name: "a", Weight: 2, Zone: "z"})
		}, "POST /api/v1/pools/fn/nodes", `{"address":"a:1","name":"a","weight":2,"zone":"z"}`, changed},
		{"remove", func(ctx context.Context, c *client.Client) (any, error) { return c.RemoveNode(ctx, "fn", "a:1") },
			"DELETE /api/v1/pools/fn/nodes/a:1", "", changed},
		{"weight", func(ctx context.Context, c *client.Client) (any, error) { return c.SetWeight(ctx, "fn", "a", &weight) },
			"PATCH /api/v1/pools/fn/nodes/a", `{"weight":0.5}`, changed},
		{"weight back", func(ctx context.Context, c *client.Client) (any, error) { return c.SetWeight(ctx, "fn", "a", nil) },
			"PATCH /api/v1/pools/fn/nodes/a", `{"weight":null}`, changed},
		{"drain", func(ctx context.Context, c *client.Client) (any, error) {
			return c.Drain(ctx, "fn", "a", api.Hold{Deadline: "10m"})
		}, "POST /api/v1/pools/fn/nodes/a/drain", `{"deadline":"10m"}`, changed},
		{"down", func(ctx context.Context, c *client.Client) (any, error) {
			return c.Down(ctx, "fn", "a", api.Hold{Force: true})
		}, "POST /api/v1/pools/fn/nodes/a/down", `{"force":true}`, changed},
		{"undrain", func(ctx context.Context, c *client.Client) (any, error) { return c.Undrain(ctx, "fn", "a") },
			"POST /api/v1/pools/fn/nodes/a/undrain", "", changed},
		{"homes", func(ctx context.Context, c *client.Client) (any, error) { return c.SetHomes(ctx, "fn", &two) },
			"PATCH /api/v1/pools/fn", `{"homes":2}`, changed},
		{"where", func(ctx context.Context, c *client.Client) (any, error) { return c.Where(ctx, "fn", "a/b &c") },
			"GET /api/v1/pools/fn/keys/where?key=a%2Fb+%26c", "", &api.Key{Key: "a/b &c", Homes: []core.NodeID{"a"}}},
		{"pins", func(ctx context.Context, c *client.Client) (any, error) { return c.Pins(ctx, "fn") },
			"GET /api/v1/pools/fn/pins", "", []api.Pin{{Key: "k", Homes: 2, By: "api"}}},
		{"pin", func(ctx context.Context, c *client.Client) (any, error) {
			return c.SetPin(ctx, "fn", api.Pin{Key: "k", Nodes: []core.NodeID{"a"}})
		}, "PUT /api/v1/pools/fn/pins", `{"key":"k","nodes":["a"]}`, changed},
		{"unpin", func(ctx context.Context, c *client.Client) (any, error) { return c.RemovePin(ctx, "fn", "a/b") },
			"DELETE /api/v1/pools/fn/pins?key=a%2Fb", "", changed},
		{"table", func(ctx context.Context, c *client.Client) (any, error) { return c.Table(ctx, "fn", false) },
			"GET /api/v1/pools/fn/table", "", &api.Table{Pool: "fn", Slots: 4096}},
		{"rows", func(ctx context.Context, c *client.Client) (any, error) { return c.Table(ctx, "fn", true) },
			"GET /api/v1/pools/fn/table?rows=true", "", &api.Table{Rows: [][]core.NodeID{{"a"}}}},
		{"members", func(ctx context.Context, c *client.Client) (any, error) { return c.Members(ctx) },
			"GET /api/v1/members", "", &core.MembersStatus{Summary: "s", Members: []core.MemberStatus{{ID: "a"}}}},
		{"join", func(ctx context.Context, c *client.Client) (any, error) { return c.Join(ctx, []string{"a:1"}) },
			"POST /api/v1/members", `{"addresses":["a:1"]}`, &api.Joined{Members: 1}},
		{"forget", func(ctx context.Context, c *client.Client) (any, error) { return c.Forget(ctx, "a b") },
			"DELETE /api/v1/members/a%20b", "", &core.MembersStatus{Summary: "s"}},
		{"leave", func(ctx context.Context, c *client.Client) (any, error) { return c.Leave(ctx) },
			"POST /api/v1/leave", "", &core.MembersStatus{Summary: "s"}},
		{"keyring", func(ctx context.Context, c *client.Client) (any, error) { return c.Keyring(ctx) },
			"GET /api/v1/keyring", "", &api.Keyring{Members: 2}},
		{"use key", func(ctx context.Context, c *client.Client) (any, error) {
			return c.ChangeKeyring(ctx, api.KeyChange{Use: "ab"})
		}, "PATCH /api/v1/keyring", `{"use":"ab"}`, &api.Keyring{Members: 2}},
		{"config", func(ctx context.Context, c *client.Client) (any, error) { return c.Config(ctx) },
			"GET /api/v1/config", "", &api.Config{Digest: "d", YAML: "a: b\n"}},
		{"reload", func(ctx context.Context, c *client.Client) (any, error) { return c.Reload(ctx, false) },
			"POST /api/v1/reload", "", &api.Reload{OK: true, Changes: []string{"x"}}},
		{"dry run", func(ctx context.Context, c *client.Client) (any, error) { return c.Reload(ctx, true) },
			"POST /api/v1/reload?dry_run=true", "", &api.Reload{Errors: []core.Mistake{{File: "f", Line: 1, Column: 2}}}},
		{"explain", func(ctx context.Context, c *client.Client) (any, error) {
			return c.Explain(ctx, api.Request{URL: "/a"})
		}, "POST /api/v1/explain", `{"url":"/a"}`, &api.Explanation{Route: "r", Choice: "a"}},
		{"upgrade", func(ctx context.Context, c *client.Client) (any, error) { return c.Upgrade(ctx) },
			"POST /api/v1/upgrade", "", &api.Upgrade{Version: "v2", PID: 7, Left: 3}},
	} {
		t.Run(c.name, func(t *testing.T) {
			var line, body, kind string
			path := socket(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				text, _ := io.ReadAll(r.Body)
				line, body, kind = r.Method+" "+r.RequestURI, string(text), r.Header.Get("Content-Type")
				if r.Header.Get("Authorization") != "" || r.Host != "localhost" || r.UserAgent() != "roost/v1" {
					t.Errorf("request has Authorization %q, Host %q, User-Agent %q; want none, localhost and roost/v1", r.Header.Get("Authorization"), r.Host, r.UserAgent())
				}
				json.NewEncoder(w).Encode(c.answer)
			}))
			got, err := c.call(t.Context(), newClient(t, client.Options{Sockets: []string{path}, Version: "v1"}))
			if err != nil {
				t.Fatal(err)
			}
			if line != c.line || body != c.body || (kind == "application/json") != (c.body != "") {
				t.Errorf("sent %q with body %q (Content-Type %q), want %q with body %q", line, body, kind, c.line, c.body)
			}
			if !reflect.DeepEqual(got, c.answer) {
				t.Errorf("decoded response = %+v, want %+v", got, c.answer)
			}
		})
	}
}

func TestErrorResponseKeepsTheBalancersMessage(t *testing.T) {
	path := socket(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Content-Type", "application/problem+json; charset=utf-8")
		w.WriteHeader(http.StatusConflict)
		io.WriteString(w, `{"title":"Conflict","status":409,"detail":"a is the last open node of fn","code":"last_node","errors":[{"code":"x","message":"m"}]}`)
	}))
	_, err := newClient(t, client.Options{Sockets: []string{path}}).Drain(t.Context(), "fn", "a", api.Hold{})
	var p *client.Problem
	if !errors.As(err, &p) || err.Error() != "a is the last open node of fn" || p.Problem.Code != core.CodeLastNode ||
		p.Problem.Status != 409 || len(p.Problem.Errors) != 1 {
		t.Errorf("Drain = %#v, want a *Problem with the response's detail, code, status and one error", err)
	}
}

func TestValuesInvalidInJSONAreNotSent(t *testing.T) {
	path := socket(t, http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) { t.Errorf("%s was sent, want no request", r.URL) }))
	c := newClient(t, client.Options{Sockets: []string{path}})
	_, pinned := c.SetPin(t.Context(), "fn", api.Pin{Key: "a\xff", Homes: 1})
	_, byURL := c.Explain(t.Context(), api.Request{URL: "/r/\xff"})
	_, byField := c.Explain(t.Context(), api.Request{URL: "/", Fields: []string{"X-Org: \xff"}})
	for _, err := range []error{pinned, byURL, byField} {
		if err == nil || !strings.Contains(err.Error(), "not valid UTF-8") {
			t.Errorf("call with invalid UTF-8 = %v, want an error with \"not valid UTF-8\"", err)
		}
	}
}

func TestNonAdminServerIsDetected(t *testing.T) {
	for name, h := range map[string]http.HandlerFunc{
		"an HTML response": func(w http.ResponseWriter, r *http.Request) { http.Error(w, "<h1>no</h1>", http.StatusBadGateway) },
		"a redirect":       func(w http.ResponseWriter, r *http.Request) { http.Redirect(w, r, "/elsewhere", http.StatusFound) },
		"an empty problem": func(w http.ResponseWriter, r *http.Request) {
			w.Header().Set("Content-Type", "application/problem+json")
			w.WriteHeader(http.StatusBadRequest)
			io.WriteString(w, `{}`)
		},
	} {
		requests := 0
		path := socket(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { requests++; h(w, r) }))
		_, err := newClient(t, client.Options{Sockets: []string{path}}).Status(t.Context())
		if err == nil || !strings.Contains(err.Error(), "not a response of the admin API") || errors.Is(err, client.ErrUnreachable) || requests != 1 {
			t.Errorf("%s: Status = %v after %d requests, want \"not a response of the admin API\" after one", name, err, requests)
		}
	}
	path := socket(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { io.WriteString(w, "hello") }))
	if _, err := newClient(t, client.Options{Sockets: []string{path}}).Status(t.Context()); err == nil || !strings.Contains(err.Error(), "GET /status at "+path) {
		t.Errorf("Status with a response that is not JSON = %v, want an error that names the request and the socket", err)
	}
}

func TestFirstReachableSocketIsUsed(t *testing.T) {
	answer := func(name string) http.Handler {
		return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			json.NewEncoder(w).Encode(core.Status{Version: name})
		})
	}
	first := socket(t, answer("first"))
	second := socket(t, answer("second"))
	absent := filepath.Join(t.TempDir(), "absent")
	dead := staleSocket(t)
	for want, sockets := range map[string][]string{"first": {absent, dead, first, second}, "second": {second, first}} {
		s, err := newClient(t, client.Options{Sockets: sockets}).Status(t.Context())
		if err != nil || s.Version != want {
			t.Errorf("Status with sockets %q = %v, %v; want the response of the %s server", sockets, s, err, want)
		}
	}
	long := "/" + strings.Repeat("x", 200)
	_, err := newClient(t, client.Options{Sockets: []string{absent, dead, long}}).Status(t.Context())
	want := "no balancer answers\n  " + absent + ": no such socket\n  " + dead + ": connection refused\n  " + long + ": a unix socket path is limited to"
	if !errors.Is(err, client.ErrUnreachable) || !strings.HasPrefix(err.Error(), want) {
		t.Errorf("Status without a reachable socket:\ngot  %v\nwant %v", err, want)
	}
	if errors.Is(err, client.ErrNotRunning) {
		t.Errorf("Status with an unusable socket = %v, which must not match ErrNotRunning", err)
	}
	if _, err := newClient(t, client.Options{Sockets: []string{absent, dead}}).Status(t.Context()); !errors.Is(err, client.ErrNotRunning) {
		t.Errorf("Status with an absent and a stale socket = %v, want ErrNotRunning", err)
	}
}

// staleSocket returns the path of a socket without a listener, as a killed process leaves behind.
func staleSocket(t *testing.T) string {
	t.Helper()
	dir, err := os.MkdirTemp("", "c")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { os.RemoveAll(dir) })
	path := filepath.Join(dir, "dead")
	ln, err := net.Listen("unix", path)
	if err != nil {
		t.Fatal(err)
	}
	ln.(*net.UnixListener).SetUnlinkOnClose(false)
	ln.Close()
	return path
}

func TestTimeoutOrTruncatedReplyIsErrUnreachable(t *testing.T) {
	release := make(chan struct{})
	hangs := socket(t, http.HandlerFunc(func(http.ResponseWriter, *http.Request) { <-release }))
	defer close(release)
	ctx, cancel := context.WithTimeout(t.Context(), 50*time.Millisecond)
	defer cancel()
	if _, err := newClient(t, client.Options{Sockets: []string{hangs}}).Status(ctx); !errors.Is(err, client.ErrUnreachable) || !strings.Contains(err.Error(), "at "+hangs+": timed out") {
		t.Errorf("Status of a server that hangs = %v, want ErrUnreachable with \"timed out\"", err)
	}
	cuts := socket(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Content-Length", "100")
		io.WriteString(w, `{"version":`)
	}))
	if _, err := newClient(t, client.Options{Sockets: []string{cuts}}).Status(t.Context()); !errors.Is(err, client.ErrUnreachable) {
		t.Errorf("Status with a truncated response = %v, want ErrUnreachable", err)
	}
	ctx, cancel = context.WithCancel(t.Context())
	cancel()
	if _, err := newClient(t, client.Options{Sockets: []string{hangs}}).Status(ctx); err != context.Canceled {
		t.Errorf("Status with a canceled context = %v, want context.Canceled", err)
	}
}

func TestTokenIsSentOnlyOverLoopbackOrTLS(t *testing.T) {
	h := http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		json.NewEncoder(w).Encode(core.Status{Version: r.Header.Get("Authorization")})
	})
	token := write(t, "token", "s3cret\n")
	clear := httptest.NewServer(h)
	defer clear.Close()
	secure := httptest.NewUnstartedServer(h)
	secure.Config.ErrorLog = log.New(io.Discard, "", 0)
	secure.StartTLS()
	defer secure.Close()
	ca := write(t, "ca.pem", string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: secure.Certificate().Raw})))

	for name, o := range map[string]client.Options{
		"host:port": {Address: strings.TrimPrefix(clear.URL, "http://"), Token: token},
		"http":      {Address: clear.URL + "/", Token: token},
		"https":     {Address: secure.URL, Token: token, CA: ca},
	} {
		if s, err := newClient(t, o).Status(t.Context()); err != nil || s.Version != "Bearer s3cret" {
			t.Errorf("%s: Status = %+v, %v; want the server to echo \"Bearer s3cret\"", name, s, err)
		}
	}
	if s, err := newClient(t, client.Options{Address: clear.URL}).Status(t.Context()); err != nil || s.Version != "" {
		t.Errorf("without a token: Status = %+v, %v; want no Authorization header to be sent", s, err)
	}
	_, err := newClient(t, client.Options{Address: secure.URL, Token: token}).Status(t.Context())
	var untrusted *tls.CertificateVerificationError
	if err == nil || errors.As(err, &untrusted) || !strings.Contains(err.Error(), "specify the certificate file of the CA") {
		t.Errorf("Status with an unknown CA = %v, want an error that suggests specifying the CA's file", err)
	}
	if _, err := client.New(client.Options{Address: "http://192.0.2.7:7070", Token: token}); err == nil || !strings.Contains(err.Error(), "use https://192.0.2.7:7070") {
		t.Errorf("New with a token and a remote http:// address = %v, want an error that suggests https://", err)
	}
}

func TestInvalidOptionsAreReported(t *testing.T) {
	for want, o := range map[string]client.Options{
		`"nonsense" is not the address of an admin listener`: {Address: "nonsense"},
		`"ftp://h:1" is not`:             {Address: "ftp://h:1"},
		`"http://h:1/x" is not`:          {Address: "http://h:1/x"},
		`"***@h:1" is not`:               {Address: "http://u:p@h:1"},
		`"h:1?x" is not`:                 {Address: "h:1?x"},
		`":7070" is not`:                 {Address: ":7070"},
		"read the token: open absent":    {Address: "localhost:1", Token: "absent"},
		"contains no valid token":        {Address: "localhost:1", Token: write(t, "empty", "\n")},
		"empty2 contains no valid token": {Address: "localhost:1", Token: write(t, "empty2", "two words")},
		"contains neither PEM":           {Address: "https://localhost:1", CA: write(t, "bad.pem", "x")},
		"read the CA certificate":        {Address: "https://localhost:1", CA: "absent"},
	} {
		if _, err := client.New(o); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("New(%+v) = %v, want an error with %q", o, err, want)
		}
	}
}

// events returns a handler that sends one part on each connection and closes it, and the list of its requests.
// After the last part, connections stay open and idle.
func events(parts ...string) (http.Handler, *[]string) {
	var requests []string
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		requests = append(requests, r.RequestURI+" "+r.Header.Get("Last-Event-ID"))
		w.Header().Set("Content-Type", "text/event-stream")
		if i := len(requests) - 1; i < len(parts) {
			io.WriteString(w, parts[i])
			return
		}
		w.(http.Flusher).Flush()
		<-r.Context().Done()
	}), &requests
}

func event(id int) string {
	return fmt.Sprintf(": a comment\nid: %d\nevent: info\ndata: {\"id\":%d,\ndata: \"message\":\"m%d\"}\n\n", id, id, id)
}

func TestEventStreamResumesAfterDisconnect(t *testing.T) {
	h, requests := events(event(3)+event(4)+"data: {\"id\":5", "", event(5))
	c := newClient(t, client.Options{Sockets: []string{socket(t, h)}})
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	var got []string
	err := c.Events(ctx, 2, true, func(e api.Event) error {
		got = append(got, fmt.Sprint(e.ID, e.Message))
		if e.ID == 5 {
			cancel()
		}
		return nil
	})
	if err != context.Canceled || strings.Join(got, ",") != "3m3,4m4,5m5" {
		t.Errorf("Events delivered %v and returned %v, want events 3, 4 and 5 and context.Canceled", got, err)
	}
	if want := "/api/v1/events 2,/api/v1/events 4,/api/v1/events 4"; strings.Join(*requests, ",") != want {
		t.Errorf("requests with their Last-Event-ID = %q, want %q", *requests, want)
	}
}

func TestEventStreamEndConditions(t *testing.T) {
	stop := errors.New("enough")
	long := "data: " + strings.Repeat("x", 2<<20) + "\n\n"
	for name, c := range map[string]struct {
		stream string
		follow bool
		f      error
		want   string
	}{
		"without follow": {event(1), false, nil, ""},
		"callback error": {event(1), true, stop, "enough"},
		"no JSON":        {"data: x\n\n", true, nil, "read an event"},
		"too long":       {long, true, nil, "longer than 1 MiB"},
	} {
		h, requests := events(c.stream)
		err := newClient(t, client.Options{Sockets: []string{socket(t, h)}}).Events(t.Context(), 0, c.follow, func(api.Event) error { return c.f })
		if (err == nil) != (c.want == "") || (err != nil && !strings.Contains(err.Error(), c.want)) {
			t.Errorf("%s: Events = %v, want the error %q", name, err, c.want)
		}
		if want := map[bool]string{true: "/api/v1/events ", false: "/api/v1/events?follow=false "}[c.follow]; len(*requests) != 1 || (*requests)[0] != want {
			t.Errorf("%s: requests = %q, want only %q", name, *requests, want)
		}
	}
	other := socket(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { io.WriteString(w, "hello") }))
	nothing := func(api.Event) error { return nil }
	if err := newClient(t, client.Options{Sockets: []string{other}}).Events(t.Context(), 0, true, nothing); err == nil || !strings.Contains(err.Error(), "instead of an event stream") {
		t.Errorf("Events with a plain text response = %v, want an error with \"instead of an event stream\"", err)
	}
	if err := newClient(t, client.Options{Sockets: []string{staleSocket(t)}}).Events(t.Context(), 0, true, nothing); !errors.Is(err, client.ErrUnreachable) {
		t.Errorf("Events without a server = %v, want ErrUnreachable", err)
	}
}
