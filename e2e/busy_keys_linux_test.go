package e2e

import (
	"fmt"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"
)

// callSlowPool starts a pool of nodes that take 100 ms, and a client for each path that calls it in a loop.
func callSlowPool(t *testing.T, nodes int, settings string, paths ...string) *balancer {
	var addrs []string
	for range nodes {
		addrs = append(addrs, newNode(t, http.HandlerFunc(func(http.ResponseWriter, *http.Request) { time.Sleep(100 * time.Millisecond) })))
	}
	b := serveConfig(t, 1, fmt.Sprintf(`
admin: { listen: ADMIN }
listeners: { web: { address: "127.0.0.1:0" } }
pools: { fn: { nodes: [ "%s" ], %s } }
`, strings.Join(addrs, `", "`), settings))
	client := newClient(t, false)
	for _, path := range paths {
		repeat(t, 10*time.Millisecond, func() { do(client, http.MethodGet, b.url(path), nil) })
	}
	return b
}

func overlapOnIdleNodes(t *testing.T) *balancer {
	return callSlowPool(t, 8, "keeps: cache", "/f", "/f", "/f")
}

// floodPool makes one key wait for over a second. A shorter wait may count as one for its home, once a busy machine
// has made misses look slow.
func floodPool(t *testing.T) *balancer {
	return callSlowPool(t, 2, "limits: { in_flight: 4 }", strings.Fields(strings.Repeat("/flood ", 100)+"/a /b")...)
}

func floodLimitedPool(t *testing.T) *balancer {
	return callSlowPool(t, 2, "max_nodes: 1, limits: { in_flight: 4 }", slices.Repeat([]string{"/flood"}, 20)...)
}

// sendUniqueKeys keeps sending requests of which most have a new key, some none, and a few the same.
func sendUniqueKeys(t *testing.T) *balancer {
	b := serveConfig(t, 1, fmt.Sprintf(`
admin: { listen: ADMIN }
listeners: { web: { address: "127.0.0.1:0" } }
routes: [ { key: "query:id", pool: fn } ]
pools: { fn: { nodes: [ %q ], keeps: cache } }
`, echoes(t, 1)[0]))
	client := newClient(t, false)
	id := 0
	repeat(t, 100*time.Millisecond, func() {
		do(client, http.MethodGet, b.url("/"), nil)
		do(client, http.MethodGet, b.url("/?id=same"), nil)
		for range 18 {
			id++
			do(client, http.MethodGet, b.url(fmt.Sprint("/?id=", id)), nil)
		}
	})
	return b
}
