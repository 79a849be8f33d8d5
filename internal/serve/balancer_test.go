package serve

import (
	"bufio"
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"roost/internal/config"
	"roost/internal/core"
	"roost/internal/serve/persist"
	"roost/internal/store"
	"roost/internal/store/mirror"
	"roost/internal/store/sqlstore"
	"roost/internal/testkit/waittest"
)

// patience is how long a connection or a drain may go without progress. It is below the balancer's
// default timeouts for bodies and responses, so that those cannot hide a connection left open.
const patience = 20 * time.Second

// logLines is a log that tests can wait for.
type logLines struct {
	t    testing.TB
	mu   sync.Mutex // guards text
	text bytes.Buffer
}

func newLogLines(t testing.TB) *logLines { return &logLines{t: t} }

func (l *logLines) Write(b []byte) (int, error) {
	l.t.Output().Write(b)
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.text.Write(b)
}

func (l *logLines) String() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.text.String()
}

// await waits until the log contains text after the offset at, and returns the offset of its end.
// Use it to check a message. To continue after an event, wait for its effect instead.
func (l *logLines) await(at int, text string) int {
	l.t.Helper()
	waittest.For(l.t, fmt.Sprintf("the log contains %q", text), func() bool { return strings.Contains(l.String()[at:], text) })
	return at + strings.Index(l.String()[at:], text) + len(text)
}

// testBalancer is a running balancer in a test.
type testBalancer struct {
	*Balancer
	t        testing.TB
	file     string // path of its configuration file
	log      *logLines
	end      func() error // shuts it down and returns the result of Run; safe to call repeatedly
	returned atomic.Bool  // Run has returned
}

// testOptions configures start.
type testOptions struct {
	Options
	store  store.Store // nil: as configured
	before func(*Balancer)
	// watches enables reloads when the file changes. Otherwise the test must reload explicitly.
	watches bool
}

// start runs a balancer with text as its configuration file. State and admin are off unless text sets them.
func start(t testing.TB, text string, o testOptions) *testBalancer {
	t.Helper()
	lb := &testBalancer{t: t, file: filepath.Join(t.TempDir(), "roost.yaml"), log: newLogLines(t)}
	lb.write(text)
	cfg := lb.load()
	o.LogTo = lb.log
	o.Version = "test"
	if o.Load == nil {
		o.Load = func(f config.Filter) (*core.Config, config.Diagnostics, error) {
			return config.LoadFiltered(lb.file, f)
		}
	}
	if o.Drain == 0 {
		o.Drain = patience
	}
	open := persist.Open
	if o.store != nil {
		open = func(*core.Config, mirror.Options) (store.Store, *sqlstore.Claim, error) { return o.store, nil, nil }
	}
	var err error
	lb.Balancer, err = openWith(cfg, o.Options, open)
	if err != nil {
		t.Fatal(err)
	}
	lb.watchesFiles = o.watches
	if o.before != nil {
		o.before(lb.Balancer)
	}
	ctx, cancel := context.WithCancel(t.Context())
	listening := make(chan bool, 2) // the first value counts, because Run may return right after it listens
	ended := make(chan error, 1)
	lb.o.Listening = func([]core.ListenerStatus) { listening <- true }
	go func() {
		err := lb.Run(ctx)
		lb.returned.Store(true)
		listening <- false
		ended <- err
	}()
	lb.end = sync.OnceValue(func() error { cancel(); return <-ended })
	t.Cleanup(func() { lb.end() })
	if !<-listening {
		t.Fatalf("Run returned before the balancer was listening: %v", lb.end())
	}
	return lb
}

// write replaces the configuration file atomically.
func (lb *testBalancer) write(text string) {
	lb.t.Helper()
	if !strings.Contains(text, "state:") {
		text += "state: off\n"
		if !strings.Contains(text, "admin:") {
			text += "admin: off\n"
		}
	}
	if err := os.WriteFile(lb.file+".new", []byte(text), 0o600); err != nil {
		lb.t.Fatal(err)
	}
	if err := os.Rename(lb.file+".new", lb.file); err != nil {
		lb.t.Fatal(err)
	}
}

func (lb *testBalancer) load() *core.Config {
	lb.t.Helper()
	cfg, diags, err := config.Load(lb.file)
	if err != nil || diags.Failed() {
		var b bytes.Buffer
		diags.Text(&b)
		lb.t.Fatalf("load the configuration: error %v, diagnostics:\n%s", err, b.String())
	}
	return cfg
}

// addr returns the bound address of a listener.
func (lb *testBalancer) addr(name string) string {
	lb.t.Helper()
	for _, l := range lb.Status().Listeners {
		if l.Name == name {
			return l.Address
		}
	}
	lb.t.Fatalf("no listener %q in %+v", name, lb.Status().Listeners)
	return ""
}

// await waits until the balancer's status satisfies ok. After a timeout it logs the last status.
func (lb *testBalancer) await(goal string, ok func(core.Status) bool) (s core.Status) {
	lb.t.Helper()
	reached := false
	defer func() {
		if !reached {
			text, _ := json.MarshalIndent(s, "", " ")
			lb.t.Logf("last status:\n%s", text)
		}
	}()
	waittest.For(lb.t, goal, func() bool {
		s = lb.Status()
		reached = ok(s)
		return reached
	})
	return s
}

// beginShutdown returns once the shutdown has begun. ended receives the result of Run.
func (lb *testBalancer) beginShutdown() (ended <-chan error) {
	lb.t.Helper()
	result := make(chan error, 1)
	go func() { result <- lb.end() }()
	waittest.For(lb.t, "the shutdown begins", func() bool { return lb.ending.Err() != nil })
	return result
}

// accepts reports whether the socket of any listener is open.
func (lb *testBalancer) accepts() bool {
	return slices.ContainsFunc(lb.allListeners(), func(l *listener) bool { return l.socket != nil && !isClosed(l.socket.Closed) })
}

func (lb *testBalancer) awaitListenersClosed() {
	lb.t.Helper()
	waittest.For(lb.t, "the listeners are closed", func() bool { return !lb.accepts() })
}

func isClosed(c <-chan struct{}) bool {
	select {
	case <-c:
		return true
	default:
		return false
	}
}

// echo starts a node that responds with its name and the request's path. A request for /slow blocks until release is called.
// After a WebSocket upgrade the node echoes raw bytes.
func echo(t testing.TB, name string) (addr string, release func()) {
	t.Helper()
	gate := make(chan struct{})
	release = sync.OnceFunc(func() { close(gate) })
	s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Header.Get("Upgrade") != "" {
			conn, rw, err := w.(http.Hijacker).Hijack()
			if err != nil {
				return
			}
			defer conn.Close()
			fmt.Fprint(conn, "HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: websocket\r\nSec-WebSocket-Accept: s3pPLMBiTxaQ9kYGzzhZRbK+xOo=\r\n\r\n")
			io.Copy(conn, rw)
			return
		}
		if r.URL.Path == "/slow" {
			<-gate
		}
		fmt.Fprintf(w, "%s %s", name, r.URL.Path)
	}))
	t.Cleanup(func() { release(); s.CloseClientConnections(); s.Close() })
	return s.Listener.Addr().String(), release
}

// client is a raw HTTP/1.1 client connection.
type client struct {
	t testing.TB
	net.Conn
	r *bufio.Reader
}

func dial(t testing.TB, addr string) *client {
	t.Helper()
	c, err := net.DialTimeout("tcp", addr, patience)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { c.Close() })
	guarded := guardedConn{c}
	return &client{t, guarded, bufio.NewReader(guarded)}
}

// guardedConn fails a read or write that makes no progress within patience.
type guardedConn struct{ net.Conn }

func (c guardedConn) Read(b []byte) (int, error) {
	c.SetReadDeadline(time.Now().Add(patience))
	return c.Conn.Read(b)
}

func (c guardedConn) Write(b []byte) (int, error) {
	c.SetWriteDeadline(time.Now().Add(patience))
	return c.Conn.Write(b)
}

// get requests path. It returns the body, and whether the response has "Connection: close".
func (c *client) get(path string) (body string, closes bool) {
	c.t.Helper()
	c.send(path)
	return c.receive()
}

func (c *client) send(path string) {
	c.t.Helper()
	if _, err := fmt.Fprintf(c, "GET %s HTTP/1.1\r\nHost: x\r\n\r\n", path); err != nil {
		c.t.Fatal(err)
	}
}

func (c *client) receive() (body string, closes bool) {
	c.t.Helper()
	resp, err := http.ReadResponse(c.r, nil)
	if err != nil {
		c.t.Fatalf("read response: %v", err)
	}
	defer resp.Body.Close()
	b, err := io.ReadAll(resp.Body)
	if err != nil {
		c.t.Fatalf("read response body: %v", err)
	}
	return string(b), resp.Close
}

// upgrade turns the connection into a WebSocket tunnel to an echo node.
func (c *client) upgrade(path string) {
	c.t.Helper()
	fmt.Fprintf(c, "GET %s HTTP/1.1\r\nHost: x\r\nConnection: Upgrade\r\nUpgrade: websocket\r\nSec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\nSec-WebSocket-Version: 13\r\n\r\n", path)
	resp, err := http.ReadResponse(c.r, nil)
	if err != nil || resp.StatusCode != http.StatusSwitchingProtocols {
		c.t.Fatalf("WebSocket upgrade of %s = %v, %v; want status 101", path, resp, err)
	}
}

// echoes returns an error unless the tunnel carries bytes in both directions.
func (c *client) echoes() error {
	const text = "are you there?"
	if _, err := io.WriteString(c, text); err != nil {
		return err
	}
	b := make([]byte, len(text))
	if _, err := io.ReadFull(c.r, b); err != nil {
		return err
	}
	if string(b) != text {
		return fmt.Errorf("echo = %q, want %q", b, text)
	}
	return nil
}

// ended waits for the peer to close the connection. It returns an error on a timeout or on unexpected data.
func (c *client) ended() error {
	_, err := c.r.ReadByte()
	if err, ok := err.(net.Error); ok && err.Timeout() {
		return err
	}
	if err == nil {
		return fmt.Errorf("received data instead of a close")
	}
	return nil
}

// refused waits until addr refuses connections. A closed listener can stay open for a moment,
// because a child that a parallel test has forked holds a copy of it until exec.
func refused(t testing.TB, addr string) {
	t.Helper()
	waittest.For(t, addr+" refuses connections", func() bool { return !connects("tcp", addr) })
}

// connects reports whether a connection to the address succeeds.
func connects(network, address string) bool {
	c, err := net.Dial(network, address)
	if err == nil {
		c.Close()
	}
	return err == nil
}
