package e2e

import (
	"context"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"roost/internal/testkit/waittest"
)

const silenceConfig = `
listeners:
  web: { address: "%[1]s:8080" }
routes:
  - { match: { path: "/h2/{key}" }, key: "{key}", pool: multiplexed }
  - { key: path, pool: plain }
pools:
  plain:
    nodes: [ n1=%[2]s, n2=%[3]s ]
    health: { interval: 60s, eject: 1s, slow_start: 0s }
  multiplexed:
    keeps: cache
    protocol: h2c
    nodes: [ n1=%[2]s, n2=%[3]s ]
    health: { interval: 60s, eject: 1s, slow_start: 0s }
gossip: off
store: memory
admin: { listen: off }
`

// TestRequestsToAnUnreachableNodeAreRetriedElsewhere drops the packets between a balancer and one of two nodes, with rare health checks.
// A node that is only slow keeps its requests. Idempotent requests to the unreachable node are retried on the other one, long before
// the response timeout. A POST is served exactly once, at the latest when the network heals.
func TestRequestsToAnUnreachableNodeAreRetriedElsewhere(t *testing.T) {
	retryAfterSilentCut(t)
}

func BenchmarkRetryAfterSilentCut(b *testing.B) { benchmark(b, retryAfterSilentCut) }

func retryAfterSilentCut(t testing.TB) {
	s := newSite(t, "lb1", "n1", "n2")
	var posts, late atomic.Int64
	var addrs []string
	for _, name := range []string{"n1", "n2"} {
		ln := s.hosts[name].listen(t, 80)
		serveNode(t, ln, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			switch {
			case r.Method == http.MethodPost:
				posts.Add(1)
			case r.Method == http.MethodPut && name == "n1":
				late.Add(1)
			}
			echo(name).ServeHTTP(w, r)
		}))
		addrs = append(addrs, ln.Addr().String())
	}
	h := s.hosts["lb1"]
	state := shortDir(t)
	file := filepath.Join(state, "roost.yaml")
	config := fmt.Sprintf(silenceConfig, h.ip, addrs[0], addrs[1])
	writeConfig := func() {
		if err := os.WriteFile(file, []byte(config), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	writeConfig()
	cmd := h.command(roostBinary(t), "serve", "-c", file)
	cmd.Env = append(os.Environ(), "STATE_DIRECTORY="+state)
	lb := &balancer{child: start(t, cmd), addr: h.ip + ":8080", state: state}
	lb.stderr.await(t, 1, "msg=listening", listening.MatchString)
	client := newClient(t, false)
	client.Transport.(*http.Transport).DialContext = h.dial
	ask := func(path string, body []byte) (c call) {
		c.begin = time.Now()
		exchange(context.Background(), client, lb.url(path), body, &c)
		c.end = time.Now()
		return c
	}
	var slowest time.Duration
	for _, protocol := range []string{"/", "/h2/"} {
		path := ""
		for i := 0; path == ""; i++ {
			if c := ask(fmt.Sprint(protocol, i), nil); c.failed() || i > 100 {
				t.Fatalf("cannot find a key whose home is n1; last request: %v", &c)
			} else if c.node == "n1" {
				path = fmt.Sprint(protocol, i)
			}
		}
		if c := ask(path+"?ms=2500", nil); c.failed() || c.node != "n1" {
			t.Errorf("slow request: %v; want 200 from n1", &c)
		}
		ask(path, nil) // leaves a connection that is fresh enough for a POST
		was := posts.Load()
		s.part("lb1", "n1")
		var both sync.WaitGroup
		both.Go(func() {
			if c := ask(path, []byte("once")); c.failed() { // n2 serves it if it needed a new connection
				t.Errorf("POST during the partition: %v; want 200", &c)
			}
		})
		// The call's deadline is half the default head_timeout, so it fails if the balancer waits for that.
		if c := ask(path, nil); c.failed() || c.node != "n2" {
			t.Errorf("GET during the partition: %v; want 200 from n2", &c)
		} else {
			slowest = max(slowest, c.end.Sub(c.begin))
		}
		if protocol == "/" { // a request on a shared HTTP/2 connection cannot be recalled, so only safe methods are retried there
			if resp, _, err := do(client, http.MethodPut, lb.url(path), []byte("old")); err != nil || resp.Header.Get("Node") != "n2" {
				t.Errorf("PUT during the partition: response %v, error %v; want one from n2", resp, err)
			}
		}
		s.heal()
		both.Wait()
		if n := posts.Load() - was; n != 1 {
			t.Errorf("the nodes received POST %s %d times, want 1", path, n)
		}
		// A request that fails just as the network heals may eject n1 again. Give this pool frequent checks, which let it return.
		config = strings.Replace(config, "interval: 60s", "interval: 200ms", 1)
		writeConfig()
		lb.must(t, "reload")
		waittest.Within(t, promptly, func() string {
			if c := ask(path, nil); c.node != "n1" {
				return "after healing, want a response from n1, got: " + c.String()
			}
			return ""
		})
	}
	measureTime(t, "slowest-retry", slowest, 3*time.Second)
	if n := late.Load(); n != 0 {
		t.Errorf("n1 received %d PUTs that n2 had already served, want 0: a late PUT could overwrite newer data", n)
	}
}
