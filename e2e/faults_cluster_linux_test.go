package e2e

import (
	"context"
	"fmt"
	"net"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"roost/internal/cluster/certs/acmetest"
	"roost/internal/store/dbtest"
	"roost/internal/store/etcdtest"
	"roost/internal/testkit/porttest"
)

// faultConfig has one route for each pool. Only n1 and n4 ever fail, and n2 is never drained, so every pool always has a node.
const faultConfig = `
listeners:
  plain: { address: ":80", debug_header: true }
  secure: { address: ":443", tls: true, debug_header: true }
tls: { acme: { directory: "$directory", ca: "$ca", balancer_key: "$balancerKey", challenge: http-01, names: [ $names ] } }
routes:
  - { match: { path: "/web/{key}" }, key: "{key}", pool: web }
  - { match: { path: "/rooms/{key}" }, key: "{key}", pool: rooms }
  - { match: { path: "/strict/{key}" }, key: "{key}", pool: strict }
  - { match: { path: "/chat/{key}" }, key: "{key}", pool: chat }
  - { match: { path: "/calm/{key}" }, key: "{key}", pool: calm }
  - { match: { path: "/agents/{key}" }, key: "{key}", pool: agents }
  - { match: { path: "/sessions/{key}" }, key: "{key}", pool: sessions }
  - { match: { path: "/tenants/{key}" }, key: "{key}", pool: tenants }
  - { match: { path: /generation$generation }, pool: web }
pools:
  web: { nodes: [ n1=$n1, n2=$n2, n3=$n3 ], $common, keeps: cache, spread: off }
  rooms: { nodes: [ n1=$n1, n2=$n2, n3=$n3 ], $common, keeps: rooms }
  strict: { nodes: [ n1=$n1, n2=$n2, n3=$n3 ], $common, keeps: rooms, strict: true }
  chat: { nodes: [ n2=$n2, n3=$n3 ], $common, keeps: conversations, remember: 1h, spread: off }
  calm: { nodes: [ n2=$n2, n3=$n3 ], $common, keeps: rooms }
  agents: { nodes: [], $common, keeps: rooms }
  sessions: { nodes: [ n2=$n2, n3=$n3, n4=$n4 ], $common, keeps: sessions, new_keys: by_table }
  tenants: { nodes: [ n2=$n2, n3=$n3, n4=$n4 ], $common, keeps: rooms, moves: { when: idle, remember: 12h, grace: $grace } }
gossip: { listen: "$ip:7946", member: $member, key: "$gossipKey", join: [ $join ] }
store: "$store"
`

// faultCluster is three balancers and their surroundings, under load. Only the test's goroutine uses it.
type faultCluster struct {
	t     testing.TB
	limit time.Duration // for the balancers to agree
	round faultRound

	site      *site
	machines  []*faultMachine
	created   int               // number of machines, including replaced ones
	nodes     map[string]string // addresses by name
	fragile   *process          // the node n1
	agents    map[string]*child // by the name of their node
	database  *faultDatabase    // nil without a shared store
	authority *acmetest.Authority

	gossipKey, balancerKey, seeds, logDir string
	names                                 []string // of certificates
	generation                            int      // of the routes

	traffic  *faultTraffic
	operator *faultOperator
	baseline map[string]float64 // of the metrics that reveal leaks
}

type faultDatabase struct {
	url, address string
	stop, start  func()
}

func startFaultDatabase(t testing.TB, store string) *faultDatabase {
	var db faultDatabase
	switch store {
	case "gossip":
		return nil
	case "etcd":
		s := etcdtest.Start(t)
		db = faultDatabase{url: s.URL(), stop: s.Kill, start: func() { s.Restart(); s.Wait() }}
	case "postgres":
		s := dbtest.Start(t, dbtest.PostgreSQL)
		db = faultDatabase{url: s.Database(), stop: s.Stop, start: func() { s.Restart() }}
	default:
		t.Fatalf("unknown store %q; want gossip, etcd or postgres", store)
	}
	db.address = hostInURL(t, db.url)
	return &db
}

func startFaultCluster(t testing.TB, store string, limit time.Duration) *faultCluster {
	c := &faultCluster{t: t, limit: limit, nodes: map[string]string{}, agents: map[string]*child{}, names: []string{firstFaultName}}
	c.site = newSite(t, "client", "nodes", "agents")
	c.database = startFaultDatabase(t, store)
	c.authority = acmetest.Start(t, acmetest.Options{})
	c.gossipKey = gossipKey(t)
	c.balancerKey = gossipKey(t)
	c.seeds = filepath.Join(t.TempDir(), "seeds")
	c.logDir = t.ArtifactDir()
	c.traffic = newFaultTraffic(c)
	c.operator = newFaultOperator(c)

	// The authority validates at any balancer that serves clients.
	validation := listenOn(t, "127.0.0.1:0")
	porttest.Forward(t, validation, func(ctx context.Context) (net.Conn, error) {
		return c.site.hosts["client"].dial(ctx, "tcp", c.traffic.pick().ip+":80")
	})
	c.authority.ValidateAt(validation.Addr().String(), "")

	c.startFragileNode()
	for i, name := range []string{"n2", "n3", "x1", "x2", "a1", "a2", "n4"} {
		ln := c.site.hosts["nodes"].listen(t, 8002+i)
		serveNode(t, ln, echo(name))
		c.nodes[name] = ln.Addr().String()
	}
	for range 3 {
		c.addMachine()
	}
	c.traffic.setTargets(c.machines)
	for _, m := range c.machines {
		m.start()
	}
	for _, m := range c.machines {
		m.awaitReady()
	}
	c.startAgent("a1")
	c.startAgent("a2")
	c.expect("the cluster forms", promptly, c.tablesDiffer)
	c.expect("the first certificate", orderRetryTime, c.certificatesDiffer)
	for key := range faultKeys { // balancers that get a new key at the same moment may choose different nodes at first
		get(t, c.traffic.client, fmt.Sprintf("http://%s/chat/k%d", c.machines[0].ip, key))
	}
	c.checkRepaired()
	for _, m := range c.machines {
		m.backUpDisk()
	}
	c.traffic.start()
	return c
}

func (c *faultCluster) logf(format string, args ...any) {
	c.t.Helper()
	c.t.Logf("%s %s", time.Now().Format("15:04:05.000"), fmt.Sprintf(format, args...))
}

func (c *faultCluster) errorf(format string, args ...any) {
	c.t.Helper()
	c.logf("VIOLATION: "+format, args...)
	c.t.Fail()
}

// addMachine configures a balancer on a new host, and does not start it.
func (c *faultCluster) addMachine() *faultMachine {
	c.created++
	h := c.site.addHost(fmt.Sprint("lb", c.created))
	c.expose(h, hostInURL(c.t, c.authority.Directory))
	if c.database != nil {
		c.expose(h, c.database.address)
	}
	m := newFaultMachine(c.t, h, c.logDir)
	c.machines = append(c.machines, m)
	var seeds strings.Builder
	for _, m := range c.machines {
		fmt.Fprintln(&seeds, m.ip)
	}
	replaceFile(c.t, c.seeds, seeds.String())
	c.configure(m)
	return m
}

func (c *faultCluster) configure(m *faultMachine) {
	values := map[string]string{
		"directory": c.authority.Directory, "ca": c.authority.CAFile, "balancerKey": c.balancerKey, "names": strings.Join(c.names, ", "),
		"generation": fmt.Sprint(c.generation), "n1": c.nodes["n1"], "n2": c.nodes["n2"], "n3": c.nodes["n3"], "n4": c.nodes["n4"],
		"grace": tenantGrace.String(),
		"ip":    m.ip, "member": m.name, "gossipKey": c.gossipKey, "join": fmt.Sprintf("%q", "file:"+c.seeds), "store": "sqlite",
		// A slow start would route differently on each balancer, and idle connections would hide leaks.
		"common": "health: { slow_start: 0s }, limits: { idle_timeout: 2s }",
	}
	if c.database != nil {
		values["join"] = ""
		values["store"] = c.database.url
	}
	replaceFile(c.t, m.config, os.Expand(faultConfig, func(name string) string { return values[name] }))
}

// reload writes all configurations. A paused balancer must notice the change by itself.
func (c *faultCluster) reload() {
	for _, m := range c.machines {
		c.configure(m)
	}
	for _, m := range c.traffic.targets() {
		if status, body := m.api.post(c.t, "/api/v1/reload"); status != http.StatusOK {
			c.errorf("reload of %s: status %d, body %q; want 200", m.name, status, body)
		}
	}
}

func (c *faultCluster) addName() {
	c.names = append(c.names, fmt.Sprintf("name%d.test", len(c.names)))
	c.reload()
}

// startUnderLoad starts a balancer while clients try to connect, and calls ready when /readyz succeeds. Until then it may refuse
// connections, but must serve those that it accepts.
func (c *faultCluster) startUnderLoad(m *faultMachine, ready func()) {
	listening := c.traffic.allow(refusedConnection, m)
	c.traffic.focus(m, func() {
		m.start()
		m.awaitReady()
		listening()
		ready()
	})
}

func (c *faultCluster) startFragileNode() {
	c.fragile = startProcessOn(c.t, "n1", c.site.hosts["nodes"].listen(c.t, 8001))
	c.nodes["n1"] = c.fragile.addr
}

func (c *faultCluster) startAgent(node string) {
	h := c.site.hosts["agents"]
	c.agents[node] = start(c.t, h.command(roostBinary(c.t), "agent", "--pool", "agents", "--nodes", node+"="+c.nodes[node], "--member", "agent-"+node,
		"--gossip", h.ip+":"+portIn(c.nodes[node]), "--join", "file:"+c.seeds, "--gossip-key", c.gossipKey, "--drain", "1s", "--memory", "off",
		"--state", c.t.TempDir()))
}

// leaderFirst returns the machines, beginning with the leader.
func (c *faultCluster) leaderFirst() []*faultMachine {
	leader := string(c.machines[0].api.status(c.t).Members.Leader)
	i := max(0, slices.IndexFunc(c.machines, func(m *faultMachine) bool { return m.name == leader }))
	return slices.Concat(c.machines[i:], c.machines[:i])
}

func (c *faultCluster) peersOf(m *faultMachine) (names []string) {
	for _, other := range c.machines {
		if other != m {
			names = append(names, other.name)
		}
	}
	return names
}

// expose makes a server on the test's loopback interface available at the same address on a host.
func (c *faultCluster) expose(h *host, address string) {
	var ln net.Listener
	h.on(func() { ln = listenOn(c.t, address) })
	porttest.Forward(c.t, ln, func(ctx context.Context) (net.Conn, error) { return new(net.Dialer).DialContext(ctx, "tcp", address) })
}

func hostInURL(t testing.TB, text string) string {
	u, err := url.Parse(text)
	if err != nil {
		t.Fatal(err)
	}
	return u.Host
}
