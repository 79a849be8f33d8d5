package e2e

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"roost/internal/cluster/certs/acmetest"
	"roost/internal/core"
	"roost/internal/store"
	"roost/internal/store/etcdtest"
	"roost/internal/store/stores"
	"roost/internal/testkit/porttest"
	"roost/internal/testkit/waittest"
)

// The functions in this file cause the problems of problemScenarios. Each problem must last for the
// rest of the test, so those that follow from recent traffic are caused repeatedly.

func breakPools(t *testing.T) *balancer {
	var hanging atomic.Bool
	slow := newNode(t, http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		if hanging.Load() {
			<-r.Context().Done()
		}
	}))
	consul := newNode(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch {
		case strings.HasSuffix(r.URL.Path, "/broken"):
			w.WriteHeader(http.StatusInternalServerError)
		case r.URL.Query().Get("index") == "7":
			<-r.Context().Done()
		default:
			w.Header().Set("X-Consul-Index", "7")
			io.WriteString(w, `[{"Node": {"Node": "m1", "Address": "127.0.0.1"}, "Service": {"ID": "i1"}}]`)
		}
	}))
	admin := porttest.Free(t)
	nodes := echoes(t, 2)
	config := files(t.TempDir()).write(t, "roost.yaml", fmt.Appendf(nil, `
admin: { listen: %q, show_keys: all }
listeners: { web: { address: "127.0.0.1:0" } }
routes: [ { pool: slow } ]
pools:
  empty: { nodes: [] }
  dead: { nodes: [ "d1=%s" ] }
  drained: { nodes: [ "n1=%[3]s" ] }
  slow: { nodes: [ "s1=%[4]s" ], health: { probe: /healthz, interval: 2s, timeout: 2s, fall: 100 } }
  found: { nodes: [ "n1=%[3]s", "consul:broken", "consul:portless" ] }
`, admin, porttest.Free(t), nodes[0], slow))
	b := launchCommand(t, exec.Command("env", "CONSUL_HTTP_ADDR="+consul, roostBinary(t), "serve", "-c", config), shortDir(t), admin)
	b.serving(t, 1)
	b.must(t, "nodes", "drain", "n1", "--pool", "drained", "--force")
	b.must(t, "nodes", "add", "gone="+nodes[1], "--pool", "slow")
	b.must(t, "keys", "pin", "/key", "gone", "--pool", "slow")
	b.must(t, "nodes", "rm", "gone", "--pool", "slow")
	b.awaitHealthy(t, "s1")
	hanging.Store(true)
	return b
}

func refuseClients(t *testing.T) *balancer {
	cert, key := expiringPair(t, files(t.TempDir()), "web", 1000*time.Hour)
	b := serveConfig(t, 4, fmt.Sprintf(`
admin: { listen: ADMIN }
listeners:
  web: { address: "127.0.0.1:0", limits: { body: 1B } }
  small: { address: "127.0.0.1:0", limits: { connections: 1 } }
  starved: { address: "127.0.0.1:0" }
  secure: { address: "127.0.0.1:0", tls: { certificates: [ { cert: %q, key: %q } ] } }
routes:
  - { match: { listener: starved }, pool: portless }
  - { match: { path: /keyed }, key: "query:key", on_missing_key: reject, pool: app }
  - { match: { path: /device }, key: { from: "query:id", look_up: "http://%s/groups/{key}" }, pool: app }
  - { match: { path: /ok }, key: path, pool: app }
  - { match: { path: /private }, auth: { pool: portless, path: /check }, respond: 204 }
pools:
  app: { keeps: sessions, nodes: [ %[4]q ] }
  # A source address that the machine lacks fails with EADDRNOTAVAIL, as exhausted ports do.
  portless: { nodes: [ %[4]q ], source: 192.0.2.1 }
`, cert, key, failingNode(t), echoes(t, 1)[0]))
	client := newClient(t, false)
	holder := newClient(t, false)
	url := func(listener, path string) string { return "http://" + b.addrs[listener] + path }
	get(t, holder, url("small", "/ok")) // its idle connection fills the listener
	// This one is rare, because each of the other refusals must be a fifth of the listener's requests.
	repeat(t, 10*time.Second, func() { do(client, http.MethodGet, url("web", "/private"), nil) })
	repeat(t, 200*time.Millisecond, func() {
		do(holder, http.MethodGet, url("small", "/ok"), nil)
		do(client, http.MethodGet, url("small", "/ok"), nil)
		do(client, http.MethodGet, url("starved", "/"), nil)
		do(client, http.MethodGet, url("web", "/nowhere"), nil)
		do(client, http.MethodGet, url("web", "/keyed"), nil)
		do(client, http.MethodGet, url("web", "/device?id=7"), nil)
		do(client, http.MethodPost, url("web", "/ok"), []byte("too large"))
		serialOf(b.addrs["secure"], "web", &tls.Config{RootCAs: x509.NewCertPool()})
	})
	return b
}

func overloadPools(t *testing.T) *balancer {
	arrived := make(chan struct{}, 2)
	node := http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		if r.URL.Query().Has("hold") {
			arrived <- struct{}{}
			<-r.Context().Done()
		}
	})
	b := serveConfig(t, 1, fmt.Sprintf(`
admin: { listen: ADMIN }
listeners: { web: { address: "127.0.0.1:0" } }
routes:
  - { match: { path: /full }, pool: full }
  - { match: { path: /failing }, pool: failing }
  - { match: { path: /busy }, key: "query:key", pool: busy }
pools:
  full: { nodes: [ %q ], limits: { in_flight: 1, head_timeout: 1h }, queue: { length: 0 } }
  failing: { nodes: [ %q ], health: { burst: 0 } }
  busy: { nodes: [ "b1=%[1]s", "b2=%[3]s" ], keeps: cache, spread: false, limits: { in_flight: 1, head_timeout: 1h } }
`, newNode(t, node), failingNode(t), newNode(t, node)))
	client := newClient(t, false)
	hold := func(path string) (release func()) {
		ctx, cancel := context.WithCancel(t.Context())
		done := make(chan struct{})
		go func() { // ends with ctx
			defer close(done)
			req, _ := http.NewRequestWithContext(ctx, http.MethodGet, b.url(path), nil)
			if resp, err := client.Do(req); err == nil {
				resp.Body.Close()
			}
		}()
		select {
		case <-arrived:
		case <-done:
		}
		return func() { cancel(); <-done }
	}
	t.Cleanup(hold("/full?hold"))
	// A key counts as cold only at its first request on the second node, so each round has new keys.
	var round int
	repeat(t, 200*time.Millisecond, func() {
		do(client, http.MethodGet, b.url("/full"), nil)
		do(client, http.MethodGet, b.url("/failing"), nil)
		round++
		visit := func() {
			for i := range 20 {
				do(client, http.MethodGet, b.url(fmt.Sprintf("/busy?key=%d-%d", round, i)), nil)
			}
		}
		visit()
		defer hold("/busy?key=held&hold")()
		visit()
	})
	return b
}

func breakFilesAndPrograms(t *testing.T) *balancer {
	dir := files(t.TempDir())
	admin := porttest.Free(t)
	var certificates []string
	for name, left := range map[string]time.Duration{"expired": -time.Minute, "expiring": 48 * time.Hour, "valid": 1000 * time.Hour} {
		cert, key := expiringPair(t, dir, name, left)
		certificates = append(certificates, fmt.Sprintf("{ cert: %q, key: %q }", cert, key))
	}
	dir.write(t, "hosts.tmpl", []byte("hosts\n"))
	dir.write(t, "users", nil)
	admins := dir.write(t, "admins", []byte("# none yet\n"))
	b := launch(t, 1, admin, "-c", dir.write(t, "roost.yaml", fmt.Appendf(nil, `
admin: { listen: %q }
listeners:
  secure: { address: "127.0.0.1:0", tls: { certificates: [ %s ] } }
  crash: { address: %q, service: crash }
services: { crash: { command: [ sh, -c, "exit 3" ], port: 3000, instances: 1 } }
render: { hosts: { file: hosts, template: hosts.tmpl, listeners: [], test: [ "false" ], reload: [ "true" ] } }
routes: [ { match: { path: /admin }, auth: { users: admins } }, { auth: { users: users } } ]
pools: { app: { nodes: [ "n1=%s" ] } }
`, admin, strings.Join(certificates, ", "), porttest.Free(t), echoes(t, 1)[0])))
	t.Cleanup(func() { b.term(t) }) // also ends the supervisor
	dir.write(t, "roost.yaml", []byte("nonsense: true"))
	dir.write(t, "valid.pem", []byte("no certificate"))
	dir.write(t, "users", []byte("ann:{SHA}qUqP5cyxm6YcTAhz05Hph5gvu9M="))
	waittest.For(t, "the users are watched", func() bool { return len(b.status(t).UsersProblems) > 0 })
	truncated, err := os.Create(admins)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { truncated.Close() })
	db := openDB(t, filepath.Join(b.state, "roost.db"))
	defer db.Close()
	waittest.Until(t, func() string {
		if _, err := db.Exec("UPDATE roost_store SET version = version + 1"); err != nil {
			return err.Error() // locked by the balancer
		}
		return ""
	})
	b.roost(t, "nodes", "weight", "n1", "2")
	return b
}

func disturbGroups(t *testing.T) *balancer {
	var refusing atomic.Bool
	serving := newNode(t, http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		if refusing.Load() {
			w.WriteHeader(http.StatusServiceUnavailable)
		}
	}))
	full := newNode(t, http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { io.WriteString(w, `{"memory": 0.8}`) }))
	dir := files(t.TempDir())
	admin := porttest.Free(t)
	nodes := echoes(t, 2)
	doomed := startProcess(t, "w1", "127.0.0.1:0")
	config := func(splitMoves string) string {
		return dir.write(t, "roost.yaml", fmt.Appendf(nil, `
admin: { listen: %q }
listeners:
  waiting: { address: "127.0.0.1:0", protocol: tcp }
  serving: { address: "127.0.0.1:0", protocol: tcp }
  split: { address: "127.0.0.1:0", protocol: tcp }
  uneven: { address: "127.0.0.1:0", protocol: tcp }
routes:
  - { match: { listener: waiting }, pool: waiting }
  - { match: { listener: serving }, pool: serving }
  - { match: { listener: split }, pool: split }
  - { match: { listener: uneven }, pool: uneven, key: 'bytes_until:\n' }
pools:
  waiting: { keeps: rooms, nodes: [ "w1=%[4]s" ], moves: { grace: 1h } }
  serving: { keeps: rooms, nodes: [ "v1=%[5]s" ], health: { probe: /healthz } }
  full: { keeps: rooms, nodes: [ "f1=%[6]s" ], moves: when_needed, health: { probe: /healthz } }
  split: { keeps: rooms, nodes: [ "s1=%[2]s", "s2=%[3]s" ], moves: { %[7]s } }
  uneven: { keeps: rooms, nodes: [ "u1=%[2]s" ] }
`, admin, nodes[0], nodes[1], doomed.addr, serving, full, splitMoves))
	}
	b := launch(t, 4, admin, "-c", config("every: off"))
	b.must(t, "keys", "pin", "127.0.0.1", "s1", "--pool", "split")
	b.awaitHealthy(t, "w1", "v1", "s1", "s2", "u1")
	for listener, n := range map[string]int{"waiting": 1, "serving": 1, "split": 200} {
		for range n {
			openThrough(t, b.addrs[listener])
		}
	}
	for i := range 30 {
		openPathThrough(t, b.addrs["uneven"], fmt.Sprint("/room", i))
	}
	waittest.Until(t, func() string {
		for _, p := range b.status(t).Pools {
			if p.ID != "full" && (p.Moves == nil || p.Moves.Connections == 0) {
				return fmt.Sprintf("pool %s has not counted its connections", p.ID)
			}
		}
		return ""
	})
	config("every: off, rate: 1/s") // only now, since it also limits new connections
	b.must(t, "reload")
	b.must(t, "keys", "pin", "127.0.0.1", "s2", "--pool", "split")
	openThrough(t, b.addrs["split"])
	b.must(t, "rebalance", "stop", "--pool", "full")
	b.must(t, "nodes", "add", "u2="+nodes[1], "--pool", "uneven")
	doomed.kill()
	refusing.Store(true)
	return b
}

func misconfigureAgents(t *testing.T) *balancer {
	dir := files(t.TempDir())
	node := echoes(t, 1)[0]
	cert, key := expiringPair(t, dir, "web", 1000*time.Hour)
	m := newMember(t, "lb1", "", freePorts(t, 3))
	m.key, m.join = gossipKey(t), []string{"exec:false", "file:" + dir.write(t, "seeds", []byte("not/a/host\n"))}
	m.config = strings.Replace(announcingConfig, "debug_header: true", fmt.Sprintf("tls: { certificates: [ { cert: %q, key: %q } ] }", cert, key), 1)
	boot(t, m)
	a := startLocalAgent(t, "app1", m, "--nodes", node, "--pool", "typo")
	a.put(t, "ill", "domains: ill.example.com, port: %s", portIn(porttest.Free(t)))
	a.put(t, "admin", "domains: admin.example.net, port: %s", portIn(node))
	startLocalAgent(t, "twin", m)
	startLocalAgent(t, "twin", m)
	return m.balancer
}

func loseMajority(t *testing.T) *balancer { return loseOtherVoters(t, 3) }

func losePartner(t *testing.T) *balancer { return loseOtherVoters(t, 2) }

// loseOtherVoters returns the only survivor of a cluster with strict owners.
func loseOtherVoters(t *testing.T, voters int) *balancer {
	ms := newMembers(t, "sqlite", nodeList(echoes(t, 1)...))[:voters]
	for _, m := range ms {
		m.config = strings.Replace(memberConfig, "health: { probe: /healthz }", "keeps: rooms\n    strict: true", 1)
	}
	boot(t, ms...)
	agree(t, ms)
	waittest.Until(t, func() string {
		for _, m := range ms[0].status(t).Members.Members {
			if !m.Voter {
				return fmt.Sprintf("%s is not a voter yet", m.ID)
			}
		}
		return ""
	})
	for _, m := range ms[1:] {
		m.kill()
	}
	return ms[0].balancer
}

// rejectEdits returns a balancer that rejects the edits of its peer.
func rejectEdits(t *testing.T) *balancer {
	ms := membersWithFutureEdit(t)[:2]
	boot(t, ms...)
	return ms[1].balancer
}

// blockUDP starts two balancers. The second advertises a port that forwards only TCP.
func blockUDP(t *testing.T) *balancer {
	ms := newMembers(t, "sqlite", nodeList(echoes(t, 1)...))[:2]
	forwarder := serveConfig(t, 1, fmt.Sprintf(`
admin: { listen: ADMIN }
listeners: { gossip: { address: "127.0.0.1:0", protocol: tcp } }
pools: { lb2: { nodes: [ %q ] } }
`, ms[1].gossip))
	ms[0].join = nil
	ms[1].advertise = forwarder.status(t).Listeners[0].Address
	boot(t, ms...)
	return ms[0].balancer
}

// cutOffNode starts two balancers, and a node that ignores the health checks of the first.
func cutOffNode(t *testing.T) *balancer {
	node := newNode(t, http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		if r.Host == "lb1" {
			<-r.Context().Done()
		}
	}))
	ms := newMembers(t, "sqlite", nodeList(node))[:2]
	for _, m := range ms {
		m.config = strings.Replace(memberConfig, "probe: /healthz }", "probe: /healthz, host: "+m.name+" }\n    keeps: rooms", 1)
	}
	ms[1].more = `routes: [ { key: "query:room" } ]`
	boot(t, ms...)
	return ms[0].balancer
}

// stopAuthority starts a balancer that has two names, and may place one order with an authority that
// is down.
func stopAuthority(t *testing.T) *balancer {
	// Only an order that reaches the authority counts against the hourly limit.
	authority := acmetest.Start(t, acmetest.Options{Wrap: func(pebble http.Handler) http.Handler {
		mux := http.NewServeMux()
		mux.Handle("/", pebble)
		mux.HandleFunc("/order-plz", func(w http.ResponseWriter, _ *http.Request) {
			http.Error(w, "down for maintenance", http.StatusInternalServerError)
		})
		return mux
	}})
	return serveConfig(t, 1, fmt.Sprintf(`
admin: { listen: ADMIN }
listeners: { web: { address: "127.0.0.1:0", tls: { acme: { names: [ a.test, b.test ], directory: %q, ca: %q, orders_per_hour: 1 } } } }
pools: { app: { nodes: [ "n1=%s" ] } }
`, authority.Directory, authority.CAFile, echoes(t, 1)[0]))
}

// isolateCertificates starts two balancers that have no balancer_key, and a file in place of their
// directory of certificates. It returns the first that has tried to order.
func isolateCertificates(t *testing.T) (leader *balancer) {
	ms := newMembers(t, "sqlite", nodeList(echoes(t, 1)...))[:2]
	for _, m := range ms {
		m.config = strings.Replace(memberConfig, "debug_header: true", `tls: { acme: { names: a.test, directory: "https://`+porttest.Free(t)+`/" } }`, 1)
		files(m.state).write(t, "certificates", nil)
	}
	boot(t, ms...)
	waittest.Until(t, func() string {
		for _, m := range ms {
			if m.status(t).ACME.SaveError != "" {
				leader = m.balancer
				return ""
			}
		}
		return "no balancer has tried to save a certificate"
	})
	return leader
}

// withholdLease returns a balancer whose store is leased to a process that it does not reach. Its only peer has another store.
func withholdLease(t *testing.T) *balancer {
	ms := newMembers(t, "sqlite", nodeList(echoes(t, 1)...))[:2]
	ms[0].store = etcdtest.Start(t).URL()
	s, err := stores.Open(t.Context(), ms[0].store)
	if err != nil {
		t.Fatal(err)
	}
	defer s.Close()
	if _, err := s.AcquireLease(t.Context(), store.LeaseRequest{By: core.Incarnation{1}, TTL: 10 * time.Minute}); err != nil {
		t.Fatal(err)
	}
	boot(t, ms[1])
	agree(t, ms[1:])
	boot(t, ms[0])
	return ms[0].balancer
}

// fillStateDisk returns a balancer that cannot save a session.
func fillStateDisk(t *testing.T) *balancer {
	state, setFull := smallDisk(t)
	admin := porttest.Free(t)
	b := launchIn(t, 1, state, admin, "--admin", admin, "--listen", "127.0.0.1:0", "--store", "memory", "--keeps", "sessions", "--key", "path",
		"--nodes", nodeList(echoes(t, 1)...))
	setFull(true)
	get(t, newClient(t, false), b.url("/session"))
	return b
}

func beginShutdown(t *testing.T) *balancer {
	admin := porttest.Free(t)
	b := launch(t, 1, admin, "-c", files(t.TempDir()).write(t, "roost.yaml", fmt.Appendf(nil, `
admin: { listen: %q }
listeners: { raw: { address: "127.0.0.1:0", protocol: tcp } }
pools: { app: { nodes: [ %q ] } }
`, admin, echoes(t, 1)[0])), "--drain", "1h")
	openThrough(t, b.addr)
	b.signal(t, syscall.SIGTERM)
	return b
}

func awaitMissingStore(t *testing.T) *balancer {
	m := newMember(t, "lb1", nodeList(echoes(t, 1)...), freePorts(t, 3))
	m.store = "etcd://" + porttest.Free(t)
	m.begin(t)
	waittest.Until(t, func() string {
		_, stderr, _ := m.roost(t, "status")
		return stderr
	})
	return m.balancer
}

// repeat calls f at intervals until the test ends.
func repeat(t *testing.T, interval time.Duration, f func()) {
	var running sync.WaitGroup
	t.Cleanup(running.Wait)
	running.Go(func() {
		tick := time.NewTicker(interval)
		defer tick.Stop()
		for t.Context().Err() == nil {
			f()
			select {
			case <-tick.C:
			case <-t.Context().Done():
			}
		}
	})
}

// failingNode starts a server that responds with status 500, and returns its address.
func failingNode(t *testing.T) string {
	return newNode(t, http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(http.StatusInternalServerError) }))
}

// openThrough connects to an HTTP node through a TCP listener, and keeps the connection open until
// the node closes it or the test ends.
func openThrough(t *testing.T, listener string) {
	t.Helper()
	openPathThrough(t, listener, "/")
}

func openPathThrough(t *testing.T, listener, path string) {
	t.Helper()
	conn, err := net.DialTimeout("tcp", listener, patience)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { conn.Close() })
	conn.SetDeadline(time.Now().Add(patience))
	io.WriteString(conn, "GET "+path+" HTTP/1.1\r\nHost: node\r\n\r\n")
	if _, err := conn.Read(make([]byte, 1)); err != nil {
		t.Fatal(err)
	}
	conn.SetDeadline(time.Time{})
	go func() { // ends with the connection
		io.Copy(io.Discard, conn)
		conn.Close()
	}()
}

// awaitHealthy waits until the nodes have passed a health check.
func (b *balancer) awaitHealthy(t *testing.T, nodes ...string) {
	t.Helper()
	waittest.Until(t, func() string {
		for _, id := range nodes {
			if n := b.nodeStatus(t, id); n.Health != "healthy" {
				return fmt.Sprintf("node %s is %s, want well: %s", id, n.Health, n.Reason)
			}
		}
		return ""
	})
}

func breakKey(t *testing.T) *balancer {
	return callFunctions(t, 0, func(r *http.Request) bool { return r.URL.Path == "/0" })
}

func halfBreakNode(t *testing.T) *balancer {
	var calls atomic.Int64
	return callFunctions(t, 3, func(*http.Request) bool { return calls.Add(1)%3 != 0 })
}

// callFunctions keeps requesting many keys from a pool of good nodes and the node n1, which responds
// with 500 if fails returns true.
func callFunctions(t *testing.T, good int, fails func(*http.Request) bool) *balancer {
	nodes := fmt.Sprintf(`"n1=%s"`, newNode(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if fails(r) {
			w.WriteHeader(http.StatusInternalServerError)
		}
	})))
	for _, address := range echoes(t, good) {
		nodes += fmt.Sprintf(", %q", address)
	}
	b := serveConfig(t, 1, fmt.Sprintf(`
admin: { listen: ADMIN }
listeners: { web: { address: "127.0.0.1:0" } }
pools: { fn: { nodes: [ %s ] } }
`, nodes))
	client := newClient(t, false)
	repeat(t, 500*time.Millisecond, func() {
		for key := range 25 * (good + 1) {
			do(client, http.MethodGet, b.url(fmt.Sprint("/", key)), nil)
		}
	})
	return b
}

func returnDrainedNode(t *testing.T) *balancer {
	dir := files(t.TempDir())
	admin := porttest.Free(t)
	nodes := echoes(t, 2)
	configure := func(nodes ...string) string {
		return dir.write(t, "roost.yaml", fmt.Appendf(nil, `
admin: { listen: %q }
listeners: { web: { address: "127.0.0.1:0" } }
pools: { app: { nodes: [ %s ] } }
`, admin, nodeList(nodes...)))
	}
	b := launch(t, 1, admin, "-c", configure(nodes...))
	b.must(t, "nodes", "drain", "n2")
	for _, listed := range [][]string{nodes[:1], nodes} {
		configure(listed...)
		b.must(t, "reload")
	}
	return b
}
