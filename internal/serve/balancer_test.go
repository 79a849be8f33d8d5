package serve

import (
	"bufio"
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"roost/internal/config"
	"roost/internal/core"
	"roost/internal/serve/persist"
	"roost/internal/store"
	"roost/internal/store/sqlstore"
)

// patience bounds every wait for an event that takes milliseconds on an idle machine.
const patience = 20 * time.Second

// logLines is a log that tests can wait for.
type logLines struct {
	t     testing.TB
	mu    sync.Mutex // guards the two below
	text  bytes.Buffer
	fresh chan struct{} // closed, and made anew, with each line
}

func newLogLines(t testing.TB) *logLines { return &logLines{t: t, fresh: make(chan struct{})} }

func (l *logLines) Write(b []byte) (int, error) {
	l.t.Output().Write(b)
	l.mu.Lock()
	defer l.mu.Unlock()
	l.text.Write(b)
	close(l.fresh)
	l.fresh = make(chan struct{})
	return len(b), nil
}

func (l *logLines) String() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.text.String()
}

// await waits until the log, from the byte at on, holds text, and returns where that ends.
func (l *logLines) await(at int, text string) int {
	l.t.Helper()
	limit := time.After(patience)
	for {
		l.mu.Lock()
		i, fresh := strings.Index(l.text.String()[at:], text), l.fresh
		l.mu.Unlock()
		if i >= 0 {
			return at + i + len(text)
		}
		select {
		case <-fresh:
		case <-limit:
			l.t.Fatalf("the log never says %q", text)
		}
	}
}

// testBalancer is a running balancer in a test.
type testBalancer struct {
	*Balancer
	t    testing.TB
	file string // its configuration
	log  *logLines
	end  func() error // once, whoever calls it
}

// testOptions change what build does.
type testOptions struct {
	Options
	store  store.Store // nil: as configured
	before func(*Balancer)
	// watches lets it reload by itself when its file changes; else tests that change it say when.
	watches bool
}

// start runs a balancer by a configuration file of that text. Unless the text says otherwise, it has no state and no admin.
func start(t testing.TB, text string, o testOptions) *testBalancer {
	t.Helper()
	lb := &testBalancer{t: t, file: filepath.Join(t.TempDir(), "roost.yaml"), log: newLogLines(t)}
	lb.write(text)
	cfg := lb.load()
	o.LogTo, o.Version = lb.log, "test"
	if o.Load == nil {
		o.Load = func() (*core.Config, config.Diagnostics, error) { return config.Load(lb.file) }
	}
	if o.Drain == 0 {
		o.Drain = patience
	}
	open := persist.Open
	if o.store != nil {
		open = func(*core.Config, *slog.Logger) (store.Store, *sqlstore.Claim, error) { return o.store, nil, nil }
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
	up, ended := make(chan struct{}), make(chan error, 1)
	lb.o.Listening = func([]core.ListenerStatus) { close(up) }
	go func() { ended <- lb.Run(ctx) }()
	lb.end = sync.OnceValue(func() error { cancel(); return <-ended })
	t.Cleanup(func() { lb.end() })
	select {
	case <-up:
	case err := <-ended:
		ended <- err
		t.Fatalf("it ended before it listened: %v", err)
	}
	return lb
}

// write replaces the configuration as careful editors do.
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
		lb.t.Fatal(err, b.String())
	}
	return cfg
}

// addr is the real address of a listener.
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

// await waits until the balancer's status satisfies ok; what says what for.
func (lb *testBalancer) await(what string, ok func(core.Status) bool) core.Status {
	lb.t.Helper()
	tick := time.NewTicker(5 * time.Millisecond) // nothing tells of counters
	defer tick.Stop()
	limit := time.After(patience)
	for {
		s := lb.Status()
		if ok(s) {
			return s
		}
		select {
		case <-tick.C:
		case <-limit:
			text, _ := json.MarshalIndent(s, "", " ")
			lb.t.Fatalf("%s: never; at last\n%s", what, text)
		}
	}
}

// echo is a node. It answers with its name and the path; /slow waits for release; an upgrade to websocket becomes an echo
// of bytes.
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

// client is a client's connection, spoken by hand.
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
	c.SetDeadline(time.Now().Add(patience))
	return &client{t, c, bufio.NewReader(c)}
}

// get asks for a path and returns the answer; the connection goes on unless the answer closes it.
func (c *client) get(path string) (body string, closes bool) {
	c.t.Helper()
	c.ask(path)
	return c.answer()
}

func (c *client) ask(path string) {
	c.t.Helper()
	if _, err := fmt.Fprintf(c, "GET %s HTTP/1.1\r\nHost: x\r\n\r\n", path); err != nil {
		c.t.Fatal(err)
	}
}

func (c *client) answer() (body string, closes bool) {
	c.t.Helper()
	resp, err := http.ReadResponse(c.r, nil)
	if err != nil {
		c.t.Fatal(err)
	}
	defer resp.Body.Close()
	b, err := io.ReadAll(resp.Body)
	if err != nil {
		c.t.Fatal(err)
	}
	return string(b), resp.Close
}

// upgrade makes the connection a tunnel to an echo.
func (c *client) upgrade(path string) {
	c.t.Helper()
	fmt.Fprintf(c, "GET %s HTTP/1.1\r\nHost: x\r\nConnection: Upgrade\r\nUpgrade: websocket\r\nSec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\nSec-WebSocket-Version: 13\r\n\r\n", path)
	resp, err := http.ReadResponse(c.r, nil)
	if err != nil || resp.StatusCode != http.StatusSwitchingProtocols {
		c.t.Fatalf("upgrade: %v %v", resp, err)
	}
}

// echoes tells whether the tunnel carries bytes there and back.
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
		return fmt.Errorf("the echo is %q", b)
	}
	return nil
}

// ended waits until the other side has ended the connection.
func (c *client) ended() error {
	_, err := c.r.ReadByte()
	if err, ok := err.(net.Error); ok && err.Timeout() {
		return err
	}
	if err == nil {
		return fmt.Errorf("there are still bytes")
	}
	return nil
}

// refused waits until addr refuses connections. A closed listener can stay open for a moment,
// because a child that a parallel test has forked holds a copy of it until exec.
func refused(t testing.TB, addr string) {
	t.Helper()
	retry, timeout := time.Tick(10*time.Millisecond), time.After(patience)
	for {
		c, err := net.Dial("tcp", addr)
		if err != nil {
			return
		}
		c.Close()
		select {
		case <-retry:
		case <-timeout:
			t.Errorf("%s still accepts connections", addr)
			return
		}
	}
}
