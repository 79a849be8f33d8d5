package e2e

import (
	"fmt"
	"net/http"
	"net/http/cookiejar"
	"sync"
	"testing"
	"time"

	"roost/internal/core"
	"roost/internal/testkit/porttest"
	"roost/internal/testkit/waittest"
)

// restartableNode is a node that can stop listening, and listen again at the same address.
type restartableNode struct {
	name, addr string
	server     *http.Server
}

func newRestartableNode(t *testing.T, name string) *restartableNode {
	n := &restartableNode{name: name, addr: porttest.Free(t)}
	n.start(t)
	return n
}

func (n *restartableNode) start(t *testing.T) {
	n.server = newServer(echoWithLogin(n.name))
	serveWith(t, listenOn(t, n.addr), n.server)
}

// clickTogether sends a GET from each client at once. The function that it returns waits for them, and returns the node or the failure of each.
func clickTogether(clients []*http.Client, url string) (wait func() []string) {
	results := make([]string, len(clients))
	var all sync.WaitGroup
	for i, client := range clients {
		all.Go(func() {
			switch resp, _, err := do(client, http.MethodGet, url, nil); {
			case err != nil:
				results[i] = err.Error()
			case resp.StatusCode != http.StatusOK:
				results[i] = resp.Status
			default:
				results[i] = resp.Header.Get("Node")
			}
		})
	}
	return func() []string {
		all.Wait()
		return results
	}
}

func TestSessionSurvivesARestartOfItsNodeAndLeavesAfterACrash(t *testing.T) {
	t.Parallel()
	const own, learned = `key: "cookie:lb", on_missing_key: set_cookie`, `key: "cookie:session"`
	roost := func(t *testing.T, file string) (url string) {
		return serveConfig(t, 1, "admin: { listen: ADMIN }\nlisteners: { web: { address: '127.0.0.1:0' } }\n"+file).url("")
	}
	haproxy := func(t *testing.T, file string) (url string) {
		addr := porttest.Free(t)
		startRendered(t, "haproxy", addr, t.TempDir(), fmt.Sprintf("listeners: { web: { address: %q } }\n%s", addr, file))
		return "http://" + addr
	}
	for name, c := range map[string]struct {
		route string
		start func(t *testing.T, file string) (url string)
	}{"own cookie": {own, roost}, "learned cookie": {learned, roost}, "rendered HAProxy": {own, haproxy}} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			restarted := newRestartableNode(t, "n1")
			url := c.start(t, fmt.Sprintf("routes: [ { %s } ]\npools: { app: { nodes: %q } }\n", c.route, nodeList(restarted.addr, newNode(t, echoWithLogin("n2")))))
			var visitors []*http.Client
			addVisitor := func() {
				waittest.Until(t, func() string {
					client := newClient(t, false)
					client.Jar, _ = cookiejar.New(nil) // fails only for options
					if login, _ := get(t, client, url+"/app/login"); login.Header.Get("Node") != restarted.name {
						return "no new session has begun on n1"
					}
					visitors = append(visitors, client)
					return ""
				})
			}
			for range 8 {
				addVisitor()
			}
			wantAll := func(when string, got []string, want string) {
				t.Helper()
				for i := range got {
					if got[i] != want {
						t.Fatalf("%s: visitor %d got %q, want a response from %s", when, i, got[i], want)
					}
				}
			}

			restarted.server.Close()
			wait := clickTogether(visitors, url+"/page")
			time.Sleep(1200 * time.Millisecond) // the length of the restart
			restarted.start(t)
			wantAll("during the restart", wait(), "n1")
			wantAll("after the restart", clickTogether(visitors, url+"/page")(), "n1")

			addVisitor() // shows that the node is in service again
			restarted.server.Close()
			crashedAt := time.Now()
			wantAll("after the crash", clickTogether(visitors, url+"/page")(), "n2")
			if waited := time.Since(crashedAt); waited < core.RefusalGrace {
				t.Errorf("the sessions moved after %v, want at least %v", waited, core.RefusalGrace)
			}
		})
	}
}

func TestRequestsThatDiscoverACrashGoToTheFallbackPool(t *testing.T) {
	t.Parallel()
	for _, kind := range []string{"keeps: cache", "keeps: cache, limits: { in_flight: 2 }", "keeps: sessions", "keeps: conversations"} {
		main := newRestartableNode(t, "main")
		b := serveConfig(t, 1, fmt.Sprintf(`
admin: { listen: ADMIN }
listeners: { web: { address: "127.0.0.1:0" } }
routes: [ { key: path, pool: main } ]
pools:
  main: { nodes: [ %q ], fallback: standby, health: { interval: 1h }, %s }
  standby: { nodes: [ %q ] }
`, main.addr, kind, newNode(t, echo("standby"))))
		clients := make([]*http.Client, 16)
		for i := range clients {
			clients[i] = newClient(t, false)
		}
		for _, want := range []string{"main", "standby"} {
			for i, got := range clickTogether(clients, b.url("/page"))() {
				if got != want {
					t.Errorf("%s: request %d got %q, want a response from %s", kind, i, got, want)
				}
			}
			main.server.Close()
		}
	}
}
