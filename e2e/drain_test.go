package e2e

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"roost/internal/testkit/waittest"
)

// countingNode is a node that counts how often each request reaches it.
type countingNode struct {
	http.Handler
	hold chan struct{} // call -1 waits until this is closed
	mu   sync.Mutex    // guards saw
	saw  map[int]int
}

func (w *countingNode) ServeHTTP(rw http.ResponseWriter, r *http.Request) {
	if n, err := strconv.Atoi(r.URL.Query().Get("call")); err == nil {
		w.mu.Lock()
		w.saw[n]++
		w.mu.Unlock()
		if n == -1 {
			<-w.hold
		}
	}
	w.Handler.ServeHTTP(rw, r)
}

func TestTermFailsNoAcceptedRequest(t *testing.T) {
	t.Run("HTTP/1.1", func(t *testing.T) { testTerm(t, false) })
	t.Run("HTTP/2", func(t *testing.T) { testTerm(t, true) })
}

func testTerm(t *testing.T, h2c bool) {
	const rate = 500
	w := &countingNode{Handler: echo("n"), saw: map[int]int{}, hold: make(chan struct{})}
	release := sync.OnceFunc(func() { close(w.hold) })
	defer release()
	b := serve(t, "--nodes", newNode(t, w)+","+newNode(t, w)+","+newNode(t, w), "--drain-delay", "0")
	client := newClient(t, h2c)
	body := []byte(strings.Repeat("body ", 1000))
	l := startLoad(t, rate, func(ctx context.Context, c *call) {
		var content []byte
		if c.n%2 == 1 {
			content = body
		}
		exchange(ctx, client, b.url(fmt.Sprintf("/r/f%d?ms=100&call=%d", c.n%50, c.n)), content, c)
	})
	l.begun(t, 300)
	// A slow request keeps the drain from finishing.
	slow := make(chan call, 1)
	go func() {
		var c call
		exchange(context.Background(), newClient(t, h2c), b.url("/slow?ms=2000&call=-1"), body, &c)
		slow <- c
	}()
	waittest.Until(t, func() string {
		w.mu.Lock()
		defer w.mu.Unlock()
		if w.saw[-1] == 0 {
			return "the slow call has not reached a node"
		}
		return ""
	})

	termed := time.Now()
	b.signal(t, syscall.SIGTERM)
	waittest.Until(t, func() string { // while the slow call still runs
		conn, err := net.DialTimeout("tcp", b.addr, patience)
		if err == nil {
			conn.Close()
			return "the balancer still accepts connections after SIGTERM"
		}
		if !errors.Is(err, syscall.ECONNREFUSED) {
			return err.Error()
		}
		return ""
	})
	refused := time.Since(termed)
	select {
	case <-b.gone:
		t.Error("the balancer exited with a request in flight")
	default:
	}
	release()
	if code := b.wait(t, patience); code != 0 {
		t.Errorf("exit code after SIGTERM = %d, want 0", code)
	}
	ended := time.Since(termed)
	if c := <-slow; c.failed() {
		t.Errorf("the slow request failed during the drain, want status 200: %v", &c)
	}

	errs := few{t: t}
	defer errs.close()
	var served, turned, raced int
	for _, c := range l.finish(t) {
		switch {
		case w.saw[c.n] > 1:
			errs.Errorf("request reached a node %d times, want at most once: %v", w.saw[c.n], c)
		case c.err == nil && c.status == http.StatusOK:
			if served++; c.connections > 1 {
				raced++
			}
		case w.saw[c.n] > 0:
			errs.Errorf("request reached a node but failed, want status 200: %v", c)
		case c.end.Before(termed):
			errs.Errorf("request failed before SIGTERM, want status 200: %v", c)
		case dialFailed(c.err):
			turned++
		case c.status == 0: // no node saw it
			raced++
		default:
			errs.Errorf("request failed during the drain, want status 200 or a refused connection: %v", c)
		}
	}
	t.Logf("connections refused %v after SIGTERM, exit after %v; %d requests served, %d refused, %d raced with the close of an idle connection",
		refused.Round(time.Millisecond), ended.Round(time.Millisecond), served, turned, raced)
	if turned == 0 {
		t.Error("no request was refused after SIGTERM, so the load did not overlap the drain")
	}
}

// dialFailed reports whether err is a failure to connect. A connection attempt that races with the listener's close may
// be reset instead of refused.
func dialFailed(err error) bool {
	var op *net.OpError
	return errors.As(err, &op) && op.Op == "dial"
}

// TestRequestsOnOpenConnectionsAreServedWhileDraining sends requests on connections that were idle at SIGTERM. A client
// has no way to detect the drain on such a connection.
func TestRequestsOnOpenConnectionsAreServedWhileDraining(t *testing.T) {
	t.Parallel()
	b := serve(t, "--nodes", nodeList(echoes(t, 2)...), "--drain-delay", "0")
	var conns []net.Conn
	for i := range 20 {
		conn, err := net.DialTimeout("tcp", b.addr, patience)
		if err != nil {
			t.Fatal(err)
		}
		defer conn.Close()
		conn.SetDeadline(time.Now().Add(patience))
		if conns = append(conns, conn); i%2 == 0 { // every second connection has served a request
			if resp := ask(t, conn, "/before"); resp.Close {
				t.Error("a response before the drain has Connection: close, want keep-alive")
			}
		}
	}
	b.signal(t, syscall.SIGTERM)
	waittest.Until(t, func() string { // the log line appears shortly before the listener closes
		conn, err := net.DialTimeout("tcp", b.addr, patience)
		if err != nil {
			return ""
		}
		conn.Close()
		return "the balancer still accepts connections after SIGTERM"
	})
	for _, conn := range conns { // all at once, because idle connections are soon closed
		sendGet(t, conn, "/after")
	}
	for _, conn := range conns {
		if resp := readEcho(t, conn, "/after"); !resp.Close {
			t.Error("a response during the drain lacks Connection: close")
		}
	}
	if code := b.wait(t, patience); code != 0 {
		t.Errorf("exit code after SIGTERM = %d, want 0", code)
	}
}

// ask sends a GET on a connection and reads the whole response.
func ask(t *testing.T, conn net.Conn, target string) *http.Response {
	t.Helper()
	sendGet(t, conn, target)
	return readEcho(t, conn, target)
}

func sendGet(t *testing.T, conn net.Conn, target string) {
	t.Helper()
	if _, err := fmt.Fprintf(conn, "GET %s HTTP/1.1\r\nHost: a\r\n\r\n", target); err != nil {
		t.Fatal(err)
	}
}

// readEcho reads a response, and checks that it is a 200 with target as its body.
func readEcho(t *testing.T, conn net.Conn, target string) *http.Response {
	t.Helper()
	resp, err := http.ReadResponse(bufio.NewReader(conn), nil)
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	if text, err := io.ReadAll(resp.Body); err != nil || resp.StatusCode != http.StatusOK || string(text) != target {
		t.Fatalf("GET %s: status %s, body %q, error %v; want 200 and the target echoed", target, resp.Status, text, err)
	}
	return resp
}

// TestDrainDeadlineClosesTunnelsAndLogsIt holds a WebSocket open, so that the drain cannot finish before its deadline.
func TestDrainDeadlineClosesTunnelsAndLogsIt(t *testing.T) {
	t.Parallel()
	room := newRoom()
	b := serve(t, "--nodes", newNode(t, room), "--drain", "300ms")
	conn := dialRoom(t, b.url("/rooms/1"))
	defer conn.CloseNow()
	if code := b.term(t); code != 1 {
		t.Errorf("exit code after the drain closed a WebSocket = %d, want 1", code)
	}
	lines, _, _ := b.stderr.from(0)
	if !slices.ContainsFunc(lines, func(l string) bool { return strings.Contains(l, "drain deadline passed") }) {
		t.Errorf("the log lacks \"drain deadline passed\":\n%s", b.stderr.tail(5))
	}
}
