package e2e

import (
	"fmt"
	"net/http"
	"sync/atomic"
	"testing"

	"roost/internal/testkit/waittest"
)

func TestFallbackWhileNoNodeIsHealthy(t *testing.T) {
	t.Parallel()
	var unhealthy atomic.Bool
	ln := listenOn(t, "127.0.0.1:0")
	serveNode(t, ln, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/healthz" && unhealthy.Load() {
			w.WriteHeader(http.StatusServiceUnavailable)
		}
		fmt.Fprint(w, "main")
	}))
	config := ""
	wanted := map[string]string{}
	routes := "routes:\n"
	for fallback, want := range map[string]string{"try": "main", "refuse": "503", "sorry": "sorry"} {
		for _, keeps := range []string{"cache", "rooms"} {
			name := fallback + "-" + keeps
			routes += fmt.Sprintf("  - { match: { host: %s }, pool: %[1]s }\n", name)
			config += fmt.Sprintf("  %s: { nodes: [ %q ], keeps: %s, fallback: %s, health: { probe: /healthz, interval: 100ms } }\n", name, ln.Addr(), keeps, fallback)
			wanted[name] = want
		}
	}
	b := serveConfig(t, 1, fmt.Sprintf("admin: { listen: ADMIN }\nlisteners: { web: { address: '127.0.0.1:0' } }\n%spools:\n  sorry: { nodes: [ %q ] }\n%s",
		routes, nodeWithBody(t, "sorry"), config))
	for _, down := range []bool{false, true, false} {
		unhealthy.Store(down)
		for host, want := range wanted {
			if !down {
				want = "main"
			}
			waittest.Until(t, func() string {
				if got := askOnce(b.addrs["web"], host); got != want {
					return fmt.Sprintf("GET for pool %s (node unhealthy: %v) = %q, want %q", host, down, got, want)
				}
				return ""
			})
		}
	}
}
