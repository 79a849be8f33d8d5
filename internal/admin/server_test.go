package admin

import (
	"bufio"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"roost/internal/admin/api"
	"roost/internal/core"
)

func TestPagesAreServed(t *testing.T) {
	address := start(t, New(options()))
	for path, want := range map[string]struct{ kind, text string }{
		"/":                    {"text/plain; charset=utf-8", "/healthz"},
		"/healthz":             {"text/plain; charset=utf-8", "ok\n"},
		"/readyz":              {"text/plain; charset=utf-8", "ready\n"},
		"/readyz?verbose":      {"text/plain; charset=utf-8", "ready\nversion 1.2.3, config 0123456789ab, snapshot 7\npool fn: 1 of 2 nodes take new requests\n"},
		"/metrics":             {"text/plain; version=0.0.4", "roost_build_info"},
		"/api/v1/status":       {"application/json", `"version":"1.2.3"`},
		"/api/v1/openapi.json": {"application/json", `"openapi": "3.1.0"`},
	} {
		status, header, body := get(t, address, path)
		if status != 200 || !strings.HasPrefix(header.Get("Content-Type"), want.kind) || !strings.Contains(body, want.text) {
			t.Errorf("GET %s: status %d, Content-Type %s; want 200, %s, and %q in:\n%s", path, status, header.Get("Content-Type"), want.kind, want.text, body)
		}
		for name, want := range map[string]string{"X-Content-Type-Options": "nosniff", "Cache-Control": "no-store",
			"Content-Security-Policy": "default-src 'none'; frame-ancestors 'none'", "Access-Control-Allow-Origin": ""} {
			if header.Get(name) != want {
				t.Errorf("%s: %s is %q, want %q", path, name, header.Get(name), want)
			}
		}
		status, header, empty := roundTrip(t, address, request(t, "HEAD", path, nil))
		if status != 200 || empty != "" || !strings.HasPrefix(header.Get("Content-Type"), want.kind) {
			t.Errorf("HEAD %s: status %d, Content-Type %s, body %q; want 200, %s and no body", path, status, header.Get("Content-Type"), empty, want.kind)
		}
	}
}

func TestReadyzReportsWhyNotReady(t *testing.T) {
	o := options()
	var reason error
	o.Ready = func() error { return reason }
	s := New(o)
	if w := call(s, "GET", "/readyz", ""); w.Code != 200 || w.Body.String() != "ready\n" {
		t.Errorf("GET /readyz when ready: %d %q, want 200 \"ready\"", w.Code, w.Body)
	}
	reason = errors.New("pool fn has no table yet")
	if w := call(s, "GET", "/readyz", ""); w.Code != 503 || w.Body.String() != "not ready: pool fn has no table yet\n" {
		t.Errorf("GET /readyz when not ready: %d %q, want 503 with the reason", w.Code, w.Body)
	}
	if w := call(s, "GET", "/readyz?verbose", ""); w.Code != 503 || !strings.Contains(w.Body.String(), "pool fn: 1 of 2 nodes") {
		t.Errorf("GET /readyz?verbose when not ready: %d %q, want 503 with the state of pool fn", w.Code, w.Body)
	}
	if w := call(s, "GET", "/healthz", ""); w.Code != 200 {
		t.Errorf("GET /healthz when not ready: status %d, want 200", w.Code)
	}
}

func TestNonLoopbackAddressNeedsTLSAndToken(t *testing.T) {
	some := func() *tls.Config { return &tls.Config{} }
	none := func() *tls.Config { return nil }
	for _, d := range []Access{{}, {Token: true}, {TLS: some}, {Token: true, TLS: none},
		{Cleartext: func() bool { return true }}, {Token: true, Cleartext: func() bool { return false }}} {
		ln, err := net.Listen("tcp", "0.0.0.0:0")
		if err != nil {
			t.Fatal(err)
		}
		if err := New(options()).Serve(t.Context(), ln, d); err == nil || !strings.Contains(err.Error(), "needs TLS and the token") {
			t.Errorf("Serve on a public address with token %v and TLS %v = %v, want an error with \"needs TLS and the token\"", d.Token, d.TLS != nil, err)
		}
		if _, err := ln.Accept(); !errors.Is(err, net.ErrClosed) {
			t.Errorf("Accept after Serve failed = %v, want net.ErrClosed", err)
		}
	}
}

// publicListener wraps a loopback listener and reports a non-loopback address.
type publicListener struct{ net.Listener }

func (publicListener) Addr() net.Addr { return &net.TCPAddr{IP: net.IPv4(192, 0, 2, 1), Port: 7070} }

func TestRemoteClientsAreServedOnlyWithTLS(t *testing.T) {
	made := httptest.NewTLSServer(nil)
	conf := made.TLS.Clone()
	client := made.Client()
	made.Close()
	conf.NextProtos = nil
	client.Timeout = 20 * time.Second
	client.Transport.(*http.Transport).DisableKeepAlives = true
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	address := ln.Addr().String()
	shown := make(chan *tls.Config, 1)
	shown <- conf
	startOn(t, New(options()), publicListener{ln}, Access{Token: true, TLS: func() *tls.Config {
		now := <-shown
		shown <- now
		return now
	}})
	get := func(origin string) (int, error) {
		r := request(t, "GET", "https://"+address+"/api/v1/status", nil)
		r.Header.Set("Authorization", "Bearer "+secret)
		r.Header.Set("Origin", origin)
		answer, err := client.Do(r)
		if err != nil {
			return 0, err
		}
		answer.Body.Close()
		return answer.StatusCode, nil
	}
	if status, err := get("https://" + address); status != 200 {
		t.Errorf("GET over TLS: status %d, error %v; want 200", status, err)
	}
	if status, err := get("http://" + address); status != 403 {
		t.Errorf("GET over TLS with an http:// Origin: status %d, error %v; want 403", status, err)
	}
	<-shown
	shown <- nil // a reload removed the certificates
	if status, err := get("https://" + address); err == nil {
		t.Errorf("GET after the certificates were removed: status %d, want a connection error", status)
	}
	conn, err := net.Dial("tcp", address)
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	fmt.Fprint(conn, "GET /healthz HTTP/1.0\r\n\r\n")
	if answer, _ := io.ReadAll(conn); len(answer) > 0 {
		t.Errorf("a cleartext request on a public address got %q, want no response", answer)
	}
}

func TestCleartextForRemoteClientsStillNeedsTheToken(t *testing.T) {
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	var allowed atomic.Bool
	allowed.Store(true)
	startOn(t, New(options()), publicListener{ln}, Access{Token: true, Cleartext: allowed.Load})
	client := &http.Client{Transport: &http.Transport{DisableKeepAlives: true}}
	get := func(token string) (int, error) {
		r := request(t, "GET", "http://"+ln.Addr().String()+"/api/v1/status", nil)
		r.Header.Set("Authorization", "Bearer "+token)
		resp, err := client.Do(r)
		if err != nil {
			return 0, err
		}
		resp.Body.Close()
		return resp.StatusCode, nil
	}
	for token, want := range map[string]int{secret: http.StatusOK, "": http.StatusUnauthorized} {
		if status, err := get(token); status != want {
			t.Errorf("cleartext GET with token %q: status %d, error %v; want %d", token, status, err, want)
		}
	}
	allowed.Store(false)
	if status, err := get(secret); err == nil {
		t.Errorf("GET after a reload disallowed cleartext: status %d, want a connection error", status)
	}
}

func TestTokenIsRequiredOverTCPButNotUnixSocket(t *testing.T) {
	s := New(options())
	ln := socket(t)
	startOn(t, s, ln, Access{})
	if status, _, body := get(t, ln.Addr().String(), "/api/v1/status"); status != 200 {
		t.Errorf("GET /status over the unix socket: %d %s; want 200", status, body)
	}
	if status, _, body := roundTrip(t, ln.Addr().String(), request(t, "POST", "/api/v1/upgrade", nil)); status != 200 {
		t.Errorf("POST /upgrade over the unix socket: %d %s; want 200", status, body)
	}
	address := startBy(t, s, Access{Token: true})
	status, header, body := get(t, address, "/api/v1/status")
	if p := problem(t, status, header, body); status != 401 || p.Code != api.CodeUnauthorized {
		t.Errorf("GET /status over TCP without a token: %d %s; want 401 %s", status, body, api.CodeUnauthorized)
	}
	r := request(t, "POST", "/api/v1/upgrade", nil)
	r.Header.Set("Authorization", "Bearer "+secret)
	status, header, body = roundTrip(t, address, r)
	if p := problem(t, status, header, body); status != 403 || p.Code != api.CodeSocketOnly {
		t.Errorf("POST /upgrade over TCP: %d %s; want 403 %s", status, body, api.CodeSocketOnly)
	}
}

// blockingOptions returns Options whose Change sends its context on entered, and then waits for leave.
func blockingOptions() (o Options, entered chan context.Context, leave chan bool) {
	o = options()
	entered = make(chan context.Context)
	leave = make(chan bool)
	o.Change = func(ctx context.Context, _ core.Change, _ *uint64) (api.Changed, error) {
		entered <- ctx
		<-leave
		return api.Changed{}, ctx.Err()
	}
	return o, entered, leave
}

func TestShutdownWaitsForRequestsInFlight(t *testing.T) {
	o, entered, leave := blockingOptions()
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan error, 1)
	go func() { done <- New(o).Serve(ctx, ln, Access{}) }()
	answered := make(chan string, 1)
	go func() {
		r, _ := http.NewRequest("DELETE", "http://"+ln.Addr().String()+"/api/v1/pools/fn/nodes/n2", nil)
		answer, err := http.DefaultClient.Do(r)
		if err != nil {
			answered <- err.Error()
			return
		}
		answer.Body.Close()
		answered <- answer.Status
	}()
	<-entered
	cancel()
	for { // until the listener is closed
		conn, err := net.Dial("tcp", ln.Addr().String())
		if err != nil {
			break
		}
		conn.Close()
	}
	select {
	case err := <-done:
		t.Fatalf("Serve returned %v while a request was in flight", err)
	default:
	}
	close(leave)
	if got := <-answered; got != "200 OK" {
		t.Errorf("the request in flight during shutdown got %s, want 200 OK", got)
	}
	if err := <-done; err != nil {
		t.Errorf("Serve after shutdown = %v, want nil", err)
	}
}

func TestChangeContinuesAfterClientDisconnects(t *testing.T) {
	o, entered, leave := blockingOptions()
	address := start(t, New(o))
	conn, err := net.Dial("tcp", address)
	if err != nil {
		t.Fatal(err)
	}
	fmt.Fprint(conn, "DELETE /api/v1/pools/fn/nodes/n2 HTTP/1.1\r\nHost: localhost\r\n\r\n")
	ctx := <-entered
	conn.Close()
	if err := ctx.Err(); err != nil {
		t.Errorf("the change's context ended with the client's connection: %v", err)
	}
	leave <- true
}

func TestShutdownClosesStreamsImmediately(t *testing.T) {
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	stop := serve(t, New(options()), ln, Access{})
	answer, err := http.Get("http://" + ln.Addr().String() + "/api/v1/events")
	if err != nil {
		t.Fatal(err)
	}
	defer answer.Body.Close()
	if err := stop(); err != nil { // waiting for the client would end in a shutdown timeout
		t.Errorf("shutdown with an open stream: Serve = %v, want nil", err)
	}
	if _, err := io.Copy(io.Discard, answer.Body); err != nil {
		t.Errorf("reading the stream after shutdown: %v, want a clean end", err)
	}
}

func TestShutdownDoesNotWaitForUnusedConnections(t *testing.T) {
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	stop := serve(t, New(options()), ln, Access{})
	for range 3 {
		conn, err := net.Dial("tcp", ln.Addr().String())
		if err != nil {
			t.Fatal(err)
		}
		defer conn.Close()
	}
	if status, _, _ := get(t, ln.Addr().String(), "/healthz"); status != 200 { // the idle connections are accepted by now
		t.Errorf("GET /healthz: status %d, want 200", status)
	}
	if err := stop(); err != nil { // waiting for the client would end in a shutdown timeout
		t.Errorf("shutdown with unused connections: Serve = %v, want nil", err)
	}
}

func TestServeReturnsTheListenersError(t *testing.T) {
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	ln.Close()
	if err := New(options()).Serve(context.Background(), ln, Access{}); !errors.Is(err, net.ErrClosed) {
		t.Errorf("Serve on a closed listener = %v, want net.ErrClosed", err)
	}
}

func TestPanicFailsOnlyOneRequest(t *testing.T) {
	f := new(fake)
	o := f.options()
	o.Change = func(context.Context, core.Change, *uint64) (api.Changed, error) { panic("a bug") }
	s := New(o)
	w := call(s, "DELETE", "/api/v1/pools/fn/nodes/n2", "")
	if p := problem(t, w.Code, w.Header(), w.Body.String()); w.Code != 500 || p.Code != api.CodeInternal || !strings.HasPrefix(p.Detail, "internal error;") {
		t.Errorf("request whose handler panics: %d %s; want 500 %s", w.Code, w.Body, api.CodeInternal)
	}
	if log := f.log.String(); !strings.Contains(log, "level=ERROR") || !strings.Contains(log, `panic="a bug"`) {
		t.Errorf("want the panic logged as an error, got:\n%s", log)
	}
	if w := call(s, "GET", "/api/v1/status", ""); w.Code != 200 {
		t.Errorf("GET /status after a panic: status %d, want 200", w.Code)
	}
}

// raw writes text to a new connection and returns the response.
func raw(t *testing.T, address, text string) (int, http.Header, string) {
	t.Helper()
	conn, err := net.Dial("tcp", address)
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	conn.SetDeadline(time.Now().Add(20 * time.Second))
	fmt.Fprint(conn, text)
	answer, err := http.ReadResponse(bufio.NewReader(conn), nil)
	if err != nil {
		t.Fatalf("cannot read the response to %.60q: %v", text, err)
	}
	defer answer.Body.Close()
	body, err := io.ReadAll(answer.Body)
	if err != nil {
		t.Fatalf("cannot read the body of the response to %.60q: %v", text, err)
	}
	return answer.StatusCode, answer.Header, string(body)
}

func TestMalformedHTTPGetsProblemDetails(t *testing.T) {
	address := start(t, New(options()))
	for text, want := range map[string]struct {
		status int
		code   string
	}{
		"GET /api/v1/pools/%zz HTTP/1.1\r\nHost: localhost\r\n\r\n": {400, api.CodeBadRequest},
		"GET / HTTP/1.1\r\n\r\n":                                    {400, api.CodeBadRequest},
		"hello\r\n\r\n":                                             {400, api.CodeBadRequest},
		"GET / HTTP/3.9\r\nHost: localhost\r\n\r\n":                 {505, api.CodeBadRequest},
		"GET / HTTP/1.1\r\nHost: localhost\r\nX: " + strings.Repeat("x", maxHead+8<<10) + "\r\n\r\n":                                     {431, api.CodeHeadTooLarge},
		"POST /api/v1/reload HTTP/1.1\r\nHost: localhost\r\nTransfer-Encoding: gzip\r\n\r\n":                                             {501, api.CodeBadRequest},
		"POST /api/v1/explain HTTP/1.1\r\nHost: localhost\r\nTransfer-Encoding: chunked\r\n\r\nzz\r\n":                                   {400, api.CodeBadRequest},
		"OPTIONS * HTTP/1.1\r\nHost: localhost\r\n\r\n":                                                                                  {404, api.CodeNoRoute},
		"CONNECT 127.0.0.1:22 HTTP/1.1\r\nHost: 127.0.0.1:22\r\n\r\n":                                                                    {404, api.CodeNoRoute},
		"GET http://evil.example/healthz HTTP/1.1\r\nHost: localhost\r\n\r\n":                                                            {403, api.CodeHostUnknown},
		"TRACE / HTTP/1.1\r\nHost: localhost\r\n\r\n":                                                                                    {405, api.CodeMethod},
		"GET /api/v1/pools/a%ff/table?rows=%2 HTTP/1.1\r\nHost: localhost\r\n\r\n":                                                       {400, api.CodeBadRequest},
		"POST /api/v1/explain HTTP/1.1\r\nHost: localhost\r\nContent-Length: 10485760\r\n\r\n{":                                          {413, api.CodeTooLarge},
		"GET /healthz HTTP/1.1\r\nHost: localhost\r\nContent-Length: 10485760\r\n\r\n{":                                                  {413, api.CodeTooLarge},
		"POST /api/v1/explain HTTP/1.1\r\nHost: localhost\r\nTransfer-Encoding: chunked\r\n\r\n20000\r\n" + strings.Repeat("x", 0x20000): {413, api.CodeTooLarge},
	} {
		status, header, body := raw(t, address, text)
		if p := problem(t, status, header, body); status != want.status || p.Code != want.code {
			t.Errorf("request %.80q: %d %s; want %d %s", text, status, body, want.status, want.code)
		}
	}
}
