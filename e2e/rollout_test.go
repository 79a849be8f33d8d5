package e2e

// These tests follow the recipes of docs/guide/deploying.md. testComposeExample and testRolloutWithStoppedBalancer cover the other two.

import (
	"fmt"
	"net/http"
	"net/http/cookiejar"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"roost/internal/core"
	"roost/internal/testkit/porttest"
	"roost/internal/testkit/waittest"
)

// Where the keys end up depends on the time between two commands, so only the other recipes check it.
func TestDeployByCommands(t *testing.T) {
	t.Parallel()
	m := newMember(t, "lb", "", freePorts(t, 3))
	m.gossip = ""
	m.more = "loops: 16" // each loop has its own idle connections to a node that stops
	boot(t, m)
	// await runs a command with --wait, and starts the node only once the command has taken effect.
	await := func(name, addr string, args ...string) *process {
		t.Helper()
		cmd := start(t, exec.Command(roostBinary(t), append(args, "--wait", "--socket", filepath.Join(m.state, "roost.sock"))...))
		cmd.stdout.await(t, 1, "the change", func(string) bool { return true })
		node := startProcess(t, name, addr)
		if code := cmd.wait(t, patience); code != 0 {
			t.Fatalf("roost %v --wait: exit code %d, want 0", args, code)
		}
		return node
	}
	a := startProcess(t, "a", porttest.Free(t))
	b := startProcess(t, "b", porttest.Free(t))
	m.must(t, "nodes", "add", "a="+a.addr, "--wait")
	m.must(t, "nodes", "add", "b="+b.addr, "--wait")
	l := goRound(t, 100, m)
	l.begun(t, 50)

	addr := porttest.Free(t)
	c := await("c", addr, "nodes", "add", "c="+addr)
	m.must(t, "nodes", "drain", "a", "--wait")
	m.must(t, "nodes", "rm", "a")
	a.kill()

	for _, node := range []*process{b, c} {
		m.must(t, "nodes", "drain", node.name, "--wait")
		node.kill()
		await(node.name, node.addr, "nodes", "undrain", node.name)
	}
	l.begun(t, 50)
	wantNoFailure(t, l.finish(t))
}

// editNodes rewrites the list of nodes in a member's file, and returns the output of the reload.
func (m *member) editNodes(t testing.TB, nodes ...string) string {
	t.Helper()
	file := filepath.Join(m.state, "roost.yaml")
	head, rest, _ := strings.Cut(readText(t, file), "nodes: [")
	_, tail, _ := strings.Cut(rest, "]")
	replaceFile(t, file, head+"nodes: [ "+strings.Join(nodes, ", ")+" ]"+tail)
	return m.must(t, "reload")
}

func drainedNode(name, addr string) string {
	return fmt.Sprintf("{ name: %s, address: %q, drain: true }", name, addr)
}

func TestDeployByTheFileInACluster(t *testing.T) {
	t.Parallel()
	nodes := echoes(t, 3)
	ms := newMembers(t, "sqlite", nodeList(nodes[:2]...))
	boot(t, ms...)
	leader := agree(t, ms)
	before := leader.places(t)
	l := goRound(t, 100, ms...)
	l.begun(t, 50)

	edited := time.Now()
	but(ms, leader)[0].editNodes(t, drainedNode("n1", nodes[0]), "n2="+nodes[1], "n3="+nodes[2])
	for _, m := range ms {
		awaitHeir(t, m.balancer, before, "n1", "n3")
		waittest.Until(t, func() string {
			if n := m.nodeStatus(t, "n1"); n.Held == nil || n.Held.Cause != core.CauseConfiguration || n.Held.Since.Before(edited) || n.InFlight > 0 {
				return fmt.Sprintf("%s: n1 has the hold %+v and %d requests, want it idle and drained by the edit", m.name, n.Held, n.InFlight)
			}
			return ""
		})
	}
	if _, stderr, code := leader.roost(t, "nodes", "undrain", "n1"); code == 0 || !strings.Contains(stderr, "drain: true") {
		t.Errorf("roost nodes undrain: exit code %d, %q; want an error that names the setting", code, stderr)
	}
	for _, m := range ms {
		m.editNodes(t, drainedNode("n1", nodes[0]), "n2="+nodes[1], "n3="+nodes[2])
	}
	for _, m := range ms {
		m.editNodes(t, "n2="+nodes[1], "n3="+nodes[2])
	}
	l.begun(t, 50)
	awaitHeir(t, agree(t, ms).balancer, before, "n1", "n3")
	wantNoFailure(t, l.finish(t))
}

func TestDrainInTheFileKeepsSessions(t *testing.T) {
	t.Parallel()
	nodes := echoes(t, 2)
	m := newMember(t, "lb", nodeList(nodes[0]), freePorts(t, 3))
	m.gossip = ""
	m.more = "routes: [ { key: 'cookie:lb', on_missing_key: set_cookie } ]"
	boot(t, m)
	visitor := newClient(t, false)
	visitor.Jar, _ = cookiejar.New(nil)
	expect := func(when string, client *http.Client, want string) {
		t.Helper()
		for range 10 {
			if resp, _ := get(t, client, m.url("/")); resp.Header.Get("Node") != want {
				t.Fatalf("%s: response from %s, want %s", when, resp.Header.Get("Node"), want)
			}
		}
	}
	expect("at first", visitor, "n1")

	m.editNodes(t, drainedNode("n1", nodes[0]), "n2="+nodes[1])
	expect("a session during the drain", visitor, "n1")
	expect("new sessions", newClient(t, false), "n2")
	m.term(t)
	m.balancer = launchIn(t, 1, m.state, m.admin, "-c", filepath.Join(m.state, "roost.yaml"))
	expect("a session after a restart", visitor, "n1")
	m.must(t, "nodes", "drain", "n1", "--deadline", "1h")
	if held := m.nodeStatus(t, "n1").Held; held == nil || held.Deadline == nil {
		t.Errorf("hold after drain --deadline = %+v, want a deadline", held)
	}

	if out := m.editNodes(t, "n2="+nodes[1]); !strings.Contains(out, "node n1: removed, which ends any sessions") {
		t.Errorf("roost reload does not mention the sessions:\n%s", out)
	}
	expect("a session after the removal", visitor, "n2")
}

func TestDrainInTheFileIsRendered(t *testing.T) {
	t.Parallel()
	for _, name := range []string{"nginx", "haproxy"} {
		t.Run(name, func(t *testing.T) {
			f := startFrontProxy(t, name)
			addrs := map[string]string{"a": nodeWithBody(t, "a"), "b": nodeWithBody(t, "b")}
			for drained, open := range map[string]string{"a": "b", "b": "a"} {
				f.change(t, func() {
					f.configure(t, "pools: { app: { nodes: [ %s, %s=%s ] } }", drainedNode(drained, addrs[drained]), open, addrs[open])
				})
				f.serves(t, "a.test", open)
			}
		})
	}
}
