package e2e

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"sync/atomic"
	"testing"
)

// fillSessionMemory starts a balancer whose node starts 80 sessions with each response.
func fillSessionMemory(t *testing.T) *balancer {
	var sessions atomic.Int64
	node := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		for range 80 {
			w.Header().Add("Set-Cookie", fmt.Sprint("sid=", sessions.Add(1)))
		}
	}))
	t.Cleanup(node.Close)
	b := serveConfig(t, 1, fmt.Sprintf(`
admin: { listen: ADMIN }
listeners: { web: { address: "127.0.0.1:0" } }
routes: [ { key: "cookie:sid" } ]
pools: { app: { nodes: [ %q ] } }
`, node.Listener.Addr()))
	client := newClient(t, false)
	for b.status(t).Pools[0].MemoryFull == nil {
		if sessions.Load() > 1_000_000 {
			t.Fatal("the memory is not full after a million sessions")
		}
		for range 200 {
			get(t, client, b.url("/"))
		}
	}
	return b
}
