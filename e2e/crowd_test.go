package e2e

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/http/httptrace"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/coder/websocket"
)

// crowd is a mixed load of active WebSockets and of requests at a steady rate. Every tenth request uses a new connection. The crowd
// records every failure.
type crowd struct {
	url         func(path string) string
	load        *load
	stop        chan struct{}
	echoClients []*echoClient
	wg          sync.WaitGroup
}

// echoClient is one WebSocket.
type echoClient struct {
	conn *websocket.Conn
	n    int   // number of echoed messages
	err  error // the error that ended the connection
}

const (
	// messageInterval is the interval at which a WebSocket sends a message and waits for its echo.
	messageInterval = time.Second
	// idleGrace is how long a closing listener keeps an idle connection. A later request may race with the close.
	idleGrace = 500 * time.Millisecond
	// idleAtMost keeps clients clear of that race, unless the machine stalls.
	idleAtMost = 300 * time.Millisecond
)

// lounge returns a node that echoes WebSocket messages below /rooms/, and HTTP requests elsewhere.
func lounge(name string) http.Handler {
	calls := echo(name)
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if !strings.HasPrefix(r.URL.Path, "/rooms/") {
			calls.ServeHTTP(w, r)
			return
		}
		conn, err := websocket.Accept(w, r, &websocket.AcceptOptions{InsecureSkipVerify: true})
		if err != nil {
			return
		}
		defer conn.CloseNow()
		for {
			kind, data, err := conn.Read(r.Context())
			if err != nil || conn.Write(r.Context(), kind, data) != nil {
				return
			}
		}
	})
}

func lounges(t testing.TB, n int) (addrs []string) {
	t.Helper()
	for i := range n {
		addrs = append(addrs, newNode(t, lounge(fmt.Sprintf("n%d", i+1))))
	}
	return addrs
}

// gather starts a crowd with n WebSockets and rate requests per second.
func gather(t testing.TB, n, rate int, url func(path string) string) *crowd {
	t.Helper()
	c := &crowd{url: url, stop: make(chan struct{})}
	c.join(t, n)
	kept := newClient(t, false)
	fresh := newClient(t, false)
	kept.Transport.(*http.Transport).IdleConnTimeout = idleAtMost
	dial := func(ctx context.Context, network, address string) (net.Conn, error) {
		began := time.Now()
		conn, err := new(net.Dialer).DialContext(ctx, network, address)
		if err != nil {
			return nil, err
		}
		timed := &timedConn{Conn: conn}
		timed.wrote.Store(&began)
		return timed, nil
	}
	kept.Transport.(*http.Transport).DialContext = dial
	fresh.Transport.(*http.Transport).DialContext = dial
	fresh.Transport.(*http.Transport).DisableKeepAlives = true
	c.load = startLoad(t, rate, func(ctx context.Context, k *call) {
		client := kept
		if k.n%10 == 0 {
			client = fresh
		}
		var body []byte
		if k.n%3 == 0 {
			body = []byte("some words")
		}
		var previous time.Time // of the last write, or the dial, on the first connection that the call got
		ctx = httptrace.WithClientTrace(ctx, &httptrace.ClientTrace{GotConn: func(got httptrace.GotConnInfo) {
			if conn, ok := got.Conn.(*timedConn); ok && previous.IsZero() {
				previous = *conn.wrote.Load()
			}
		}})
		exchange(ctx, client, url(fmt.Sprintf("/r/f%d?ms=%d", k.n%200, k.n%30)), body, k)
		closed := k.connections > 1 || (k.status == 0 && !errors.Is(k.err, context.DeadlineExceeded))
		if closed && !previous.IsZero() && time.Since(previous) >= idleGrace {
			t.Logf("repeating a call that a stall delayed beyond the grace time: %v", k)
			k.connections = 0
			k.err = nil
			exchange(ctx, fresh, url(fmt.Sprintf("/r/f%d", k.n%200)), body, k)
		}
	})
	return c
}

// timedConn records when it was dialled or last written to.
type timedConn struct {
	net.Conn
	wrote atomic.Pointer[time.Time]
}

func (c *timedConn) Write(p []byte) (int, error) {
	c.wrote.Store(new(time.Now()))
	return c.Conn.Write(p)
}

// join opens n more WebSockets.
func (c *crowd) join(t testing.TB, n int) {
	t.Helper()
	for range n {
		k := &echoClient{conn: dialRoom(t, c.url(fmt.Sprintf("/rooms/%d", len(c.echoClients))))}
		t.Cleanup(func() { k.conn.CloseNow() })
		c.echoClients = append(c.echoClients, k)
		c.wg.Go(func() { k.talk(c.stop) })
	}
}

// talk exchanges messages until stop is closed, and then closes the connection normally.
func (k *echoClient) talk(stop <-chan struct{}) {
	tick := time.NewTicker(messageInterval)
	defer tick.Stop()
	for {
		last := false
		select {
		case <-stop:
			last = true // send a last message, because an idle connection would not notice a drop
		case <-tick.C:
		}
		k.err = k.roundTrip(fmt.Sprintf("message %d", k.n))
		if k.err != nil {
			return
		}
		k.n++
		if last {
			k.err = k.conn.Close(websocket.StatusNormalClosure, "")
			return
		}
	}
}

func (k *echoClient) roundTrip(text string) error {
	ctx, cancel := context.WithTimeout(context.Background(), patience)
	defer cancel()
	if err := k.conn.Write(ctx, websocket.MessageText, []byte(text)); err != nil {
		return err
	}
	_, got, err := k.conn.Read(ctx)
	if err == nil && string(got) != text {
		err = fmt.Errorf("echo = %q, want %q", got, text)
	}
	return err
}

// disperse stops the crowd, and reports every dropped WebSocket and every failed request.
func (c *crowd) disperse(t testing.TB) {
	t.Helper()
	calls := c.load.finish(t)
	close(c.stop)
	c.wg.Wait()
	few := few{t: t}
	defer few.close()
	failed := 0
	dropped := 0
	messages := 0
	for _, k := range calls {
		if k.failed() {
			failed++
			few.Errorf("request failed, want status 200 without a retry: %v", k)
		}
	}
	for i, k := range c.echoClients {
		messages += k.n
		if k.err != nil {
			dropped++
			few.Errorf("WebSocket %d was dropped after %d messages: %v", i, k.n, k.err)
		}
	}
	t.Logf("%d calls, %d failed; %d WebSockets with %d messages, %d dropped", len(calls), failed, len(c.echoClients), messages, dropped)
}

// masses returns the number of simultaneous connections to test with: 10,000, or fewer if the limit of open files is too low.
func masses(t testing.TB) int {
	t.Helper()
	const wanted, spare = 10_000, 2000
	var files syscall.Rlimit
	if err := syscall.Getrlimit(syscall.RLIMIT_NOFILE, &files); err != nil {
		t.Fatal(err)
	}
	n := wanted
	if uint64(files.Max) < wanted+spare {
		n = max(int(files.Max)-spare, int(files.Max)/2)
		t.Logf("ATTENTION: a process may open %d files here: %d connections, not %d", files.Max, n, wanted)
	}
	return n
}
