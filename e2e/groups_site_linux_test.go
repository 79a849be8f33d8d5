package e2e

import (
	"cmp"
	"crypto/rand"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"roost/internal/admin/api"
	"roost/internal/core"
	"roost/internal/testkit/waittest"
)

// groupsConfig takes the arguments of memberConfig. The last one adds settings to the pool.
const groupsConfig = `
listeners:
  web: { address: "%s" }
  mqtt: { address: ":1883", protocol: tcp }
  meters: { address: ":7000", protocol: tcp }
routes:
  - { match: { listener: mqtt }, key: { from: "mqtt:username", regex: "^([^/]+)/" }, pool: default, port: mqtt, AUTO }
  - { match: { listener: web, path: /mqtt }, key: { from: "mqtt:username", regex: "^([^/]+)/" }, pool: default, port: mqttws, AUTO }
  - { match: { listener: web, path: "/orgs/{org}/ws" }, key: "{org}", pool: default, port: web, AUTO }
  - { match: { listener: meters }, key: { from: 'bytes_until:\n', regex: "^([^-]+)-" }, pool: default, port: meters, TEXT }
gossip: %[3]s
store: "%[4]s"
admin: { listen: "%[5]s" }
pools:
  default:
    nodes: [ %[2]s ]
    ports: { mqtt: 1884, mqttws: 8084, web: 8081, meters: 7001 }
%[6]s`

const mosquittoConfig = `
listener 1884 0.0.0.0
listener 8084
protocol websockets
socket_domain ipv4
allow_anonymous true
`

const (
	moveRate    = 500         // connections a second to one node
	clientDelay = time.Second // the clients' reconnect delay
)

// Kinds of clients. The Go clients use a line protocol, coder/websocket and autopaho. The others are MQTT.js (3.1.1, 5 and
// WebSocket) and mosquitto_sub.
const (
	goClients  = "meter app paho"
	allClients = goClients + " js4 js5 jsws sub"
)

// mqttJS returns the path of the script that runs MQTT.js clients. Its packages are installed once for all tests.
func mqttJS(t testing.TB) string {
	t.Helper()
	return filepath.Join(shared(t, "mqtt-js", func(dir string) { npmInstall(t, "mqtt-js", dir) }), "clients.mjs")
}

// deviceSite has one host for all clients, and others for balancers and servers.
type deviceSite struct {
	*site
	ledger
	root testing.TB // programs live as long as this test

	program string // the binary of the Go clients and servers
	members []*member
	entries []string             // the addresses that clients connect to, one for each balancer
	servers map[string][]*child  // the running servers, by node
	brokers map[string]string    // mosquitto's configuration by node; others run mochi-mqtt
	inputs  map[string]io.Writer // standard input of the client programs, by language
	role    string               // mode of the client programs: "clients", or "followers" to follow redirects
	web     *http.Client
}

// newDeviceSite creates the hosts, without starting any program.
func newDeviceSite(t testing.TB, hosts ...string) *deviceSite {
	t.Helper()
	s := &deviceSite{site: newSite(t, append(hosts, "clients")...), ledger: ledger{devices: map[string]*device{}}, root: t,
		servers: map[string][]*child{}, brokers: map[string]string{}, inputs: map[string]io.Writer{}, role: "clients"}
	s.program = built(t, "devices", "testdata/devices")
	s.web = &http.Client{Timeout: patience, Transport: &http.Transport{DialContext: s.hosts["clients"].dial, DisableKeepAlives: true}}
	return s
}

// groupsSetup holds the options of startGroups.
type groupsSetup struct {
	nodes, spares int  // nodes are in the pool; spares run outside it
	mosquitto     bool // on n1, n3 and so on
	owner, health string
	when          string // moves.when; "" for the default
	grace         time.Duration
	auto, text    string // additional settings for the MQTT and WebSocket routes, and for the meters' route
}

// startGroups starts the balancers lb1 to lb3 in front of the nodes n1, n2 and so on.
func startGroups(t testing.TB, setup groupsSetup) *deviceSite {
	t.Helper()
	balancers := []string{"lb1", "lb2", "lb3"}
	nodes := []string{}
	for i := range setup.nodes + setup.spares {
		nodes = append(nodes, fmt.Sprintf("n%d", i+1))
	}
	s := newDeviceSite(t, slices.Concat(balancers, nodes)...)
	var addrs []string
	for i, node := range nodes {
		if setup.mosquitto && i%2 == 0 {
			s.brokers[node] = mosquittoConfig
		}
		s.startServer(t, node)
		addrs = append(addrs, s.hosts[node].ip+":1884")
	}
	moves := fmt.Sprintf("rate: %d/s, grace: %v", moveRate, setup.grace)
	if setup.when != "" {
		moves += ", when: " + setup.when
	}
	s.addMembers(t, balancers)
	for _, m := range s.members {
		m.web, m.nodes = ":8080", nodeList(addrs[:setup.nodes]...)
		m.config = strings.NewReplacer("AUTO", setup.auto, "TEXT", setup.text).Replace(groupsConfig)
		m.more = fmt.Sprintf("    keeps: rooms\n    strict: %t\n    health: { %s }\n    moves: { %s }\n",
			setup.owner == "strict", cmp.Or(setup.health, "probe: mqtt, port: mqtt"), moves)
	}
	boot(t, s.members...)
	s.awaitCluster(t)
	return s
}

// addMembers creates balancers without starting them. Each has a second address for clients, which another can take over.
func (s *deviceSite) addMembers(t testing.TB, names []string) {
	s.members = membersOn(t, s.site, names, nil)
	for i, name := range names {
		s.entries = append(s.entries, fmt.Sprintf("10.77.0.%d", 101+i))
		s.run("ip", "-n", s.hosts[name].ns, "addr", "add", s.entries[i]+"/24", "dev", "eth0")
	}
}

// moveEntry moves a balancer's client address to another host, as keepalived would after a failure.
func (s *deviceSite) moveEntry(i int, from, to string) {
	s.run("ip", "-n", s.hosts[to].ns, "addr", "add", s.entries[i]+"/24", "dev", "eth0")
	s.run("ip", "-n", s.hosts[from].ns, "addr", "del", s.entries[i]+"/24", "dev", "eth0")
	s.run("ip", "-n", s.hosts["clients"].ns, "neigh", "flush", "to", s.entries[i])
}

// awaitCluster waits until the balancers agree, and report all nodes as healthy.
func (s *deviceSite) awaitCluster(t testing.TB) {
	t.Helper()
	agree(t, s.members)
	waittest.Until(t, func() string {
		for _, m := range s.members {
			for _, n := range m.status(t).Pools[0].Nodes {
				if n.Health != "healthy" {
					return fmt.Sprintf("%s has the verdict %q for node %s (%s), want well", m.name, n.Health, n.ID, n.Reason)
				}
			}
		}
		return ""
	})
}

func (s *deviceSite) startServer(t testing.TB, node string) {
	t.Helper()
	h := s.hosts[node]
	commands := []*exec.Cmd{h.command(s.program, "server", "mochi")}
	if config := s.brokers[node]; config != "" {
		file := fileWith(s.root, config+"user root\nlog_timestamp false\n") // as another user it would outlive the test binary
		commands = []*exec.Cmd{h.command(s.program, "server"), h.command("sh", "-c", `exec "$0" -c "$1" 2>&1`, program(t, "mosquitto"), file)}
	}
	for _, cmd := range commands {
		cmd.Stdout = &lineWriter{take: func(line string) { s.recordServerLine(node, line) }}
		s.servers[node] = append(s.servers[node], start(s.root, cmd))
	}
	for _, port := range []string{":1884", ":8081"} {
		waittest.Until(t, func() string {
			conn, err := h.dial(t.Context(), "tcp", h.ip+port)
			if err != nil {
				return err.Error()
			}
			conn.Close()
			return ""
		})
	}
}

func (s *deviceSite) killServer(node string) {
	for _, c := range slices.Backward(s.servers[node]) {
		c.kill()
	}
	delete(s.servers, node)
	s.endStays(node)
}

func groupNames(from, to int) (groups []string) {
	for i := from; i < to; i++ {
		groups = append(groups, fmt.Sprintf("org%d", i))
	}
	return groups
}

// evenGroups returns group names such that every node of the pool is home to the given number of them.
func (s *deviceSite) evenGroups(t testing.TB, each int) (groups []string) {
	t.Helper()
	wanted := each * len(s.members[0].status(t).Pools[0].Nodes)
	counts := map[string]int{}
	for _, group := range groupNames(0, 20*wanted) {
		var at api.Key
		if err := json.Unmarshal([]byte(s.members[0].keyAt(t, group)), &at); err != nil || len(at.Homes) == 0 {
			t.Fatalf("look up group %s: homes %v, error %v; want at least one home", group, at.Homes, err)
		}
		counts[string(at.Homes[0])]++
		if counts[string(at.Homes[0])] <= each {
			groups = append(groups, group)
		}
		if len(groups) == wanted {
			return groups
		}
	}
	t.Fatalf("groups by home node = %v, want at least %d on each node", counts, each)
	return nil
}

// startDevices adds size clients to each group, spread over the given kinds and all balancers.
func (s *deviceSite) startDevices(t testing.TB, groups []string, size int, kinds string) {
	t.Helper()
	all := strings.Fields(kinds)
	serial := len(s.roll())
	tick := time.NewTicker(time.Duration(size) * time.Second / (2 * moveRate))
	defer tick.Stop()
	for g, group := range groups {
		<-tick.C
		for i := range size {
			serial++
			kind := all[i%len(all)]
			s.startDevice(t, kind, device{name: fmt.Sprintf("%s-%s-%d", group, kind, serial), group: group, balancer: (g + i) % len(s.entries)})
		}
	}
}

func (s *deviceSite) startDevice(t testing.TB, kind string, d device) {
	t.Helper()
	s.add(d)
	run := func(path string, args ...string) io.Writer {
		cmd := s.hosts["clients"].command(path, args...)
		cmd.Stdout = &lineWriter{take: s.recordClientLine}
		input, err := cmd.StdinPipe()
		if err != nil {
			t.Fatal(err)
		}
		start(s.root, cmd)
		return input
	}
	language := "go"
	switch {
	case kind == "sub":
		run("stdbuf", "-oL", program(t, "mosquitto_sub"), "-d", "-h", s.entries[d.balancer], "-V", []string{"31", "311", "5"}[d.balancer],
			"-i", d.name, "-u", d.group+"/"+d.name, "-k", "120", "-t", "roll", "-F", "heard "+d.name+" %p")
		return
	case strings.HasPrefix(kind, "js"):
		if language = "js"; s.inputs[language] == nil {
			s.inputs[language] = run(program(t, "node"), mqttJS(t), s.role)
		}
	case s.inputs[language] == nil:
		s.inputs[language] = run(s.program, s.role)
	}
	if _, err := fmt.Fprintln(s.inputs[language], kind, d.name, s.entries[d.balancer]); err != nil {
		t.Fatal(err)
	}
}

// await waits for a state of the ledger. It polls slowly, because copying 6,000 devices takes CPU time from the balancers.
func (s *deviceSite) await(t testing.TB, check func(roll) string) (r roll) {
	t.Helper()
	tick := time.NewTicker(250 * time.Millisecond)
	defer tick.Stop()
	waittest.Slow(t, 3*patience, func() string {
		<-tick.C
		r = s.roll()
		return check(r)
	})
	return r
}

func (s *deviceSite) awaitDevicesAt(t testing.TB, node string) {
	t.Helper()
	s.await(t, func(r roll) string {
		if r.loads()[node] == 0 {
			return fmt.Sprintf("no device is connected to %s; connections by node: %v", node, r.loads())
		}
		return ""
	})
}

// callRoll makes each server broadcast word to its devices.
func (s *deviceSite) callRoll(t testing.TB, word string) {
	t.Helper()
	for node := range s.servers {
		h := s.hosts[node]
		get(t, s.web, "http://"+h.ip+":8081/roll/"+word)
		if _, errs, code := command(t, patience, "", "ip", "netns", "exec", h.ns, program(t, "mosquitto_pub"), "-h", h.ip, "-p", "1884", "-t", "roll", "-m", word); code != 0 {
			t.Fatalf("mosquitto_pub at %s: exit code %d, want 0\n%s", node, code, errs)
		}
	}
}

// pendingMoves describes a balancer's pending moves. It returns "" if no balancer has any.
func pendingMoves(t testing.TB, members []*member) string {
	t.Helper()
	for _, m := range members {
		if moves := m.status(t).Pools[0].Moves; moves == nil || moves.Rebalance != "idle" || moves.Strays+moves.Waiting > 0 || moves.Paused ||
			slices.ContainsFunc(moves.Nodes, func(n core.NodeLoad) bool { return n.Returning > 0 }) {
			return fmt.Sprintf("%s reports the moves %+v, want none pending", m.name, moves)
		}
	}
	return ""
}

// settle waits until no move is pending, each group is on one node, and each device receives a message from its server.
func (s *deviceSite) settle(t testing.TB) roll {
	t.Helper()
	word := rand.Text()
	called := time.Time{}
	return s.await(t, func(r roll) string {
		problem := r.scattered()
		for _, d := range r {
			if len(d.open()) == 0 {
				return "device is not connected to any server: " + d.String()
			}
			if problem == "" && d.heard != word {
				problem = "device has not received its server's broadcast: " + d.String()
			}
		}
		if why := pendingMoves(t, s.members); why != "" {
			return why
		}
		if problem != "" && time.Since(called) > time.Second { // a write also makes a server notice dead connections
			s.callRoll(t, word)
			called = time.Now()
		}
		return problem
	})
}

// reconnects checks that no device reconnected between two snapshots more often than may allows. The argument moved of may is true if
// the device's group changed its node. reconnects returns the number of such groups.
func reconnects(t testing.TB, before, after roll, may func(d device, moved bool) int) (moved int) {
	t.Helper()
	errs := few{t: t}
	defer errs.close()
	was, _ := before.homes()
	now, _ := after.homes()
	for group := range was {
		if now[group] != was[group] {
			moved++
		}
	}
	counts := map[int]int{}
	for name, old := range before {
		d := after[name]
		n := max(d.tries-old.tries, len(d.stays)-len(old.stays))
		counts[n]++
		if limit := may(d, was[d.group] != now[d.group]); n > limit {
			errs.Errorf("device reconnected %d times, want at most %d: %v", n, limit, d)
		}
	}
	t.Logf("%d of %d groups moved; devices by reconnects: %v, by node: %v", moved, len(was), counts, after.loads())
	return moved
}

// ifMoved allows a device n reconnects if its group has moved, and none otherwise.
func ifMoved(n int) func(device, bool) int {
	return func(_ device, moved bool) int {
		if moved {
			return n
		}
		return 0
	}
}

// unproxied reports whether a device's connection comes straight from the clients' machine.
func (s *deviceSite) unproxied(d device) bool {
	host, _, _ := net.SplitHostPort(d.open()[0].peer)
	return host == s.hosts["clients"].ip
}

func (s *deviceSite) join(t testing.TB, node string) {
	t.Helper()
	s.members[0].must(t, "nodes", "add", node+"="+s.hosts[node].ip+":1884")
	s.awaitDevicesAt(t, node)
}

// drain drains a node, with further flags for the command, and checks that no device is left on it. It reads the kernel's socket table,
// because the server's log may lag.
func (s *deviceSite) drain(t testing.TB, node string, flags ...string) {
	t.Helper()
	began := time.Now()
	had := s.roll().loads()[node]
	if had == 0 {
		t.Fatalf("%s has no connections before the drain, want some", node)
	}
	s.members[0].must(t, append([]string{"nodes", "drain", node, "--wait", "--timeout", "50s"}, flags...)...)
	r := s.roll()
	out, err := s.hosts[node].command("ss", "-Htn", "state", "established").Output()
	if err != nil {
		t.Fatal(err)
	}
	peers := strings.Fields(strings.NewReplacer("[::ffff:", "", "]", "").Replace(string(out)))
	t.Logf("%d connections were drained in %v", had, time.Since(began).Round(time.Millisecond))
	errs := few{t: t}
	defer errs.close()
	for _, d := range r {
		for _, open := range d.open() {
			if open.node == node && slices.Contains(peers, open.peer) {
				errs.Errorf("device is still connected to %s after drain --wait: %v", node, d)
			}
		}
	}
}

// runConcurrently runs subtests concurrently, regardless of -parallel. It is for subtests that mostly wait.
func runConcurrently(t *testing.T, names []string, test func(t testing.TB, name string)) {
	var all sync.WaitGroup
	for _, name := range names {
		all.Go(func() { t.Run(name, func(t *testing.T) { test(t, name) }) })
	}
	all.Wait()
}
