package e2e

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"roost/internal/admin/api"
	"roost/internal/core"
	"roost/internal/store/stores"
	"roost/internal/testkit/porttest"
	"roost/internal/testkit/waittest"
)

// member is a balancer in a cluster. Its name, addresses and state outlive its processes.
type member struct {
	*balancer
	name, web, gossip, admin, state string

	join   []string // gossip addresses
	key    string   // gossip key file; "" if a shared store provides the key
	store  string
	nodes  string // as for --nodes
	more   string // appended to the configuration
	config string // replaces memberConfig, and takes the same arguments
	bin    string // path of the binary; "" for the one under test

	advertise string // gossip.advertise, if set

	// For a member in its own network namespace, command runs programs there and reach connects to its admin listener.
	command func(name string, args ...string) *exec.Cmd
	reach   func(ctx context.Context, network, address string) (net.Conn, error)
}

const memberConfig = `
listeners:
  web: { address: "%s", debug_header: true }
pools:
  default:
    health: { probe: /healthz }
    limits: { head_timeout: 5s }
    nodes: [ %s ]
gossip: %s
store: "%s"
admin: { listen: "%s" }
%s`

// newMember returns a member that is not started yet. It uses the first three addresses in free.
func newMember(t testing.TB, name, nodes string, free []string) *member {
	t.Helper()
	return &member{name: name, web: free[0], gossip: free[1], admin: free[2], state: shortDir(t), store: "sqlite", nodes: nodes}
}

// freePorts returns n distinct unused loopback addresses.
func freePorts(t testing.TB, n int) (addrs []string) {
	t.Helper()
	for range n {
		addrs = append(addrs, porttest.Free(t))
	}
	return addrs
}

// newMembers returns the members lb1, lb2 and lb3 of one cluster. Without a shared store, they get a common key and each other's addresses.
func newMembers(t testing.TB, store, nodes string) (ms []*member) {
	t.Helper()
	key := ""
	if !strings.Contains(store, "://") {
		key = gossipKey(t)
	}
	free := freePorts(t, 9)
	for i := range 3 {
		m := newMember(t, fmt.Sprintf("lb%d", i+1), nodes, free[3*i:])
		m.key = key
		m.store = store
		ms = append(ms, m)
	}
	if key != "" {
		for i, m := range ms {
			m.join = []string{ms[(i+1)%3].gossip, ms[(i+2)%3].gossip}
		}
	}
	return ms
}

// gossipKey writes a new gossip key to a file, and returns its path.
func gossipKey(t testing.TB) string {
	t.Helper()
	file := filepath.Join(t.TempDir(), "gossip.key")
	out, stderr, code := command(t, patience, "", roostBinary(t), "keygen")
	if code != 0 {
		t.Fatalf("roost keygen: exit code %d, want 0\n%s", code, stderr)
	}
	if err := os.WriteFile(file, []byte(out), 0o600); err != nil {
		t.Fatal(err)
	}
	return file
}

// write writes the configuration for the next start or upgrade, and returns its path.
func (m *member) write(t testing.TB) string {
	t.Helper()
	quoted := func(all []string) string {
		var b strings.Builder
		for _, s := range all {
			if s != "" {
				fmt.Fprintf(&b, "%q, ", s)
			}
		}
		return b.String()
	}
	gossip := "off"
	if m.gossip != "" {
		gossip = fmt.Sprintf("{ listen: %q, member: %s", m.gossip, m.name)
		if len(m.join) > 0 {
			gossip += ", join: [ " + quoted(m.join) + "]"
		}
		if m.advertise != "" {
			gossip += fmt.Sprintf(", advertise: %q", m.advertise)
		}
		if m.key != "" {
			gossip += fmt.Sprintf(", key: %q", m.key)
		}
		gossip += " }"
	}
	text := fmt.Sprintf(cmp.Or(m.config, memberConfig), m.web, quoted(strings.Split(m.nodes, ",")), gossip, m.store, m.admin, m.more)
	file := filepath.Join(m.state, "roost.yaml")
	// Replace the file atomically, so that a balancer that watches it never reads a partial one.
	if err := os.WriteFile(file+".new", []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	if err := os.Rename(file+".new", file); err != nil {
		t.Fatal(err)
	}
	return file
}

// setPool replaces the health check of the member's pool with settings that are separated by semicolons.
func (m *member) setPool(settings string) {
	m.config = strings.Replace(memberConfig, "health: { probe: /healthz }", strings.ReplaceAll(settings, "; ", "\n    "), 1)
}

// begin starts the member without waiting for it.
func (m *member) begin(t testing.TB) {
	t.Helper()
	run := m.command
	if run == nil {
		run = exec.Command
	}
	m.balancer = launchCommand(t, run(cmp.Or(m.bin, roostBinary(t)), "serve", "-c", m.write(t)), m.state, m.admin)
	m.dial = m.reach
}

// boot starts members concurrently, and waits until all are listening.
func boot(t testing.TB, ms ...*member) {
	t.Helper()
	for _, m := range ms {
		m.begin(t)
	}
	for _, m := range ms {
		m.serving(t, 1)
	}
}

// apart describes how the members disagree. It returns "" if all reach each other, and have the same leader and tables.
func apart(t testing.TB, ms []*member, agents int) string {
	t.Helper()
	var first core.Status
	for i, m := range ms {
		s := m.status(t)
		if silent, behind, _ := s.Members.Apart(); len(silent)+len(behind) > 0 || len(s.Members.Members) != len(ms)+agents || s.Members.Leader == "" {
			return fmt.Sprintf("%s sees %d members, want %d that are reachable, up to date and have a leader: %s", m.name, len(s.Members.Members), len(ms)+agents, s.Members.Summary)
		}
		if i == 0 {
			first = s
		}
		if a, b := &first, &s; a.Members.Epoch != b.Members.Epoch || a.Pools[0].Digest != b.Pools[0].Digest || a.Members.Leader != b.Members.Leader {
			return fmt.Sprintf("%s has epoch %s and leader %s, and %s has epoch %s and leader %s; want the same epoch, table and leader",
				ms[0].name, a.Members.Epoch, a.Members.Leader, m.name, b.Members.Epoch, b.Members.Leader)
		}
	}
	return ""
}

// agree waits until the members form one cluster, and returns its leader.
func agree(t testing.TB, ms []*member) (leader *member) {
	t.Helper()
	return agreeBeside(t, ms, 0)
}

// agreeBeside is like agree, for a cluster that also has the given number of agents.
func agreeBeside(t testing.TB, ms []*member, agents int) (leader *member) {
	t.Helper()
	waittest.Until(t, func() string {
		id := string(ms[0].status(t).Members.Leader)
		i := slices.IndexFunc(ms, func(m *member) bool { return m.name == id })
		if why := apart(t, ms, agents); why != "" {
			return why
		}
		if i < 0 || id != string(ms[0].status(t).Members.Leader) { // it reports no leader while it fetches newer tables
			return ms[0].name + " has no stable leader"
		}
		leader = ms[i]
		return ""
	})
	return leader
}

// clusterKeys is the number of keys whose placement is checked on each balancer.
const clusterKeys = 100

func keyOf(k int) string { return fmt.Sprintf("/k%d", k%clusterKeys) }

// homes holds the home node of each key, according to one member.
type homes [clusterKeys]string

func (b *balancer) place(t testing.TB, k int) string {
	t.Helper()
	var at api.Key
	if err := json.Unmarshal([]byte(b.keyAt(t, keyOf(k))), &at); err != nil {
		t.Fatal(err)
	}
	if len(at.Homes) == 0 {
		return ""
	}
	return string(at.Homes[0])
}

func (b *balancer) places(t testing.TB) (all homes) {
	t.Helper()
	for k := range all {
		all[k] = b.place(t, k)
	}
	return all
}

// stayed checks that every key has kept its home on each member. If gone is not "", the keys of that node must have moved, to the
// same nodes on all members.
func stayed(t testing.TB, was homes, gone string, ms ...*member) {
	t.Helper()
	errs := few{t: t}
	defer errs.close()
	var first homes
	for i, m := range ms {
		now := m.places(t)
		if i == 0 {
			first = now
		}
		for k := range now {
			switch {
			case was[k] != gone && now[k] != was[k]:
				errs.Errorf("%s: key %d moved from %s to %s, want it to stay on its healthy node", m.name, k, was[k], now[k])
			case was[k] == gone && (now[k] == gone || now[k] == ""):
				errs.Errorf("%s: key %d has the home %q, want a node other than %q", m.name, k, now[k], gone)
			case now[k] != first[k]:
				errs.Errorf("key %d is on %s according to %s, but on %s according to %s; want the same node", k, first[k], ms[0].name, now[k], m.name)
			}
		}
	}
}

// goRound starts a load of requests for random keys, sent to the members in turn.
func goRound(t testing.TB, rate int, ms ...*member) *load {
	client := newClient(t, false)
	client.Transport.(*http.Transport).IdleConnTimeout = idleAtMost // members may be upgraded

	var urls []string // a restarted member keeps its URL
	for _, m := range ms {
		urls = append(urls, "http://"+m.web)
	}
	return startLoad(t, rate, func(ctx context.Context, c *call) {
		c.key = rand.IntN(clusterKeys)
		exchange(ctx, client, urls[c.n%len(urls)]+keyOf(c.key)+"?ms=5", nil, c)
	})
}

// served finishes a load, and checks that no request failed and no key changed its home. The keys of the node gone, if it is not "",
// may move.
func served(t testing.TB, l *load, was homes, gone string) {
	t.Helper()
	errs := few{t: t}
	defer errs.close()
	why := map[string]int{}
	calls := l.finish(t)
	for _, c := range calls {
		why[c.why]++
		switch {
		case c.failed():
			errs.Errorf("request failed, want status 200 without a retry: %v", c)
		case was[c.key] != gone && c.why == "home" && c.node != was[c.key]:
			errs.Errorf("the key's home changed, want node %s: %v", was[c.key], c)
		}
	}
	t.Logf("%d requests, by routing reason: %v", len(calls), why)
}

// clusterRate returns the load on a cluster, in requests per second. A benchmark's rate needs more than one core, which tests cannot spare.
func clusterRate(t testing.TB) int {
	if isBenchmark(t) {
		return 2000
	}
	return 500
}

// pin tries to pin a key, as a change that moves none of the checked keys. It returns the HTTP status and the problem code, if any.
func (m *member) pin(t testing.TB, key, node string) (status int, code string) {
	t.Helper()
	status, _, body := m.send(t, http.MethodPut, "/api/v1/pools/default/pins", fmt.Sprintf(`{"key": %q, "nodes": [%q]}`, key, node))
	var p api.Problem
	json.Unmarshal([]byte(body), &p) // a successful response has no problem code
	return status, p.Code
}

// pinned retries pin until it succeeds.
func (m *member) pinned(t testing.TB, key, node string) {
	t.Helper()
	waittest.Until(t, func() string {
		if status, code := m.pin(t, key, node); status != http.StatusOK {
			return fmt.Sprintf("pin a key through %s: status %d %s, want 200", m.name, status, code)
		}
		return ""
	})
}

// but returns ms without the member one.
func but(ms []*member, one *member) []*member {
	return slices.DeleteFunc(slices.Clone(ms), func(m *member) bool { return m == one })
}

// long reports whether tests should use realistic durations, such as minutes without a store or hundreds of rounds.
func long() bool { return os.Getenv("ROOST_E2E_LONG") != "" }

// awaitOutput waits until a command prints all lines, ignoring differences in white space.
func (m *member) awaitOutput(t testing.TB, command string, lines ...string) {
	t.Helper()
	waittest.Within(t, promptly, func() string {
		out := m.must(t, strings.Fields(command)...)
		for _, line := range lines {
			if !strings.Contains(strings.Join(strings.Fields(out), " "), line) {
				return fmt.Sprintf("roost %s lacks %q:\n%s", command, line, out)
			}
		}
		return ""
	})
}

// membersWithFutureEdit returns stopped balancers. The first has added a node while its clock was an hour ahead.
func membersWithFutureEdit(t *testing.T) []*member {
	nodes := echoes(t, 2)
	ms := newMembers(t, "sqlite", nodeList(nodes[0]))
	s, err := stores.Open(t.Context(), filepath.Join(ms[0].state, "roost.db"))
	if err != nil {
		t.Fatal(err)
	}
	ahead := core.Stamp{Wall: uint64(time.Now().Add(time.Hour).UnixNano()), By: "lb1"}
	err = s.Save(t.Context(), nil, &core.Edits{
		Rev:    1,
		Stamps: map[core.EditKey]core.Stamp{{Kind: "node", Pool: "default", Name: "n2"}: ahead},
		Pools:  map[core.PoolID]core.PoolEdits{"default": {Nodes: []core.Node{{ID: "n2", Addr: nodes[1], Weight: core.WeightOne}}}},
	})
	s.Close()
	if err != nil {
		t.Fatal(err)
	}
	return ms
}
