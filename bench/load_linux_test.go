package main

import (
	"crypto/rand"
	"fmt"
	"hash/fnv"
	"io"
	"log"
	"net"
	"net/http"
	"net/http/httputil"
	"net/url"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"roost/internal/testkit/waittest"
)

// testHarness returns a minimal harness that can start the bench's child processes.
func testHarness(t *testing.T, seconds float64) *harness {
	self, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	t.Setenv("GORACE", "atexit_sleep_ms=0") // otherwise the race detector delays each child's exit by a second
	return &harness{o: options{seconds: seconds}, self: self, dir: t.TempDir()}
}

func startUpstream(t *testing.T, h *harness) []int {
	ports, p, err := h.upstream(t.Context(), Case{}, -1)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(p.stop)
	return ports
}

func TestLoadAndUpstreamAgreeOnEveryCase(t *testing.T) {
	h := testHarness(t, 0.1)
	ports := startUpstream(t, h)
	for _, c := range cases {
		if c.Kind != Loaded || c.Front == TLS || c.Share > 0 || c.Streams > 0 || c.NodeTLS || c.Rewrite || c.NoRing || c.Auth || c.Gzip {
			continue
		}
		c.Conns = min(c.Conns, 8)
		c.Rate = min(c.Rate, 500)
		c.Longer = 0
		s := h.steady(t, c, ports[1])
		if s.Requests == 0 || s.Errors != 0 || s.Wrong != 0 || s.P50 <= 0 || s.P999 < s.P50 || s.Max < s.P999 || s.RSS == 0 {
			t.Errorf("%s: sample = %+v, want requests, no errors or wrong bodies, 0 < P50 <= P999 <= Max, and an RSS", c.Name, s)
		}
		// A stall can move all requests, also those of the warm-up, into a short window, so only their number is certain.
		if due := int64(c.Rate*h.o.seconds*1.25) + 1; c.Rate > 0 && s.Requests > due {
			t.Errorf("%s: %d requests, want at most the %d that were due", c.Name, s.Requests, due)
		}
	}
}

// steady repeats a load until a request both begins and ends in the measured window.
func (h *harness) steady(t *testing.T, c Case, port int) Sample {
	return h.repeatUntil(t, c, port, 0.1, func(s Sample) bool { return s.Requests > 0 && s.Max > 0 })
}

func hasResponses(s Sample) bool { return s.Requests+s.Errors > 0 }

// repeatUntil repeats a load until its sample is usable, doubling the window each time. On a busy machine, a short window may be empty.
func (h *harness) repeatUntil(t *testing.T, c Case, port int, seconds float64, usable func(Sample) bool) (s Sample) {
	for length := seconds; !usable(s) && length < 10; length *= 2 {
		h.o.seconds = length
		var err error
		if s, err = h.once(t, c, port); err != nil {
			t.Fatalf("%s: the load failed: %v", c.Name, err)
		}
	}
	return s
}

func (h *harness) once(t *testing.T, c Case, port int) (Sample, error) {
	return h.sample(t.Context(), c, &runner{target: target{port: port}, pids: []int{os.Getpid()}}, -1)
}

// serve serves handler on a loopback port until the test ends.
func serve(t *testing.T, handler http.Handler) (port int) {
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	return serveOn(t, ln, handler)
}

func serveOn(t *testing.T, ln net.Listener, handler http.Handler) (port int) {
	srv := &http.Server{Handler: handler, ErrorLog: log.New(io.Discard, "", 0)}
	done := make(chan struct{})
	go func() {
		defer close(done)
		srv.Serve(ln)
	}()
	t.Cleanup(func() {
		srv.Close()
		<-done
	})
	return ln.Addr().(*net.TCPAddr).Port
}

func TestLatencyCountsFromWhenARequestWasDue(t *testing.T) {
	const stall = 400 * time.Millisecond
	var n atomic.Int64
	port := serve(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if n.Add(1) == 75 { // after the warm-up's 50
			select { // simulates a stalled server; the test itself does not sleep
			case <-time.After(stall):
			case <-r.Context().Done():
			}
		}
		w.Write(body(100))
	}))
	h := testHarness(t, 0.8)
	s, err := h.once(t, Case{Conns: 1, Rate: 250, Path: pathSmall}, port)
	if err != nil {
		t.Fatal(err)
	}
	// Of the window's 200 requests, 100 were due while the only connection was stalled. The first few waited for nearly all of the stall.
	if s.P99 < float64(stall.Microseconds())*9/10 {
		t.Errorf("p99 = %.0f us, want at least 90 %% of the stall of %v: latency must count from when a request was due", s.P99, stall)
	}
	if s.Errors != 0 || s.Wrong != 0 {
		t.Errorf("sample = %+v, want no errors or wrong bodies", s)
	}
}

func TestWrongBodiesAndStatusesAreErrors(t *testing.T) {
	bad := map[string]struct {
		handler http.HandlerFunc
		wrong   bool
	}{
		"shifted":   {func(w http.ResponseWriter, r *http.Request) { w.Write(body(101)[1:]) }, true},
		"too short": {func(w http.ResponseWriter, r *http.Request) { w.Write(body(99)) }, true},
		"a 503":     {func(w http.ResponseWriter, r *http.Request) { w.WriteHeader(http.StatusServiceUnavailable) }, false},
	}
	h := testHarness(t, 0.1)
	for name, c := range bad {
		s := h.repeatUntil(t, Case{Name: name, Conns: 1, Rate: 200, Path: pathSmall}, serve(t, c.handler), 0.1, hasResponses)
		if s.Requests != 0 || s.Errors == 0 || (s.Wrong > 0) != c.wrong {
			t.Errorf("%s: sample = %+v, want only errors, and wrong bodies: %t", name, s, c.wrong)
		}
	}
}

// proxy returns a reverse proxy that sends each request to the node that choose returns for its key.
func proxy(t *testing.T, ports []int, choose func(key string) int) http.Handler {
	tr := &http.Transport{MaxIdleConnsPerHost: 64}
	t.Cleanup(tr.CloseIdleConnections)
	rp := &httputil.ReverseProxy{Transport: tr, Rewrite: func(r *httputil.ProxyRequest) {
		r.SetURL(&url.URL{Scheme: "http", Host: net.JoinHostPort("127.0.0.1", strconv.Itoa(ports[choose(r.In.Header.Get("X-Key"))]))})
		r.SetXForwarded()
		r.Out.Host = r.In.Host
	}}
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		// Without this, the first write stops the reading of the request body, which aborts the request to the node.
		http.NewResponseController(w).EnableFullDuplex()
		rp.ServeHTTP(w, r)
	})
}

func byHash(key string) int {
	h := fnv.New32a()
	io.WriteString(h, key)
	return int(h.Sum32() % nodes)
}

func TestCheckAcceptsOnlyCorrectProxies(t *testing.T) {
	h := testHarness(t, 0.1)
	ports := startUpstream(t, h)
	var turn atomic.Int64
	good := proxy(t, ports, byHash)
	for _, c := range []struct {
		name, want string
		handler    http.Handler
	}{
		{"by hash", "", good},
		{"round robin", "no affinity", proxy(t, ports, func(string) int { return int(turn.Add(1) % nodes) })},
		{"all to one", "1 of 4 nodes", proxy(t, ports, func(string) int { return 0 })},
		{"another address", "X-Forwarded-For", http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			r.RemoteAddr = "192.0.2.1:9"
			good.ServeHTTP(w, r)
		})},
		{"another body", "wrong bytes", http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { w.Write(body(77)) })},
		{"broken", "502", http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { w.WriteHeader(502) })},
	} {
		err := check(t.Context(), target{port: serve(t, c.handler)}, HTTP)
		if (c.want == "" && err != nil) || (c.want != "" && (err == nil || !strings.Contains(err.Error(), c.want))) {
			t.Errorf("%s: check = %v, want error text %q", c.name, err, c.want)
		}
	}
}

func TestCheckDetectsIncompleteRewrite(t *testing.T) {
	ports := startUpstream(t, testHarness(t, 0.1))
	next := http.StripPrefix(appPrefix, proxy(t, ports, func(key string) int { return int(key[len(key)-1]) % nodes }))
	for _, omitted := range []string{"", "X-Real-IP", "X-Script-Name", "X-Request-ID", "Strict-Transport-Security"} {
		port := serve(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			set := func(h http.Header, name, value string) {
				if name != omitted {
					h.Set(name, value)
				}
			}
			set(r.Header, "X-Real-IP", "127.0.0.2")
			set(r.Header, "X-Script-Name", appPrefix)
			set(r.Header, "X-Request-ID", rand.Text()+rand.Text())
			set(w.Header(), "Strict-Transport-Security", hsts)
			next.ServeHTTP(w, r)
		}))
		err := check(t.Context(), target{port: port, rewrite: true}, HTTP)
		if (err == nil) != (omitted == "") || (err != nil && !strings.HasPrefix(err.Error(), omitted)) {
			t.Errorf("check without the header %q = %v, want an error that names it, or nil if none is omitted", omitted, err)
		}
	}
}

func TestTheUpstreamRefusesAPostedBodyWithWrongBytes(t *testing.T) {
	ports := startUpstream(t, testHarness(t, 0.1))
	resp, err := http.Post("http://127.0.0.1:"+strconv.Itoa(ports[0])+pathSmall, "text/plain", strings.NewReader("not the pattern"))
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusBadRequest {
		t.Errorf("POST with a wrong body: status %s, want 400", resp.Status)
	}
}

func TestStopKillsAChildAndItsDescendants(t *testing.T) {
	cmd := prepare(t.Context(), syscall.SIGKILL, nil, "sh", "-c", "sleep 1000 & echo up; wait")
	out, err := cmd.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	p, err := spawn(cmd, -1)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := out.Read(make([]byte, 2)); err != nil {
		t.Fatal(err)
	}
	pids, err := tree(p.cmd.Process.Pid)
	if err != nil || len(pids) != 2 {
		t.Fatalf("tree = %v, %v; want the shell and its sleep", pids, err)
	}
	p.stop()
	waittest.For(t, fmt.Sprintf("processes %v have exited", pids), func() bool { return !slices.ContainsFunc(pids, alive) })
}

func alive(pid int) bool {
	text, err := os.ReadFile("/proc/" + strconv.Itoa(pid) + "/stat")
	return err == nil && !strings.Contains(string(text), ") Z ")
}

func TestFindSkipsMissingPeersButRequiresRoost(t *testing.T) {
	t.Setenv("PATH", t.TempDir())
	var notes strings.Builder
	h := testHarness(t, 0.1)
	h.note = func(format string, args ...any) { fmt.Fprintf(&notes, format, args...) }
	if err := h.find(t.Context()); err == nil || !strings.Contains(err.Error(), "build roost") {
		t.Errorf("find without go in PATH = %v, want a \"build roost\" error", err)
	}
	h.o.only = []string{"haproxy", "nginx"}
	if err := h.find(t.Context()); err == nil || !strings.Contains(err.Error(), "nothing") {
		t.Errorf("find with an empty PATH = %v, want an error that there is nothing to measure", err)
	}
	for _, name := range h.o.only {
		if !strings.Contains(notes.String(), name) {
			t.Errorf("the notes do not name the missing %s: %s", name, notes.String())
		}
	}
	h.o.paths = map[string]string{"nginx": "/nowhere/nginx"}
	if err := h.find(t.Context()); err == nil || !strings.HasPrefix(err.Error(), "-nginx: ") {
		t.Errorf("find with a wrong path in -nginx = %v, want an error that names the flag", err)
	}
}
