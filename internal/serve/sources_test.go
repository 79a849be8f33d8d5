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
	"roost/internal/testkit/porttest"
	"roost/internal/testkit/waittest"
)

// zone is a DNS server that lists nodes as the SRV records of one service.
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
	started := make(chan struct{})
	ended := make(chan struct{})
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
		m.Answer = append(m.Answer, srv)
		m.Extra = append(m.Extra, a)
	}
	w.WriteMsg(m)
}

func TestDNSNodesChangeUnderLoad(t *testing.T) {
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
	s := lb.await("the pool has nodes a and b", nodes("a.internal b.internal"))
	if n := s.Pools[0].Nodes[0]; n.Address != a || strings.Join(n.Sources, " ") != source {
		t.Errorf("first node = %+v, want address %s and source %s", n, a, source)
	}

	var ends atomic.Bool
	var clients sync.WaitGroup
	client := dial(t, lb.addr("web"))
	clients.Go(func() {
		for i := 0; !ends.Load(); i++ {
			client.send(fmt.Sprintf("/%d", i))
			if body, _ := client.receive(); !strings.HasSuffix(body, fmt.Sprintf(" /%d", i)) {
				t.Errorf("body for /%d = %q, want a node's response for that path", i, body)
				return
			}
		}
	})
	z.set(map[string]string{"b": b, "c": c})
	lb.await("the pool has nodes b and c", nodes("b.internal c.internal"))
	z.stop()
	s = lb.await("the source is reported as silent", func(s core.Status) bool { return s.Pools[0].Sources[0].SilentSince != nil })
	if from := s.Pools[0].Sources[0]; !nodes("b.internal c.internal")(s) || from.Nodes != 2 || from.Problem == "" {
		t.Errorf("pool status without DNS = %+v, want nodes b and c, and a source with 2 nodes and a problem", s.Pools[0])
	}
	lb.write(fmt.Sprintf(conf, a)) // the pool must never be empty during this reload
	if r := lb.reloaded(); !strings.Contains(strings.Join(r.Changes, "\n"), "pool api: nodes from srv:_http._tcp.api.internal") {
		t.Errorf("reload changes = %q, want one about the nodes from the SRV source", r.Changes)
	}
	lb.await("the pool has only the configured node", nodes(a))
	ends.Store(true)
	clients.Wait()
	if err := lb.end(); err != nil {
		t.Fatal(err)
	}
}

// Control rejects some configurations that package config cannot check, such as one with too many nodes.
func TestSourcesKeepRunningAfterRefusedReload(t *testing.T) {
	t.Parallel()
	z := newZone(t)
	z.set(map[string]string{"a": "127.0.0.1:1"})
	conf := "listeners: { web: { address: \"127.0.0.1:0\" } }\npools: { api: { nodes: [ %q ] } }\n"
	lb := start(t, fmt.Sprintf(conf, "srv:_http._tcp.api.internal?server="+z.address), testOptions{})
	lb.write(fmt.Sprintf(conf, "127.0.0.1:2"))
	load := lb.o.Load
	lb.o.Load = func(f config.Filter) (*core.Config, config.Diagnostics, error) {
		cfg, diags, err := load(f)
		cfg.Pools = append(cfg.Pools, cfg.Pools[0])
		return cfg, diags, err
	}
	if r := lb.Reload(t.Context(), "api", false); r.OK || !strings.Contains(r.Errors[0].Message, "given twice") {
		t.Fatalf("reload with a duplicate pool = %+v, want a \"given twice\" error", r)
	}
	z.set(map[string]string{"b": "127.0.0.1:3"})
	lb.await("the pool follows the old source to node b", func(s core.Status) bool {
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
		t.Errorf("body of the first request = %q, want \"a /x\"", body)
	}
	if err := lb.end(); err != nil {
		t.Fatal(err)
	}
	z.stop()
	lb = start(t, conf, testOptions{})
	if body, _ := dial(t, lb.addr("web")).get("/x"); body != "a /x" {
		t.Errorf("body after a restart without DNS = %q, want \"a /x\"", body)
	}
}

// registry is a fake Docker, Consul and Kubernetes API in one server, with injectable faults.
type registry struct {
	mu      sync.Mutex
	changed chan struct{}
	nodes   []string // addresses
	version int      // incremented by each change
	pause   time.Duration
	cut     bool // truncates the next list
	away    bool
	// If gate is not nil, a Consul query without an index sets gated, and waits until gate is closed.
	gate  chan struct{}
	gated atomic.Bool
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
	pause := r.pause
	away := r.away
	gate := r.gate
	r.mu.Unlock()
	if away {
		panic(http.ErrAbortHandler)
	}
	time.Sleep(pause)
	after, _ := strconv.Atoi(q.FormValue("index") + q.FormValue("resourceVersion"))
	isFreshConsulQuery := strings.HasPrefix(q.URL.Path, "/v1/") && after == 0
	if gate != nil && isFreshConsulQuery {
		r.gated.Store(true)
		select {
		case <-gate:
		case <-q.Context().Done():
			return
		}
	}
	streams := q.FormValue("watch") != "" || q.URL.Path == "/events"
	for streams || after > 0 {
		r.mu.Lock()
		version := r.version
		changed := r.changed
		away := r.away
		r.mu.Unlock()
		switch {
		case away:
			panic(http.ErrAbortHandler)
		case q.URL.Path == "/events":
			fmt.Fprintln(w, `{"Type":"container","Action":"start"}`)
		case version != after && streams: // the resource version has expired
			fmt.Fprint(w, `{"type":"ERROR","object":{"code":410}}`)
			return
		case version != after:
			streams = false
			after = 0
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
		r.cut = false
		text = text[:len(text)/2]
	}
	fmt.Fprint(w, text)
}

// startWithRegistry runs a balancer with the pools docker, consul and kubernetes, which follow one registry
// and serve the path of their name. It returns once all pools have the nodes.
func startWithRegistry(t *testing.T, nodes ...string) (*testBalancer, *registry, *httptest.Server) {
	t.Helper()
	r := &registry{changed: make(chan struct{}), nodes: nodes, version: 1}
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
	lb.awaitNodesInAllPools("at startup", nodes...)
	return lb, r, server
}

// addressesIn returns the sorted addresses of a pool's nodes.
func addressesIn(s core.Status, pool core.PoolID) (addresses []string) {
	i := slices.IndexFunc(s.Pools, func(p core.PoolStatus) bool { return p.ID == pool })
	for _, n := range s.Pools[i].Nodes {
		addresses = append(addresses, n.Address)
	}
	slices.Sort(addresses)
	return addresses
}

func (lb *testBalancer) awaitNodesInAllPools(when string, addresses ...string) {
	lb.t.Helper()
	want := slices.Sorted(slices.Values(addresses))
	lb.await(fmt.Sprintf("all pools have the nodes %v %s", want, when), func(s core.Status) bool {
		return !slices.ContainsFunc(s.Pools, func(p core.PoolStatus) bool { return !slices.Equal(addressesIn(s, p.ID), want) })
	})
}

func TestOnlyConsulMustConfirmAnEmptyList(t *testing.T) {
	node, _ := echo(t, "a")
	lb, r, _ := startWithRegistry(t, node)
	gate := make(chan struct{})
	r.set(func() {
		r.nodes = nil
		r.gate = gate
	})
	lb.await("the pools of Docker and Kubernetes are empty", func(s core.Status) bool {
		return len(addressesIn(s, "docker")) == 0 && len(addressesIn(s, "kubernetes")) == 0
	})

	waittest.For(t, "Consul gets a second query", r.gated.Load)
	if got := addressesIn(lb.Status(), "consul"); !slices.Equal(got, []string{node}) {
		t.Fatalf("before the second response, Consul's pool has the nodes %v, want %s", got, node)
	}
	if body, _ := dial(t, lb.addr("web")).get("/consul"); body != "a /consul" {
		t.Errorf("body before the second response = %q, want \"a /consul\"", body)
	}
	close(gate)
	lb.awaitNodesInAllPools("after Consul has confirmed the empty list")
}

func TestTrafficSurvivesMisbehavingSource(t *testing.T) {
	var nodes []string
	for _, name := range []string{"a", "b", "c", "d"} {
		address, _ := echo(t, name)
		nodes = append(nodes, address)
	}
	lb, r, server := startWithRegistry(t, nodes[:3]...)
	await := lb.awaitNodesInAllPools
	var ends atomic.Bool
	var clients sync.WaitGroup
	var requests atomic.Int64
	defer func() { ends.Store(true); clients.Wait() }()
	for _, path := range []string{"/docker", "/consul", "/kubernetes"} {
		c := dial(t, lb.addr("web"))
		clients.Go(func() {
			for ; !ends.Load(); time.Sleep(2 * time.Millisecond) {
				c.send(path)
				if body, _ := c.receive(); !strings.HasSuffix(body, " "+path) {
					t.Errorf("body for %s = %q, want a node's response for that path", path, body)
					return
				}
				requests.Add(1)
			}
		})
	}
	r.set(func() { r.nodes = []string{nodes[3], nodes[2], nodes[0], nodes[1]} })
	await("after a reordered list with a new node", nodes...)
	r.set(func() {
		r.nodes = nodes[1:]
		r.pause = time.Second
	})
	await("after a slow response", nodes[1:]...)
	r.set(func() {
		r.nodes = nodes
		r.pause = 0
		r.cut = true
	})
	await("after a truncated response", nodes...)
	r.set(func() { r.nodes = nodes[:3] })
	await("after a node was removed", nodes[:3]...)
	r.set(func() { r.away = true })
	server.CloseClientConnections()
	lb.await("all sources are reported as silent", func(s core.Status) bool {
		return !slices.ContainsFunc(s.Pools, func(p core.PoolStatus) bool { return p.Sources[0].SilentSince == nil })
	})
	await("while the sources are down", nodes[:3]...)
	r.set(func() {
		r.away = false
		r.nodes = nodes[2:]
	})
	await("after the sources recovered", nodes[2:]...)
	ends.Store(true)
	clients.Wait()
	t.Logf("%d requests", requests.Load())
}
