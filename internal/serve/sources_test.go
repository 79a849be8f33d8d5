package serve

import (
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/miekg/dns"

	"roost/internal/config"
	"roost/internal/core"
	"roost/internal/machine/porttest"
)

// zone is a DNS server whose only service has these nodes.
type zone struct {
	address string
	mu      sync.Mutex
	nodes   map[string]string // addresses by name
	stop    func()
}

func newZone(t *testing.T) *zone {
	t.Helper()
	pc, err := net.ListenPacket("udp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	z := &zone{address: pc.LocalAddr().String()}
	started, ended := make(chan struct{}), make(chan struct{})
	s := &dns.Server{PacketConn: pc, Handler: z, NotifyStartedFunc: func() { close(started) }}
	go func() { defer close(ended); s.ActivateAndServe() }()
	<-started
	z.stop = sync.OnceFunc(func() { s.Shutdown(); <-ended })
	t.Cleanup(z.stop)
	return z
}

func (z *zone) set(nodes map[string]string) {
	z.mu.Lock()
	defer z.mu.Unlock()
	z.nodes = nodes
}

func (z *zone) ServeDNS(w dns.ResponseWriter, r *dns.Msg) {
	z.mu.Lock()
	defer z.mu.Unlock()
	m := new(dns.Msg).SetReply(r)
	for name, address := range z.nodes {
		ip, port, _ := net.SplitHostPort(address)
		srv, _ := dns.NewRR(fmt.Sprintf("_http._tcp.api.internal. 1 SRV 0 0 %s %s.internal.", port, name))
		a, _ := dns.NewRR(fmt.Sprintf("%s.internal. 1 A %s", name, ip))
		m.Answer, m.Extra = append(m.Answer, srv), append(m.Extra, a)
	}
	w.WriteMsg(m)
}

func TestNodesComeFromDNSWhileTrafficGoesOn(t *testing.T) {
	t.Parallel()
	z := newZone(t)
	a, _ := echo(t, "a")
	b, _ := echo(t, "b")
	c, _ := echo(t, "c")
	z.set(map[string]string{"a": a, "b": b})
	source := "srv:_http._tcp.api.internal?server=" + z.address
	conf := fmt.Sprintf("listeners: { web: { address: %q } }\npools: { api: { nodes: [ %%q ] } }\nstate: %s\nstore: memory\nadmin: off\n", porttest.Free(t), state(t))
	lb := start(t, fmt.Sprintf(conf, source), testOptions{})
	nodes := func(want string) func(core.Status) bool {
		return func(s core.Status) bool {
			var names []string
			for _, n := range s.Pools[0].Nodes {
				names = append(names, string(n.ID))
			}
			return strings.Join(names, " ") == want
		}
	}
	s := lb.await("both are there", nodes("a.internal b.internal"))
	if n := s.Pools[0].Nodes[0]; n.Address != a || strings.Join(n.Sources, " ") != source {
		t.Errorf("node: %+v", n)
	}

	var ends atomic.Bool
	var clients sync.WaitGroup
	client := dial(t, lb.addr("web"))
	clients.Go(func() {
		for i := 0; !ends.Load(); i++ {
			client.ask(fmt.Sprintf("/%d", i))
			if body, _ := client.answer(); !strings.HasSuffix(body, fmt.Sprintf(" /%d", i)) {
				t.Errorf("request %d: %s", i, body)
				return
			}
		}
	})
	z.set(map[string]string{"b": b, "c": c})
	lb.await("one came and one went", nodes("b.internal c.internal"))
	z.stop()
	s = lb.await("DNS is away", func(s core.Status) bool { return s.Pools[0].Sources[0].SilentSince != nil })
	if from := s.Pools[0].Sources[0]; !nodes("b.internal c.internal")(s) || from.Nodes != 2 || from.Problem == "" {
		t.Errorf("status: %+v", s.Pools[0])
	}
	lb.write(fmt.Sprintf(conf, a)) // without a moment in which the pool is empty
	if r := lb.reloaded(); !strings.Contains(strings.Join(r.Changes, "\n"), "pool api: nodes from srv:_http._tcp.api.internal") {
		t.Errorf("changes: %q", r.Changes)
	}
	lb.await("the node of the file", nodes(a))
	ends.Store(true)
	clients.Wait()
	if err := lb.end(); err != nil {
		t.Fatal(err)
	}
}

// Control refuses what package config can't know, such as too many nodes.
func TestSourcesKeepRunningAfterRefusedReload(t *testing.T) {
	t.Parallel()
	z := newZone(t)
	z.set(map[string]string{"a": "127.0.0.1:1"})
	conf := "listeners: { web: { address: \"127.0.0.1:0\" } }\npools: { api: { nodes: [ %q ] } }\n"
	lb := start(t, fmt.Sprintf(conf, "srv:_http._tcp.api.internal?server="+z.address), testOptions{})
	lb.write(fmt.Sprintf(conf, "127.0.0.1:2"))
	load := lb.o.Load
	lb.o.Load = func() (*core.Config, config.Diagnostics, error) {
		cfg, diags, err := load()
		cfg.Pools = append(cfg.Pools, cfg.Pools[0])
		return cfg, diags, err
	}
	if r := lb.Reload(t.Context(), "api", false); r.OK || !strings.Contains(r.Errors[0].Message, "given twice") {
		t.Fatalf("%+v", r)
	}
	z.set(map[string]string{"b": "127.0.0.1:3"})
	lb.await("it follows the source", func(s core.Status) bool {
		return len(s.Pools[0].Nodes) == 1 && s.Pools[0].Nodes[0].ID == "b.internal" && len(s.Pools[0].Sources) == 1
	})
}

func TestRestartServesPreviouslyDiscoveredNodes(t *testing.T) {
	t.Parallel()
	z := newZone(t)
	a, _ := echo(t, "a")
	z.set(map[string]string{"a": a})
	conf := fmt.Sprintf("listeners: { web: { address: \"127.0.0.1:0\" } }\npools: { api: { nodes: [ \"srv:_http._tcp.api.internal?server=%s\" ] } }\nstate: %s\nstore: memory\nadmin: off\n",
		z.address, state(t))
	lb := start(t, conf, testOptions{})
	if body, _ := dial(t, lb.addr("web")).get("/x"); body != "a /x" {
		t.Errorf("the first request: %s", body)
	}
	if err := lb.end(); err != nil {
		t.Fatal(err)
	}
	z.stop()
	lb = start(t, conf, testOptions{})
	if body, _ := dial(t, lb.addr("web")).get("/x"); body != "a /x" {
		t.Errorf("after a restart without DNS: %s", body)
	}
}

// registry is a server that speaks for Docker, Consul and Kubernetes at once, and answers badly when it is told to.
type registry struct {
	mu      sync.Mutex
	changed chan struct{}
	nodes   []string // addresses
	version int      // of nodes
	pause   time.Duration
	cut     bool // the next list ends in the middle
	away    bool
}

func (r *registry) set(f func()) {
	r.mu.Lock()
	defer r.mu.Unlock()
	f()
	r.version++
	close(r.changed)
	r.changed = make(chan struct{})
}

func (r *registry) ServeHTTP(w http.ResponseWriter, q *http.Request) {
	r.mu.Lock()
	pause, away := r.pause, r.away
	r.mu.Unlock()
	if away {
		panic(http.ErrAbortHandler)
	}
	time.Sleep(pause)
	after, _ := strconv.Atoi(q.FormValue("index") + q.FormValue("resourceVersion"))
	streams := q.FormValue("watch") != "" || q.URL.Path == "/events"
	for streams || after > 0 {
		r.mu.Lock()
		version, changed, away := r.version, r.changed, r.away
		r.mu.Unlock()
		switch {
		case away:
			panic(http.ErrAbortHandler)
		case q.URL.Path == "/events":
			fmt.Fprintln(w, `{"Type":"container","Action":"start"}`)
		case version != after && streams: // Kubernetes has forgotten what happened
			fmt.Fprint(w, `{"type":"ERROR","object":{"code":410}}`)
			return
		case version != after:
			streams, after = false, 0
			continue
		}
		if streams {
			w.(http.Flusher).Flush()
		}
		select {
		case <-changed:
		case <-q.Context().Done():
			return
		}
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	var items []string
	for i, address := range r.nodes {
		host, port, _ := net.SplitHostPort(address)
		items = append(items, map[byte]string{
			'c': fmt.Sprintf(`{"Names":["/n%s"],"Ports":[{"IP":%q,"PrivatePort":80,"PublicPort":%s,"Type":"tcp"}]}`, port, host, port),
			'v': fmt.Sprintf(`{"Service":{"Address":%q,"Port":%s,"Weights":{"Passing":1}}}`, host, port),
			'a': fmt.Sprintf(`{"metadata":{"name":"s%d"},"addressType":"IPv4","ports":[{"port":%s}],"endpoints":[{"addresses":[%q]}]}`, i, port, host),
		}[q.URL.Path[1]])
	}
	text := "[" + strings.Join(items, ",") + "]"
	if q.URL.Path[1] == 'a' {
		text = fmt.Sprintf(`{"metadata":{"resourceVersion":"%d"},"items":%s}`, r.version, text)
	}
	w.Header().Set("X-Consul-Index", strconv.Itoa(r.version))
	w.Header().Set("Content-Length", strconv.Itoa(len(text)))
	if r.cut {
		r.cut, text = false, text[:len(text)/2]
	}
	fmt.Fprint(w, text)
}

func TestTrafficSurvivesMisbehavingSource(t *testing.T) {
	var nodes []string
	for _, name := range []string{"a", "b", "c", "d"} {
		address, _ := echo(t, name)
		nodes = append(nodes, address)
	}
	r := &registry{changed: make(chan struct{}), nodes: nodes[:3], version: 1}
	server := httptest.NewServer(r)
	t.Cleanup(func() { server.CloseClientConnections(); server.Close() })
	kubeconfig := filepath.Join(t.TempDir(), "config")
	text := fmt.Sprintf("current-context: a\ncontexts: [ { name: a, context: { cluster: a } } ]\nclusters: [ { name: a, cluster: { server: %q } } ]\n", server.URL)
	if err := os.WriteFile(kubeconfig, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	t.Setenv("DOCKER_HOST", "tcp://"+server.Listener.Addr().String())
	t.Setenv("DOCKER_TLS_VERIFY", "")
	t.Setenv("CONSUL_HTTP_ADDR", server.URL)
	t.Setenv("KUBECONFIG", kubeconfig)

	conf := "listeners: { web: { address: \"127.0.0.1:0\" } }\nroutes: [ { key: none, match: { path: /docker }, pool: docker }, { key: none, match: { path: /consul }, pool: consul }, { key: none, pool: kubernetes } ]\n" +
		"pools: { docker: { nodes: \"docker:app=api\" }, consul: { nodes: \"consul:api\" }, kubernetes: { nodes: \"kubernetes:api\" } }\n"
	lb := start(t, conf, testOptions{})
	await := func(when string, want ...string) {
		t.Helper()
		slices.Sort(want)
		lb.await(when, func(s core.Status) bool {
			for _, p := range s.Pools {
				var have []string
				for _, n := range p.Nodes {
					have = append(have, n.Address)
				}
				if slices.Sort(have); !slices.Equal(have, want) {
					return false
				}
			}
			return true
		})
	}
	await("at first", nodes[0], nodes[1], nodes[2])
	var ends atomic.Bool
	var clients sync.WaitGroup
	var requests atomic.Int64
	defer func() { ends.Store(true); clients.Wait() }()
	for _, path := range []string{"/docker", "/consul", "/kubernetes"} {
		c := dial(t, lb.addr("web"))
		clients.Go(func() {
			for ; !ends.Load(); time.Sleep(2 * time.Millisecond) {
				c.ask(path)
				if body, _ := c.answer(); !strings.HasSuffix(body, " "+path) {
					t.Errorf("%s: %s", path, body)
					return
				}
				requests.Add(1)
			}
		})
	}
	r.set(func() { r.nodes = []string{nodes[3], nodes[2], nodes[0], nodes[1]} })
	await("in another order, with a new one", nodes...)
	r.set(func() { r.nodes, r.pause = nodes[1:], time.Second })
	await("slow", nodes[1:]...)
	r.set(func() { r.nodes, r.pause = nil, 0 })
	lb.log.await(0, "node source lost more than half of its nodes")
	await("empty", nodes[1:]...)
	r.set(func() { r.nodes, r.cut = nodes, true })
	await("full again, and cut in the middle", nodes...)
	r.set(func() { r.nodes = nodes[:3] })
	await("one went", nodes[:3]...)
	r.set(func() { r.away = true })
	server.CloseClientConnections()
	lb.await("away", func(s core.Status) bool {
		return !slices.ContainsFunc(s.Pools, func(p core.PoolStatus) bool { return p.Sources[0].SilentSince == nil })
	})
	await("away", nodes[:3]...)
	r.set(func() { r.away, r.nodes = false, nodes[2:] })
	await("back", nodes[2:]...)
	ends.Store(true)
	clients.Wait()
	t.Logf("%d requests", requests.Load())
}
