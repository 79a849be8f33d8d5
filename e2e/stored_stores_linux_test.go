package e2e

import (
	"encoding/json"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"roost/internal/admin/api"
	"roost/internal/core"
	"roost/internal/testkit/porttest"
	"roost/internal/testkit/waittest"
)

const storedCache = "pools: { default: { nodes: [ NODES ], health: { probe: none } } }"

func (b *balancer) homesOf(t *testing.T, key string) []core.NodeID {
	t.Helper()
	var at api.Key
	if err := json.Unmarshal([]byte(b.keyAt(t, key)), &at); err != nil || len(at.Homes) == 0 {
		t.Fatalf("homes of %s = %v, error %v; want at least one", key, at.Homes, err)
	}
	return at.Homes
}

// fillEdits makes an edit of each kind, and records the homes of keys. Each edit changes the table, so that a table
// built from the final nodes alone would differ.
func fillEdits(t *testing.T, f *fixture, m *member) {
	withPorts := []string{"nodes", "add", storedNode(5)}
	if f.since("0.2.0") {
		withPorts = append(withPorts, "--ports", "ws=8081", "--public", "n5.example.org")
	}
	for _, edit := range [][]string{
		{"nodes", "add", storedNode(4) + "*2", "--zone", "north"},
		withPorts,
		{"nodes", "add", "n6=" + storedClosedAddr},
		{"nodes", "weight", "n1", "0.5"},
		{"nodes", "drain", "n3"},
		{"nodes", "down", "n6"},
		{"pools", "homes", "2"},
		{"keys", "pin", "/pinned", "n4", "n1"},
	} {
		m.must(t, edit...)
	}
	waittest.For(t, "the table has the last edit", func() bool { return slices.Equal(m.homesOf(t, "/pinned"), []core.NodeID{"n4", "n1"}) })
	homes := map[string][]core.NodeID{}
	for k := range storedKeyCount {
		key := fmt.Sprint("/k", k)
		homes[key] = m.homesOf(t, key)
	}
	f.writeJSON(t, "homes.json", homes)
}

// checkEdits checks the results of fillEdits.
func checkEdits(t *testing.T, f *fixture, m *member) {
	t.Helper()
	ports := " map[] "
	if f.since("0.2.0") {
		ports = " map[ws:127.0.0.1:8081] n5.example.org"
	}
	want := []string{
		"n1 127.0.0.1:19101 0.5 up  map[] ",
		"n2 127.0.0.1:19102 1 up  map[] ",
		"n3 127.0.0.1:19103 1 draining  map[] ",
		"n4 127.0.0.1:19104 2 up north map[] ",
		"n5 127.0.0.1:19105 1 up " + ports,
		"n6 127.0.0.1:19115 1 down  map[] ",
	}
	pool := m.status(t).Pools[0]
	var nodes []string
	for _, n := range pool.Nodes {
		nodes = append(nodes, fmt.Sprintf("%s %s %v %s %s %v %s", n.ID, n.Address, n.Weight, n.AdminState, n.Zone, n.Ports, n.Public))
	}
	if !slices.Equal(nodes, want) || pool.Homes != 2 || pool.Pins != 1 {
		t.Errorf("the pool has %d homes, %d pins and the nodes\n%s\nwant 2 homes, 1 pin and\n%s", pool.Homes, pool.Pins, strings.Join(nodes, "\n"), strings.Join(want, "\n"))
	}

	var homes map[string][]core.NodeID
	f.readJSON(t, "homes.json", &homes)
	if len(homes) != storedKeyCount {
		t.Fatalf("the fixture has %d keys, want %d", len(homes), storedKeyCount)
	}
	homes["/pinned"] = []core.NodeID{"n4", "n1"}
	errs := few{t: t}
	defer errs.close()
	var visits []storedVisit
	for key, want := range homes {
		if got := m.homesOf(t, key); !slices.Equal(got, want) {
			errs.Errorf("homes of %s = %v, want %v", key, got, want)
		}
		visits = append(visits, storedVisit{Path: key, Node: string(want[0])})
	}
	wantSameNodes(t, m, visits)
}

func fillLocalStore(t *testing.T, f *fixture) {
	m := newStoredMember(t, storedCache)
	boot(t, m)
	fillEdits(t, f, m)
	m.stopCleanly(t)
	f.keepState(t, m.state)
}

func checkLocalStore(t *testing.T, f *fixture) {
	m := newStoredMember(t, storedCache)
	f.restoreState(t, m.state)
	boot(t, m)
	checkEdits(t, f, m) // logs in with the token in the state directory
	if readText(t, m.state, "admin.token") != string(f.read(t, "state/admin.token")) {
		t.Error("the admin token was replaced")
	}
}

// fillEditsAside makes edits, and then starts with flags, so that they are set aside.
func fillEditsAside(t *testing.T, f *fixture) {
	m := newStoredMember(t, storedCache)
	boot(t, m)
	m.must(t, "nodes", "add", storedNode(4))
	m.stopCleanly(t)
	launchIn(t, 1, m.state, m.admin, "--listen", m.web, "--admin", m.admin, "--nodes", storedNode(1)).stopCleanly(t)
	f.keepState(t, m.state)
}

func checkEditsAside(t *testing.T, f *fixture) {
	m := newStoredMember(t, storedCache)
	f.restoreState(t, m.state)
	boot(t, m)
	if n := m.nodeStatus(t, "n4"); !slices.Equal(n.Sources, []string{"api"}) {
		t.Errorf("the node that was added by command has the sources %v, want api", n.Sources)
	}
}

func newSharingMember(t *testing.T, url string) *member {
	m := newStoredMember(t, storedCache)
	m.gossip = porttest.Free(t)
	m.store = url
	return m
}

func fillSharedStore(t *testing.T, f *fixture) {
	m := newSharingMember(t, f.server.Database())
	boot(t, m)
	agree(t, []*member{m})
	fillEdits(t, f, m)
	f.write(t, "secret.fingerprint", []byte(m.gossipKeys(t)[0]))
	rotateGossipKey(t, f, m)
	m.stopCleanly(t)
	f.keepState(t, m.state)
	f.write(t, "dump", f.server.Dump(m.store))
}

func checkSharedStore(t *testing.T, f *fixture) {
	rotated := rotatedFingerprint(t, f)
	keysInStore := f.since("0.4.0")
	check := func(t *testing.T, m *member, key string) {
		boot(t, m)
		checkEdits(t, f, m)
		m.awaitGossipKey(t, key)
	}
	t.Run("new balancer", func(t *testing.T) {
		m := newSharingMember(t, f.server.Restore(f.read(t, "dump")))
		if keysInStore {
			check(t, m, rotated)
		} else {
			check(t, m, string(f.read(t, "secret.fingerprint")))
		}
	})
	t.Run("same balancer", func(t *testing.T) {
		m := newSharingMember(t, f.server.Restore(f.read(t, "dump")))
		f.restoreState(t, m.state)
		check(t, m, rotated)
		m.must(t, "keys", "pin", "/later", "n2")
		waittest.For(t, "a new edit is in the table", func() bool { return slices.Equal(m.homesOf(t, "/later"), []core.NodeID{"n2"}) })
	})
	t.Run("store is down", func(t *testing.T) {
		scheme, _, _ := strings.Cut(f.server.Database(), "://")
		m := newSharingMember(t, scheme+"://"+storedClosedAddr+"/roost")
		f.restoreState(t, m.state)
		if keysInStore { // leave only store.keys, which has the same keys
			if err := os.Remove(filepath.Join(m.state, "gossip.keys")); err != nil {
				t.Fatal(err)
			}
		}
		check(t, m, rotated)
	})
}

// startStoredFnlb starts fnlb with its table of nodes in a state directory, and returns the address of its API.
func startStoredFnlb(t *testing.T, state string) (lb *child, addr string) {
	addr = porttest.Free(t)
	lb = fnlb(t, "-listen", addr, "-mgmt-listen", addr, "-db", "sqlite3://"+filepath.Join(state, "fn.db"))
	awaitLine(t, lb, "msg=listening")
	return lb, addr
}

func fillFnlbNodes(t *testing.T, f *fixture) {
	state := shortDir(t)
	lb, addr := startStoredFnlb(t, state)
	for n := 1; n <= 2; n++ {
		body := fmt.Appendf(nil, `{"node":%q}`, storedNodeAddr(n))
		resp, text, err := do(newClient(t, false), http.MethodPut, "http://"+addr+"/1/lb/nodes", body)
		if err != nil || resp.StatusCode != http.StatusOK {
			t.Fatalf("PUT of the node %s: response %q, error %v; want 200", body, text, err)
		}
	}
	(&balancer{child: lb}).stopCleanly(t)
	f.keepState(t, state)
}

func checkFnlbNodes(t *testing.T, f *fixture) {
	state := shortDir(t)
	f.restoreState(t, state)
	_, addr := startStoredFnlb(t, state)
	_, text := get(t, newClient(t, false), "http://"+addr+"/1/lb/nodes")
	var listed struct{ Nodes map[string]string }
	err := json.Unmarshal([]byte(text), &listed)
	hasBoth := listed.Nodes[storedNodeAddr(1)] != "" && listed.Nodes[storedNodeAddr(2)] != ""
	if err != nil || len(listed.Nodes) != 2 || !hasBoth {
		t.Errorf("GET /1/lb/nodes = %s, want %s and %s", text, storedNodeAddr(1), storedNodeAddr(2))
	}
}
