package e2e

import (
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"

	"roost/internal/core"
	"roost/internal/testkit/porttest"
	"roost/internal/testkit/waittest"
)

// After a reload, a key's entry may arrive from the old process while a request with that key is at a hashed node.
// Here a response of another node creates the entry, which makes the order certain.
func TestRenderedHAProxyDoesNotStoreAGuessOverALearnedSession(t *testing.T) {
	t.Parallel()
	arrived := make(chan string)
	release := make(chan struct{})
	var nodes []string
	for _, name := range []string{"a", "b"} {
		s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			switch r.URL.Path {
			case "/slow":
				arrived <- name
				<-release
			case "/login":
				w.Header().Set("Set-Cookie", "sid=user")
			}
			io.WriteString(w, name)
		}))
		t.Cleanup(s.Close)
		nodes = append(nodes, fmt.Sprintf(`"%s=%s"`, name, s.Listener.Addr()))
	}
	site := sessionSite{t, porttest.Free(t)}
	startRendered(t, "haproxy", site.addr, t.TempDir(), fmt.Sprintf(`
listeners: { web: { address: %q } }
routes: [ { key: "cookie:sid" } ]
pools: { app: { keeps: sessions, nodes: [ %s ] } }
`, site.addr, strings.Join(nodes, ", ")))

	slow, err := http.NewRequestWithContext(t.Context(), "GET", "http://"+site.addr+"/slow", nil)
	if err != nil {
		t.Fatal(err)
	}
	slow.Header.Set("Cookie", "sid=user")
	done := make(chan error, 1)
	go func() {
		resp, err := http.DefaultClient.Do(slow)
		if err == nil {
			resp.Body.Close()
		}
		done <- err
	}()
	guessed := <-arrived
	learned := guessed
	for i := 0; learned == guessed; i++ {
		learned, _ = site.send("POST", "/login", fmt.Sprint("Cookie: sid=visitor", i))
	}
	close(release)
	if err := <-done; err != nil {
		t.Fatal(err)
	}
	if node, _ := site.send("GET", "/", "Cookie: sid=user"); node != learned {
		t.Errorf("the session is on node %s, want %s, which has set its cookie", node, learned)
	}
}

// No response sets these keys, so HAProxy must store them from requests.
func TestRenderedHAProxyKeepsUnknownKeysAndRecordsTheirFailover(t *testing.T) {
	t.Parallel()
	for key, field := range map[string]string{"cookie:sid": "Cookie: sid=", "header:X-User": "X-User: "} {
		t.Run(key, func(t *testing.T) {
			t.Parallel()
			f := startFrontProxy(t, "haproxy")
			site := sessionSite{t, f.addr}
			f.configure(t, "routes: [ { key: %q } ]\npools: { app: { keeps: sessions, nodes: [ %s ] } }", key, strings.Join(loginNodes(t, "a", "b"), ", "))
			f.await(t, core.RenderInForce, "")
			countOnA := func() (n int) {
				for i := range 30 {
					if node, _ := site.send("GET", "/", fmt.Sprint(field, i)); node == "a" {
						n++
					}
				}
				return n
			}
			before := countOnA()
			f.must(t, "nodes", "drain", "a")
			f.awaitFileFor(t, "a")
			if n := countOnA(); n != before || n == 0 {
				t.Errorf("%d sessions are on the draining node, want the %d from before, and at least one", n, before)
			}
			f.must(t, "nodes", "down", "a")
			f.awaitFileFor(t, "a")
			countOnA()
			f.must(t, "nodes", "undrain", "a", "--wait")
			if n := countOnA(); n != 0 {
				t.Errorf("%d sessions have returned to the node that they had left, want 0", n)
			}
		})
	}
}

// awaitFileFor waits until the file in force shows a held node as it is now.
func (f *frontProxy) awaitFileFor(t *testing.T, node core.NodeID) {
	t.Helper()
	waittest.For(t, fmt.Sprint("the file to show the state of node ", node), func() bool {
		return slices.ContainsFunc(f.status(t).Pools[0].Nodes, func(n core.NodeStatus) bool {
			return n.ID == node && n.Proxies != nil && len(n.Proxies.Pending) == 0
		})
	})
}
