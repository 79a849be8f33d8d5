package probe

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"roost/internal/core"
	"roost/internal/testkit/porttest"
	"roost/internal/testkit/waittest"
)

// longTimeout is the timeout of probes that are not expected to time out.
const longTimeout = waittest.HangTimeout

func httpTarget(addr string) core.Target {
	return core.Target{Pool: "p", Node: "n", Addr: addr,
		Settings: core.HealthSettings{Kind: core.HealthHTTP, Path: "/version", Timeout: longTimeout}}
}

// reason runs one probe, and returns its error text or "ok".
func reason(t *testing.T, tg core.Target) string {
	t.Helper()
	if _, err := New(Options{Version: "1.2.3"}).check(context.Background(), &tg, new(Dialect)); err != nil {
		return err.Error()
	}
	return "ok"
}

func wantReason(t *testing.T, tg core.Target, want string) {
	t.Helper()
	if got := reason(t, tg); got != want {
		t.Errorf("probe of %s = %q, want %q", tg.Addr, got, want)
	}
}

func want(t *testing.T, subject, got, want string) {
	t.Helper()
	if got != want {
		t.Errorf("%s = %q, want %q", subject, got, want)
	}
}

func TestProbeChecksStatusAndVersion(t *testing.T) {
	ok := [][2]int{{200, 299}}
	for _, c := range []struct {
		name   string
		status int
		body   string
		expect [][2]int
		least  string
		want   string
	}{
		{"any 2xx by default", 204, "", nil, "", "ok"},
		{"503", 503, "", ok, "", "GET /version: status 503, expected 200-299"},
		{"503 by default", 503, "", nil, "", "GET /version: status 503, expected 200-299"},
		{"a status that is expected", 401, "", [][2]int{{200, 200}, {401, 403}}, "", "ok"},
		{"a status between ranges", 300, "", [][2]int{{200, 200}, {401, 403}}, "", "GET /version: status 300, expected 200 or 401-403"},
		{"a redirect is not followed", 302, "", ok, "", "GET /version: status 302, expected 200-299"},
		{"a body over the limit is not read to its end", 200, strings.Repeat("x", 4*maxBody), ok, "", "ok"},
		{"fnlb: status ignored with a version", 500, `{"version":"0.0.235"}`, nil, "0.0.235", "ok"},
		{"fnlb: 200 without JSON", 200, "ok", nil, "0.0.235", `GET /version: the body is not JSON with a "version"`},
		{"JSON without a version", 200, `{"v":1}`, nil, "0.0.235", `GET /version: the body is not JSON with a "version"`},
		{"a version that is too low", 200, `{"version":"0.0.234"}`, nil, "0.0.235", "GET /version: version 0.0.234, expected at least 0.0.235"},
		{"a pre-release is below its release", 200, `{"version":"1.0.0-rc.1"}`, nil, "1.0.0", "GET /version: version 1.0.0-rc.1, expected at least 1.0.0"},
		{"an invalid version", 200, `{"version":"latest"}`, nil, "0.0.235", `GET /version: version "latest" is not a semantic version`},
		{"status and version checked, wrong status", 500, `{"version":"0.0.235"}`, ok, "0.0.235", "GET /version: status 500, expected 200-299"},
		{"status and version checked, both right", 200, `{"version":"0.0.236","other":[1]}`, ok, "0.0.235", "ok"},
		{"an invalid minimum version", 200, `{"version":"0.0.236"}`, nil, "new", `GET /version: minimum version "new" is not a semantic version`},
		{"JSON over the limit", 200, `{"x":"` + strings.Repeat("x", maxBody) + `","version":"1.0.0"}`, nil, "1.0.0", `GET /version: the body is not JSON with a "version"`},
	} {
		t.Run(c.name, func(t *testing.T) {
			s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				w.Header().Set("Location", "/elsewhere")
				w.WriteHeader(c.status)
				io.WriteString(w, c.body)
			}))
			defer s.Close()
			tg := httpTarget(s.Listener.Addr().String())
			tg.Settings.Expect = c.expect
			tg.Settings.MinVersion = c.least
			wantReason(t, tg, c.want)
		})
	}
}

func TestProbeSendsUserAgentAndClosesConnection(t *testing.T) {
	got := make(chan *http.Request, 2)
	s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { got <- r }))
	defer s.Close()
	tg := httpTarget(s.Listener.Addr().String())
	tg.Settings.Path = "/health?deep=1"
	wantReason(t, tg, "ok")
	first := <-got
	want(t, "User-Agent", first.UserAgent(), "roost-probe/1.2.3")
	want(t, "request URI", first.RequestURI, "/health?deep=1")
	want(t, "default Host", first.Host, tg.Addr)
	want(t, "protocol", first.Proto, "HTTP/1.1")
	if !first.Close {
		t.Error("the probe's request lacks Connection: close")
	}
	tg.Settings.Host = "fn.example"
	wantReason(t, tg, "ok")
	second := <-got
	want(t, "configured Host", second.Host, "fn.example")
	if first.RemoteAddr == second.RemoteAddr {
		t.Error("the second probe reused the first one's connection, want a new one")
	}
}

func TestInvalidPathIsReported(t *testing.T) {
	s := httptest.NewServer(http.NotFoundHandler())
	defer s.Close()
	tg := httpTarget(s.Listener.Addr().String())
	tg.Settings.Path = "version"
	wantReason(t, tg, "GET version: not a path")
}

// node listens on a loopback port and passes each connection to serve, which must close it.
func node(t *testing.T, serve func(net.Conn)) string {
	t.Helper()
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		for {
			c, err := ln.Accept()
			if err != nil {
				return
			}
			serve(c)
		}
	}()
	t.Cleanup(func() { ln.Close(); <-ended })
	return ln.Addr().String()
}

// replies returns a handler that reads a request head, writes text and closes the connection.
func replies(text string) func(net.Conn) {
	return func(c net.Conn) {
		defer c.Close()
		if _, err := http.ReadRequest(bufio.NewReader(c)); err == nil {
			io.WriteString(c, text)
		}
	}
}

// hangs reads without responding until the peer closes the connection.
func hangs(c net.Conn) {
	io.Copy(io.Discard, c)
	c.Close()
}

func resets(c net.Conn) {
	http.ReadRequest(bufio.NewReader(c))
	c.(*net.TCPConn).SetLinger(0)
	c.Close()
}

func TestMisbehavingNodesGetDistinctReasons(t *testing.T) {
	for _, c := range []struct {
		name  string
		serve func(net.Conn)
		want  string
	}{
		{"resets", resets, "GET /version: connection reset by peer"},
		{"closes without an answer", replies(""), "GET /version: the node closed the connection"},
		{"truncates its body", replies("HTTP/1.1 200 OK\r\nContent-Length: 5\r\n\r\nab"), "GET /version: body: the node closed the connection"},
		{"does not speak HTTP", replies("SSH-2.0-OpenSSH_9.9\r\n"), `GET /version: malformed HTTP response "SSH-2.0-OpenSSH_9.9"`},
		{"sends an endless head", replies("HTTP/1.1 200 OK\r\nX: " + strings.Repeat("x", 2*maxHead)), "GET /version: response head over 16 KiB"},
		{"sends endless interim responses", replies(strings.Repeat("HTTP/1.1 102 Processing\r\n\r\n", maxHead)), "GET /version: response head over 16 KiB"},
		{"sends early hints", replies("HTTP/1.1 103 Early Hints\r\nLink: </a>\r\n\r\nHTTP/1.1 200 OK\r\n\r\nok"), "ok"},
		{"answers in HTTP/1.0", replies("HTTP/1.0 200 OK\r\n\r\nok"), "ok"},
		{"answers in chunks", replies("HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n2\r\nok\r\n0\r\n\r\n"), "ok"},
		{"switches protocols", replies("HTTP/1.1 101 Switching Protocols\r\nUpgrade: x\r\nConnection: upgrade\r\n\r\n"), "GET /version: status 101, expected 200-299"},
	} {
		t.Run(c.name, func(t *testing.T) {
			wantReason(t, httpTarget(node(t, c.serve)), c.want)
		})
	}
}

func TestConnectProbe(t *testing.T) {
	gone := porttest.Free(t)
	tcp := core.Target{Settings: core.HealthSettings{Kind: core.HealthTCP, Timeout: longTimeout}}

	tcp.Addr = node(t, hangs)
	wantReason(t, tcp, "ok")
	tcp.Addr = strings.Replace(tcp.Addr, "127.0.0.1", "localhost", 1)
	wantReason(t, tcp, "ok")
	tcp.Addr = gone
	wantReason(t, tcp, "connect: connection refused")
	wantReason(t, httpTarget(gone), "connect: connection refused")
}

// This test calls the dialer's hook itself, so that nothing is sent even if the check is broken.
func TestForbiddenAddressesAreNotProbed(t *testing.T) {
	target := &core.Target{}
	control := dialer(target).Control
	if control == nil {
		t.Fatal("the dialer has no Control function, want one that refuses forbidden addresses")
	}
	for _, ip := range []string{"169.254.169.254", "fd00:ec2::254"} {
		err := control("tcp", net.JoinHostPort(ip, "80"), nil)
		if err == nil {
			t.Fatalf("Control(%s) = nil, want an error", ip)
		}
		reason := explain(t.Context(), target, "connect", &net.OpError{Op: "dial", Err: err})
		want(t, "reason for "+ip, reason.Error(), "connect: "+ip+" is a link-local or metadata address, which is not dialled")
	}
}

func TestNameIsNotProbedAtAnAddressThatIsOffLimits(t *testing.T) {
	target := &core.Target{OffLimits: core.BalancerHosts{}}
	err := dialer(target).Control("tcp", "127.0.1.1:80", nil)
	reason := explain(t.Context(), target, "connect", &net.OpError{Op: "dial", Err: err})
	want(t, "reason", reason.Error(), "connect: 127.0.1.1 is on a balancer's machine, but the node's agent is not")
}

func TestUnixSocketsAreProbed(t *testing.T) {
	path := filepath.Join(t.TempDir(), "n.sock")
	tg := httpTarget("unix:" + path)
	wantReason(t, tg, "connect: no such file or directory")
	ln, err := net.Listen("unix", path)
	if err != nil {
		t.Fatal(err)
	}
	s := &httptest.Server{Listener: ln, Config: &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Host != "localhost" {
			w.WriteHeader(400)
		}
	})}}
	s.Start()
	defer s.Close()
	wantReason(t, tg, "ok")
}

func TestIPv6NodesAreProbed(t *testing.T) {
	ln, err := net.Listen("tcp6", "[::1]:0")
	if err != nil {
		t.Skip("no IPv6 here:", err)
	}
	s := &httptest.Server{Listener: ln, Config: &http.Server{Handler: http.HandlerFunc(func(http.ResponseWriter, *http.Request) {})}}
	s.Start()
	defer s.Close()
	wantReason(t, httpTarget(ln.Addr().String()), "ok")
}

func TestNetworkErrorsAreReadable(t *testing.T) {
	tg := httpTarget("n:80")
	for _, c := range []struct {
		err  error
		want string
	}{
		{&net.OpError{Op: "dial", Err: &net.DNSError{Err: "no such host", Name: "n"}}, "resolve n: no such host"},
		{&net.OpError{Op: "dial", Err: syscall.EHOSTUNREACH}, "connect: no route to host"},
		{errors.New("odd"), "connect: odd"},
	} {
		want(t, fmt.Sprintf("explain(%v)", c.err), explain(context.Background(), &tg, "connect", c.err).Error(), c.want)
	}
}

func TestLocalResourceErrorsAreNotNodeFailures(t *testing.T) {
	if err := explain(context.Background(), &core.Target{}, "connect", &net.OpError{Err: syscall.EMFILE}); !isLocal(err) {
		t.Errorf("isLocal(%v) = false, want true", err)
	}
	if isLocal(fmt.Errorf("connect: %w", syscall.ECONNREFUSED)) || isLocal(nil) {
		t.Error("isLocal = true for ECONNREFUSED or nil, want false")
	}
}

func TestReasonsAreShortAndPrintable(t *testing.T) {
	want(t, "sanitized control characters", sanitize("a\x1b[31m\nb"), "a?[31m?b")
	want(t, "sanitized long reason", sanitize("é"+strings.Repeat("x", maxReason)), "é"+strings.Repeat("x", maxReason-2)+"...")
}
