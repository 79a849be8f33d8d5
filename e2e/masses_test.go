package e2e

import (
	"bufio"
	"cmp"
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"runtime"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"roost/internal/testkit/waittest"
)

// dialMany dials n connections, a few at a time, and calls each in a new goroutine for every connection. It returns when all
// are dialled; done waits for the goroutines.
func dialMany(t testing.TB, n int, addr string, each func(i int, c net.Conn)) (done func()) {
	t.Helper()
	const dialers = 16
	var dialling, all sync.WaitGroup
	few := few{t: t}
	var mu sync.Mutex // guards few
	for d := range dialers {
		dialling.Go(func() {
			var from net.Dialer
			if runtime.GOOS == "linux" { // an address has some 28,000 ports, and a closed connection keeps its own for a minute
				from.LocalAddr = &net.TCPAddr{IP: net.IPv4(127, 0, 1, byte(1+d))}
			}
			for i := d; i < n; i += dialers {
				c, err := from.Dial("tcp", addr)
				if err != nil {
					mu.Lock()
					few.Errorf("dial: %v", err)
					mu.Unlock()
					continue
				}
				// Close with a reset. Otherwise the bound port stays in TIME_WAIT, and blocks later listeners.
				c.(*net.TCPConn).SetLinger(0)
				all.Go(func() { each(i, c) })
			}
		})
	}
	dialling.Wait()
	few.close()
	return all.Wait
}

const massesConfig = `
listeners:
  web: { address: "127.0.0.1:0", limits: { connections: %d, head_timeout: %v } }
pools:
  all: { nodes: [ "n1=%s" ], limits: { idle_connections: %d } }
admin: { listen: "ADMIN" }
store: memory
`

// TestSlowClientsDoNotDelayOthers has 10,000 clients send one byte of a request head per second, while other clients make 2,000
// requests per second. The slow clients must time out although they keep sending.
func TestSlowClientsDoNotDelayOthers(t *testing.T) {
	serveBesideSlowClients(t)
}

func BenchmarkSlowClients(b *testing.B) { benchmark(b, serveBesideSlowClients) }

func serveBesideSlowClients(t testing.TB) {
	const rate, headTimeout = 2000, 6 * time.Second
	n := masses(t)
	b := serveConfig(t, 1, fmt.Sprintf(massesConfig, 2*n, headTimeout, startProcess(t, "n1", "127.0.0.1:0").addr, 128))
	client := newClient(t, false)
	calls := func(during func(*load)) (p99 time.Duration) {
		t.Helper()
		l := startLoad(t, rate, func(ctx context.Context, k *call) { exchange(ctx, client, b.url("/fast"), nil, k) })
		during(l)
		all := l.finish(t)
		few := few{t: t}
		for _, k := range all {
			if k.failed() {
				few.Errorf("request of a fast client failed: %v", k)
			}
		}
		few.close()
		slices.SortFunc(all, func(a, b *call) int { return cmp.Compare(a.end.Sub(a.begin), b.end.Sub(b.begin)) })
		k := all[len(all)*99/100]
		return k.end.Sub(k.begin)
	}
	alone := calls(func(l *load) { l.begun(t, 2*rate) })

	ends := make([]slowEnd, n)
	among := calls(func(*load) {
		over := make(chan struct{})
		var drips sync.WaitGroup
		var mu sync.Mutex // guards conns
		var conns []net.Conn
		drips.Go(func() { drip(&mu, &conns, over) })
		done := dialMany(t, n, b.addr, func(i int, c net.Conn) {
			defer c.Close()
			mu.Lock()
			conns = append(conns, c)
			mu.Unlock()
			ends[i] = sendPartialHead(c, headTimeout+patience)
		})
		done()
		close(over)
		drips.Wait()
	})
	few := few{t: t}
	var first, last time.Duration = time.Hour, 0
	for _, e := range ends {
		if e.status != http.StatusRequestTimeout || e.after < headTimeout-tolerance {
			few.Errorf("slow client: status %d after %v, error %v; want 408 after at least %v", e.status, e.after, e.err, headTimeout)
		}
		first, last = min(first, e.after), max(last, e.after)
	}
	few.close()
	t.Logf("%d slow clients ended after %v to %v; p99 of the others: %v alone, %v among them", n, first, last, alone, among)
	measureTime(t, "last-timeout", last, headTimeout+lateness)
	measureTime(t, "p99", among, 10*alone+2*time.Second)
	client.CloseIdleConnections()
	b.awaitConnections(t, 0)
}

const (
	// tolerance allows for the balancer reading its clock only once per batch of events.
	tolerance = 50 * time.Millisecond
	// lateness is how late a timeout may fire on a busy machine.
	lateness = 5 * time.Second
)

type slowEnd struct {
	status int
	after  time.Duration // since its first byte was sent, or a little longer
	err    error
}

// sendPartialHead sends the start of a request head, and reads until the connection closes.
func sendPartialHead(c net.Conn, limit time.Duration) (e slowEnd) {
	begun := time.Now()
	c.SetDeadline(begun.Add(limit))
	_, e.err = io.WriteString(c, "GET /slow")
	if e.err != nil {
		return e
	}
	var text []byte
	text, e.err = io.ReadAll(c)
	e.after = time.Since(begun)
	fmt.Sscanf(string(text), "HTTP/1.1 %d", &e.status)
	return e
}

// drip writes one byte per second to each connection. It ignores the errors of closed connections.
func drip(mu *sync.Mutex, conns *[]net.Conn, over <-chan struct{}) {
	tick := time.NewTicker(time.Second)
	defer tick.Stop()
	for {
		select {
		case <-tick.C:
		case <-over:
			return
		}
		mu.Lock()
		now := *conns
		mu.Unlock()
		for _, c := range now {
			c.Write([]byte("o"))
		}
	}
}

// TestConnectionFloodIsRefusedExactlyAtTheLimit twice opens far more connections than the listener allows. Clients up to the limit are
// served, the others get a 503 with the reason, and established clients are unaffected.
func TestConnectionFloodIsRefusedExactlyAtTheLimit(t *testing.T) {
	const regulars = 20
	n := masses(t)
	limit := n / 5 * 4
	b := serveConfig(t, 1, fmt.Sprintf(massesConfig, limit, 10*time.Second, startProcess(t, "n1", "127.0.0.1:0").addr, 4))
	var r visits
	stop := make(chan struct{})
	gone := dialMany(t, regulars, b.addr, func(_ int, c net.Conn) { r.stay(c, stop) })
	leave := sync.OnceFunc(func() { close(stop); gone() })
	defer leave()
	b.awaitConnections(t, regulars)
	before := descriptors(b)
	for round := range 2 {
		var served, refused, silent atomic.Int64
		enough := make(chan struct{})
		var answered sync.WaitGroup
		answered.Add(n)
		done := dialMany(t, n, b.addr, func(_ int, c net.Conn) {
			defer c.Close()
			status := visit(c, bufio.NewReaderSize(c, 512))
			switch status {
			case http.StatusOK:
				served.Add(1)
			case http.StatusServiceUnavailable:
				refused.Add(1)
			default:
				silent.Add(1)
			}
			answered.Done()
			if status == http.StatusOK {
				<-enough
			}
		})
		if t.Failed() {
			close(enough)
			t.FailNow()
		}
		answered.Wait()
		t.Logf("of %d clients, %d were served, %d got a 503, and %d got no valid response", n, served.Load(), refused.Load(), silent.Load())
		if got, want := served.Load(), int64(limit-regulars); got != want {
			t.Errorf("round %d: %d clients were served, want %d", round+1, got, want)
		}
		if silent.Load() > 0 {
			t.Errorf("round %d: %d clients got neither a 200 nor a 503 with too_many_connections, want 0", round+1, silent.Load())
		}
		close(enough)
		done()
		b.awaitConnections(t, regulars)
	}
	if before > 0 {
		const idle = 32 // connections to the node
		waittest.Within(t, promptly, func() string {
			if now := descriptors(b); now > before+idle {
				return fmt.Sprintf("%d descriptors are open after the flood, want at most %d", now, before+idle)
			}
			return ""
		})
	}
	leave()
	t.Logf("established clients made %d requests", r.n.Load())
	if r.n.Load() == 0 || r.failed.Load() > 0 {
		t.Errorf("established clients made %d requests, and %d failed (first: %v); want some requests and no failures", r.n.Load(), r.failed.Load(), r.first.Load())
	}
}

// visits counts the requests of long-lived clients.
type visits struct {
	n, failed atomic.Int64
	first     atomic.Value // describes the first failure
}

// stay makes a request every few milliseconds on one connection.
func (v *visits) stay(c net.Conn, stop <-chan struct{}) {
	defer c.Close()
	br := bufio.NewReader(c)
	tick := time.NewTicker(10 * time.Millisecond)
	defer tick.Stop()
	for {
		select {
		case <-stop:
			return
		case <-tick.C:
		}
		v.n.Add(1)
		if status := visit(c, br); status != http.StatusOK {
			v.failed.Add(1)
			v.first.CompareAndSwap(nil, fmt.Sprint("status ", status))
			return
		}
	}
}

// visit makes one request, and returns its status. It returns 0 for an incomplete response, or a 503 with an unexpected code.
func visit(c net.Conn, br *bufio.Reader) int { return visitPath(c, br, "/visit") }

func visitPath(c net.Conn, br *bufio.Reader, path string) int {
	c.SetDeadline(time.Now().Add(patience))
	io.WriteString(c, "GET "+path+" HTTP/1.1\r\nHost: example.com\r\n\r\n") // if the client is already refused, the response shows it
	res, err := http.ReadResponse(br, nil)
	if err != nil {
		return 0
	}
	defer res.Body.Close()
	body, err := io.ReadAll(res.Body)
	if err != nil || (res.StatusCode == http.StatusServiceUnavailable && !strings.Contains(string(body), "too_many_connections")) {
		return 0
	}
	return res.StatusCode
}

// TestMemoryIsBoundedWithManyNodesAndConnections checks the peak memory of a cluster member with 100 nodes and 10,000 open
// connections.
func TestMemoryIsBoundedWithManyNodesAndConnections(t *testing.T) {
	if runtime.GOOS != "linux" {
		t.Skip("SKIP: the peak of a process's memory is known on Linux only")
	}
	// 43 MB was measured on two cores. On a machine with 512 MB, the kernel and the socket buffers need much of the rest.
	const most = 128 << 20
	n := masses(t)
	m := newMember(t, "lb1", nodeList(echoes(t, 100)...), freePorts(t, 3))
	m.key = gossipKey(t)
	boot(t, m)
	stop := make(chan struct{})
	var asked sync.WaitGroup
	asked.Add(n)
	var failed atomic.Int64
	done := dialMany(t, n, m.addr, func(i int, c net.Conn) {
		defer c.Close()
		if visitPath(c, bufio.NewReaderSize(c, 512), fmt.Sprintf("/k%d", i)) != http.StatusOK {
			failed.Add(1)
		}
		asked.Done()
		<-stop
	})
	asked.Wait()
	open, peak := m.status(t).Listeners[0].Connections, m.memory(t, "VmHWM:")
	close(stop)
	done()
	t.Logf("%d connections, 100 nodes: at most %d MB resident", open, peak>>20)
	if failed.Load() > 0 || open < int64(n) || peak > most {
		t.Errorf("%d requests failed, %d connections are open, peak memory is %d MB; want 0, at least %d, and at most %d MB", failed.Load(), open, peak>>20, n, most>>20)
	}
}
