package e2e

import (
	"context"
	"fmt"
	"net/http"
	"net/http/httputil"
	"os"
	"os/exec"
	"slices"
	"sync"
	"sync/atomic"
	"testing"

	"roost/internal/core"
	"roost/internal/testkit/porttest"
	"roost/internal/testkit/waittest"
)

func TestPHPSessionsSurviveAddingAndDrainingNodes(t *testing.T) {
	t.Parallel()
	php := program(t, "php")
	testSessionsInChromium(t, `{ key: "cookie:PHPSESSID" }`, func(name, addr string) *exec.Cmd {
		cmd := exec.Command(php, "-q", "-d", "session.save_path="+t.TempDir(), "-S", addr, "testdata/php/index.php")
		cmd.Env = append(os.Environ(), "NODE="+name)
		return cmd
	})
}

func TestSocketIOPollingSurvivesAddingAndDrainingNodes(t *testing.T) {
	t.Parallel()
	node := program(t, "node")
	dir := npmInstall(t, "socket.io", t.TempDir())
	testSessionsInChromium(t, `{ key: "cookie:lb", on_missing_key: set_cookie }`, func(name, addr string) *exec.Cmd {
		return exec.Command(node, dir+"/server.mjs", name, addr)
	})
}

// testSessionsInChromium runs an application behind three balancers. It adds the node n3 and drains n1 while visitors use their
// sessions. The application's page must define step(), which returns the node's name and a counter from the session.
func testSessionsInChromium(t *testing.T, route string, server func(name, addr string) *exec.Cmd) {
	browser := startChromium(t)
	var nodes []string
	for _, name := range []string{"n1", "n2", "n3"} {
		addr := porttest.Free(t)
		start(t, server(name, addr)).listens(t, addr)
		nodes = append(nodes, addr)
	}
	ms := newMembers(t, "sqlite", nodeList(nodes[:2]...))
	for _, m := range ms {
		m.config = `
listeners: { web: { address: "%s" } }
pools: { default: { nodes: [ %s ] } }
gossip: %s
store: "%s"
admin: { listen: "%s" }
routes: [ %s ]`
		m.more = route
	}
	boot(t, ms...)
	agree(t, ms)

	vs := &browserVisitors{browser: browser, url: rotateAmong(t, ms)}
	for vs.countOn("n1") == 0 || vs.countOn("n2") == 0 {
		vs.add(t)
	}
	l := startLoad(t, 10, func(_ context.Context, c *call) {
		all := vs.list()
		c.key = c.n % len(all)
		c.err = all[c.key].step()
	})
	l.begun(t, len(vs.list()))

	ms[1].must(t, "nodes", "add", "n3="+nodes[2])
	for vs.countOn("n3") == 0 {
		vs.add(t)
	}
	ms[2].must(t, "nodes", "drain", "n1")
	for _, m := range ms {
		waittest.Until(t, func() string {
			if n := m.nodeStatus(t, "n1"); n.AdminState != core.AdminDraining.String() || int(n.Sessions) < vs.countOn("n1") {
				return fmt.Sprintf("%s: n1 is %s with %d sessions, want draining with at least %d", m.name, n.AdminState, n.Sessions, vs.countOn("n1"))
			}
			return ""
		})
	}
	for range 2 {
		if vs.add(t).node == "n1" {
			t.Error("a new visitor went to the draining node")
		}
	}
	for _, v := range vs.list() {
		for range len(ms) {
			if err := v.step(); err != nil {
				t.Errorf("after the drain began: %v", err)
			}
		}
	}

	errs := few{t: t}
	defer errs.close()
	calls := l.finish(t)
	for _, c := range calls {
		if c.err != nil {
			errs.Errorf("visitor %d: %v", c.key, c.err)
		}
	}
	t.Logf("%d steps; %d, %d and %d visitors on n1, n2 and n3", len(calls), vs.countOn("n1"), vs.countOn("n2"), vs.countOn("n3"))
}

// rotateAmong returns the URL of a proxy that sends each request to the next balancer.
func rotateAmong(t testing.TB, ms []*member) string {
	var requests atomic.Int64
	return "http://" + newNode(t, &httputil.ReverseProxy{
		Transport: newClient(t, false).Transport,
		Rewrite: func(r *httputil.ProxyRequest) {
			r.Out.URL.Scheme = "http"
			r.Out.URL.Host = ms[int(requests.Add(1))%len(ms)].web
		},
		ErrorHandler: func(w http.ResponseWriter, _ *http.Request, err error) {
			http.Error(w, err.Error(), http.StatusBadGateway)
		},
	})
}

// browserVisitor is a tab with its own cookies, and one session.
type browserVisitor struct {
	tab  *tab
	node string // set by the first step

	mu    sync.Mutex // serializes steps
	steps int
}

// step uses the session. It fails unless the first node responds, and has counted all earlier steps.
func (v *browserVisitor) step() error {
	v.mu.Lock()
	defer v.mu.Unlock()
	var got struct {
		Node  string
		Count int
	}
	if err := v.tab.tryEval("step()", &got); err != nil {
		return err
	}
	v.steps++
	if v.node == "" {
		v.node = got.Node
	}
	if got.Node != v.node || got.Count != v.steps {
		return fmt.Errorf("step %d of a session on %s was counted as step %d on %s", v.steps, v.node, got.Count, got.Node)
	}
	return nil
}

// browserVisitors are the visitors of one site.
type browserVisitors struct {
	browser *chromium
	url     string

	mu  sync.Mutex // guards all
	all []*browserVisitor
}

// add opens the site in a new private tab, and takes the first step.
func (vs *browserVisitors) add(t testing.TB) *browserVisitor {
	t.Helper()
	if len(vs.list()) == 60 {
		t.Fatalf("60 visitors did not spread over the nodes: n1 has %d, n2 %d and n3 %d", vs.countOn("n1"), vs.countOn("n2"), vs.countOn("n3"))
	}
	v := &browserVisitor{tab: vs.browser.newPrivateTab(t).open(vs.url)}
	v.tab.await(`typeof step == "function"`)
	if err := v.step(); err != nil {
		t.Fatalf("first step of a new visitor: %v", err)
	}
	vs.mu.Lock()
	defer vs.mu.Unlock()
	vs.all = append(vs.all, v)
	return v
}

func (vs *browserVisitors) list() []*browserVisitor {
	vs.mu.Lock()
	defer vs.mu.Unlock()
	return slices.Clone(vs.all)
}

func (vs *browserVisitors) countOn(node string) (n int) {
	for _, v := range vs.list() {
		if v.node == node {
			n++
		}
	}
	return n
}
