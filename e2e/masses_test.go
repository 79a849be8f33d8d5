package e2e

import (
	"bufio"
	"cmp"
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"runtime"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"roost/internal/machine/waittest"
)

// masses is how many connections come at once: 10,000, or what the limit of open files leaves a balancer, and us.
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

// storm dials n connections, a few at a time, and calls each once for each, in a goroutine of its own. It returns when all
// are dialled; done waits for the goroutines.
func storm(t testing.TB, n int, addr string, each func(i int, c net.Conn)) (done func()) {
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
				// A port that was bound stands in the way of later listeners until its connection is forgotten, unless it ends by a reset.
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

// TestSlowClientsDoNotDelayOthers has 10,000 clients send a byte of a request's head in each second, and others make 2,000
// calls per second meanwhile. The slow ones end when their time is over, however lively they seem.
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
				few.Errorf("%v", k)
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
		done := storm(t, n, b.addr, func(i int, c net.Conn) {
			defer c.Close()
			mu.Lock()
			conns = append(conns, c)
			mu.Unlock()
			ends[i] = slowly(c, headTimeout+patience)
		})
		done()
		close(over)
		drips.Wait()
	})
	few := few{t: t}
	var first, last time.Duration = time.Hour, 0
	for _, e := range ends {
		if e.status != http.StatusRequestTimeout || e.after < headTimeout-tolerance {
			few.Errorf("a slow client ended with status %d after %v: %v", e.status, e.after, e.err)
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
	// tolerance is for clocks that are read once for a batch of events.
	tolerance = 50 * time.Millisecond
	// lateness is how late a deadline of seconds may be noticed, on a machine with much to do.
	lateness = 5 * time.Second
)

type slowEnd struct {
	status int
	after  time.Duration // since its first byte was sent, or a little longer
	err    error
}

// slowly is a client that has begun a head, and reads what is said to it.
func slowly(c net.Conn, limit time.Duration) (e slowEnd) {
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

// drip sends a byte on each connection in each second. Those that have ended refuse it.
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

// TestAFloodIsRefusedExactlyAtTheLimit has far more clients come than the listener takes, twice. As many as it takes are served,
// each other is told why not, and those who were there before notice nothing.
func TestAFloodIsRefusedExactlyAtTheLimit(t *testing.T) {
	const regulars = 20
	n := masses(t)
	limit := n / 5 * 4
	b := serveConfig(t, 1, fmt.Sprintf(massesConfig, limit, 10*time.Second, startProcess(t, "n1", "127.0.0.1:0").addr, 4))
	var r visits
	stop := make(chan struct{})
	gone := storm(t, regulars, b.addr, func(_ int, c net.Conn) { r.stay(c, stop) })
	leave := sync.OnceFunc(func() { close(stop); gone() })
	defer leave()
	b.awaitConnections(t, regulars)
	before := descriptors(b)
	for round := range 2 {
		var served, told, silent atomic.Int64
		enough := make(chan struct{})
		var answered sync.WaitGroup
		answered.Add(n)
		done := storm(t, n, b.addr, func(_ int, c net.Conn) {
			defer c.Close()
			status := visit(c, bufio.NewReaderSize(c, 512))
			switch status {
			case http.StatusOK:
				served.Add(1)
			case http.StatusServiceUnavailable:
				told.Add(1)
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
		t.Logf("of %d, %d were served, %d told that they are too many, %d closed without a word", n, served.Load(), told.Load(), silent.Load())
		if got, want := served.Load(), int64(limit-regulars); got != want {
			t.Errorf("round %d: %d were served, and there was room for %d", round+1, got, want)
		}
		if silent.Load() > 0 {
			t.Errorf("round %d: %d were refused without a word", round+1, silent.Load())
		}
		close(enough)
		done()
		b.awaitConnections(t, regulars)
	}
	if before > 0 {
		const idle = 32 // to the node
		waittest.Within(t, promptly, func() string {
			if now := descriptors(b); now > before+idle {
				return fmt.Sprintf("%d descriptors are open, and %d were before", now, before)
			}
			return ""
		})
	}
	leave()
	t.Logf("%d requests of those who were there before", r.n.Load())
	if r.n.Load() == 0 || r.failed.Load() > 0 {
		t.Errorf("of %d requests of those who were there before %d failed: %v", r.n.Load(), r.failed.Load(), r.first.Load())
	}
}

// visits counts the requests of clients that stay.
type visits struct {
	n, failed atomic.Int64
	first     atomic.Value // what failed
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

// visit makes one request, and returns its status; 0: there was no whole answer, or not the right one.
func visit(c net.Conn, br *bufio.Reader) int { return visitPath(c, br, "/visit") }

func visitPath(c net.Conn, br *bufio.Reader, path string) int {
	c.SetDeadline(time.Now().Add(patience))
	io.WriteString(c, "GET "+path+" HTTP/1.1\r\nHost: example.com\r\n\r\n") // it may be refused already, and the answer says so
	res, err := http.ReadResponse(br, nil)
	if err != nil {
		return 0
	}
	defer res.Body.Close()
	body, err := io.ReadAll(res.Body)
	if err != nil || res.StatusCode == http.StatusServiceUnavailable && !strings.Contains(string(body), "too_many_connections") {
		return 0
	}
	return res.StatusCode
}

// awaitConnections waits until the first listener has n connections open.
func (b *balancer) awaitConnections(t testing.TB, n int64) {
	t.Helper()
	waittest.Until(t, func() string {
		if got := b.status(t).Listeners[0].Connections; got != n {
			return fmt.Sprintf("%d connections are open, and not %d", got, n)
		}
		return ""
	})
}

// descriptors is how many files the balancer has open; 0: this system does not tell.
func descriptors(b *balancer) int {
	all, err := os.ReadDir(fmt.Sprintf("/proc/%d/fd", b.cmd.Process.Pid))
	if err != nil {
		return 0
	}
	return len(all)
}

// TestASmallMachineCarriesManyNodesAndConnections has 10,000 clients ask 100 nodes, and stay, on a balancer of a cluster.
func TestASmallMachineCarriesManyNodesAndConnections(t *testing.T) {
	if runtime.GOOS != "linux" {
		t.Skip("SKIP: the peak of a process's memory is known on Linux only")
	}
	// 43 MB on a machine of two cores. Of 512 MB the kernel needs some for itself, and for the buffers of connections.
	const most = 128 << 20
	n := masses(t)
	m := newMember(t, "lb1", nodeList(echoes(t, 100)...), freePorts(t, 3))
	m.key = gossipKey(t)
	boot(t, m)
	stop := make(chan struct{})
	var asked sync.WaitGroup
	asked.Add(n)
	var failed atomic.Int64
	done := storm(t, n, m.addr, func(i int, c net.Conn) {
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
		t.Errorf("%d of %d requests failed, %d connections are open; it had %d MB, want at most %d", failed.Load(), n, open, peak>>20, most>>20)
	}
}
