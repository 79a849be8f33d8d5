package probe

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/netip"
	"strings"
	"sync"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"roost/internal/core"
	"roost/internal/testkit/porttest"
	"roost/internal/testkit/waittest"
)

// rawNode calls serve for each connection, and closes the connection afterwards.
func rawNode(t *testing.T, listenAt string, serve func(*net.TCPConn)) string {
	ln, err := net.Listen("tcp", listenAt)
	if err != nil {
		t.Skipf("cannot listen at %s: %v", listenAt, err)
	}
	var serving sync.WaitGroup
	t.Cleanup(func() {
		ln.Close()
		serving.Wait()
	})
	serving.Go(func() {
		for {
			c, err := ln.Accept()
			if err != nil {
				return
			}
			serving.Go(func() {
				defer c.Close()
				serve(c.(*net.TCPConn))
			})
		}
	})
	return ln.Addr().String()
}

// responds returns a node that reads a request, sends response, and then ends in the given way.
func responds(response string, end func(*net.TCPConn)) func(*net.TCPConn) {
	return func(c *net.TCPConn) {
		if _, err := http.ReadRequest(bufio.NewReader(c)); err == nil {
			io.WriteString(c, response)
			end(c)
		}
	}
}

func endsWithClose(*net.TCPConn)   {}
func endsWithReset(c *net.TCPConn) { c.SetLinger(0) }
func staysOpen(c *net.TCPConn)     { io.Copy(io.Discard, c) }

// silentAddress returns an address whose listener drops connection attempts, because its queue is full.
func silentAddress(t *testing.T) string {
	socket, err := unix.Socket(unix.AF_INET, unix.SOCK_STREAM|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { unix.Close(socket) })
	if err = unix.Bind(socket, &unix.SockaddrInet4{Addr: [4]byte{127, 0, 0, 1}}); err == nil {
		err = unix.Listen(socket, 0)
	}
	if err != nil {
		t.Fatal(err)
	}
	bound, err := unix.Getsockname(socket)
	if err != nil {
		t.Fatal(err)
	}
	addr := fmt.Sprintf("127.0.0.1:%d", bound.(*unix.SockaddrInet4).Port)
	filler, err := net.Dial("tcp", addr)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { filler.Close() })
	return addr
}

// runConnector runs a Prober that fails the test if a probe does not go through the connector.
func runConnector(t *testing.T, targets ...core.Target) (*Prober, <-chan core.ProbeResult) {
	ctx, stop := context.WithCancel(t.Context())
	results := make(chan core.ProbeResult)
	p := New(Options{Report: func(r core.ProbeResult) {
		select {
		case results <- r:
		case <-ctx.Done():
		}
	}})
	p.dial = func(_ context.Context, target *core.Target) (net.Conn, error) {
		t.Errorf("the probe of %s has its own goroutine", target.Addr)
		return nil, io.EOF
	}
	p.Set(targets)
	var running sync.WaitGroup
	running.Go(func() { p.Run(ctx) })
	t.Cleanup(func() {
		stop()
		running.Wait()
	})
	return p, results
}

// plainTarget returns a target whose first probe begins at once.
func plainTarget(node core.NodeID, addr string, kind core.HealthKind, timeout time.Duration) core.Target {
	return core.Target{Pool: "p", Node: node, Addr: addr, StartedAt: 1,
		Settings: core.HealthSettings{Kind: kind, Path: "/health", Interval: time.Hour, Timeout: timeout}}
}

func TestConnectorAgreesWithProbesOnGoroutines(t *testing.T) {
	const ok = "HTTP/1.1 200 OK\r\n"
	large := strings.Repeat("x", 3*maxPlainResponse)
	sized := func(body string) string { return fmt.Sprintf("%sContent-Length: %d\r\n\r\n%s", ok, len(body), body) }
	for name, c := range map[string]struct {
		serve    func(*net.TCPConn)
		addr     func(*testing.T) string // if there is no server
		timesOut bool
		reason   string // of an HTTP check
	}{
		"a whole response":          {serve: responds(sized("ok"), staysOpen)},
		"memory":                    {serve: responds(sized(`{"memory": 0.5}`), endsWithClose)},
		"memory in a long body":     {serve: responds(sized(`{"x": "`+large+`", "memory": 0.5}`), endsWithClose)},
		"a body until the close":    {serve: responds(ok+"\r\nok", endsWithClose)},
		"chunks":                    {serve: responds(ok+"Transfer-Encoding: chunked\r\n\r\n2\r\nok\r\n0\r\n\r\n", staysOpen)},
		"an interim response":       {serve: responds("HTTP/1.1 103 Early Hints\r\n\r\n"+sized(""), endsWithClose)},
		"503":                       {serve: responds("HTTP/1.1 503 No\r\nContent-Length: 0\r\n\r\n", endsWithClose), reason: "status 503"},
		"404":                       {serve: responds("HTTP/1.1 404 No\r\nContent-Length: 0\r\n\r\n", endsWithClose), reason: "status 404"},
		"too long a head":           {serve: responds(ok+"X: "+large+"\r\n\r\n", staysOpen), reason: "head over 16 KiB"},
		"another protocol":          {serve: responds("SSH-2.0\r\n", staysOpen), reason: "malformed"},
		"a close":                   {serve: responds("", endsWithClose), reason: "closed the connection"},
		"a close in the body":       {serve: responds(strings.TrimSuffix(sized("ok"), "k"), endsWithClose), reason: "body: the node closed"},
		"a reset":                   {serve: responds("", endsWithReset), reason: "connection reset"},
		"no response":               {serve: responds("", staysOpen), timesOut: true, reason: "GET /health: no answer"},
		"half a head":               {serve: responds(ok, staysOpen), timesOut: true, reason: "GET /health: no answer"},
		"half a body":               {serve: responds(strings.TrimSuffix(sized("ok"), "k"), staysOpen), timesOut: true, reason: "body: no answer"},
		"nothing listens":           {addr: func(t *testing.T) string { return porttest.Free(t) }, reason: "connection refused"},
		"the connect gets no reply": {addr: silentAddress, timesOut: true, reason: "connect: no answer"},
		"IPv6":                      {addr: func(t *testing.T) string { return rawNode(t, "[::1]:0", responds(sized(""), endsWithClose)) }},
	} {
		for kindName, kind := range map[string]core.HealthKind{"TCP": core.HealthTCP, "HTTP": core.HealthHTTP} {
			t.Run(name+"/"+kindName, func(t *testing.T) {
				t.Parallel()
				target := plainTarget("n", "", kind, longTimeout)
				if c.serve != nil {
					target.Addr = rawNode(t, "127.0.0.1:0", c.serve)
				} else {
					target.Addr = c.addr(t)
				}
				if c.timesOut && (kind == core.HealthHTTP || c.serve == nil) {
					target.Settings.Timeout = 200 * time.Millisecond
				}
				var got, want core.ProbeResult
				// On a busy machine, a short timeout may expire in an earlier step.
				waittest.For(t, "both probes time out in the same step", func() bool {
					New(Options{Report: func(r core.ProbeResult) { want = r }}).probe(t.Context(), &target, new(Dialect))
					_, results := runConnector(t, target)
					got = <-results
					got.At = want.At
					return !c.timesOut || (got == want && (got.OK || strings.Contains(got.Reason, c.reason)))
				})
				if got != want {
					t.Errorf("the connector's result = %+v, want %+v", got, want)
				}
				if kind == core.HealthHTTP && (got.OK != (c.reason == "") || !strings.Contains(got.Reason, c.reason)) {
					t.Errorf("the reason is %q, want %q in it", got.Reason, c.reason)
				}
			})
		}
	}
}

func TestHangingProbesDelayNoOtherAndCanBeReplaced(t *testing.T) {
	good := rawNode(t, "127.0.0.1:0", responds("HTTP/1.1 204 OK\r\n\r\n", endsWithClose))
	var hanging sync.WaitGroup
	hangsAfter := func(response string) string {
		hanging.Add(1)
		return rawNode(t, "127.0.0.1:0", responds(response, func(c *net.TCPConn) {
			hanging.Done()
			staysOpen(c)
		}))
	}
	targets := []core.Target{
		plainTarget("in the connect", silentAddress(t), core.HealthHTTP, time.Hour),
		plainTarget("before the head", hangsAfter(""), core.HealthHTTP, time.Hour),
		plainTarget("in the head", hangsAfter("HTTP/1.1 2"), core.HealthHTTP, time.Hour),
	}
	p, results := runConnector(t, targets...)
	hanging.Wait()
	targets = append(targets, plainTarget("good", good, core.HealthHTTP, time.Hour))
	p.Set(targets)
	if r := <-results; r.Node != "good" || !r.OK {
		t.Fatalf("beside hanging probes, the result is %+v, want a pass of the good node", r)
	}
	for i := range targets[:3] {
		targets[i].Addr = good
		p.Set(targets)
		if r := <-results; r.Node != targets[i].Node || !r.OK {
			t.Errorf("after a new address for the node that hangs %s, the result is %+v, want a pass", targets[i].Node, r)
		}
	}
}

func TestSocketThatHasConnectedToItselfIsRefused(t *testing.T) {
	socket, err := unix.Socket(unix.AF_INET, unix.SOCK_STREAM|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		t.Fatal(err)
	}
	defer unix.Close(socket)
	if err := unix.Bind(socket, &unix.SockaddrInet4{Addr: [4]byte{127, 0, 0, 1}}); err != nil {
		t.Fatal(err)
	}
	self, err := unix.Getsockname(socket)
	if err == nil {
		err = unix.Connect(socket, self)
	}
	if err != nil {
		t.Fatal(err)
	}
	addr := netip.AddrPortFrom(netip.MustParseAddr("127.0.0.1"), uint16(self.(*unix.SockaddrInet4).Port))
	if err := connectError(socket, addr, unix.POLLOUT); err != unix.ECONNREFUSED {
		t.Errorf("connectError = %v, want %v", err, unix.ECONNREFUSED)
	}
}

func TestConnectorLeavesOtherProbesToGoroutines(t *testing.T) {
	for name, change := range map[string]func(*core.Target){
		"a host name":          func(t *core.Target) { t.Addr = "node:80" },
		"a unix socket":        func(t *core.Target) { t.Addr = "unix:/node.sock" },
		"a link-local address": func(t *core.Target) { t.Addr = "169.254.0.1:80" },
		"the same, mapped":     func(t *core.Target) { t.Addr = "[::ffff:169.254.0.1]:80" },
		"further ports":        func(t *core.Target) { t.OtherAddrs = []string{"192.0.2.1:81"} },
		"TLS":                  func(t *core.Target) { t.Settings.TLS = &core.NodeTLS{} },
		"a PROXY header":       func(t *core.Target) { t.Settings.SendProxy = 2 },
		"HTTP/2":               func(t *core.Target) { t.Settings.Protocol = core.ProtocolH2C },
		"MQTT":                 func(t *core.Target) { t.Settings.Kind = core.HealthMQTT },
		"a long path":          func(t *core.Target) { t.Settings.Path += strings.Repeat("x", maxPlainRequest) },
	} {
		target := plainTarget("n", "192.0.2.1:80", core.HealthHTTP, time.Second)
		before := plainAddress(&target).IsValid()
		change(&target)
		if after := plainAddress(&target).IsValid(); !before || after {
			t.Errorf("the probe is plain: %t, and with %s: %t; want true and false", before, name, after)
		}
	}
}

func TestDefaultCheckDoesNotAllocate(t *testing.T) {
	ln, err := net.Listen("tcp", "127.0.0.1:0") // the kernel accepts the connections
	if err != nil {
		t.Fatal(err)
	}
	defer ln.Close()
	target := plainTarget("n", ln.Addr().String(), core.HealthTCP, longTimeout)
	target.Settings.Interval = minInterval
	_, results := runConnector(t, target)
	if n := testing.AllocsPerRun(50, func() { <-results }); n > 0 {
		t.Errorf("a check makes %v allocations, want 0", n)
	}
}
