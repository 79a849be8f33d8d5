package e2e

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"sync/atomic"
	"testing"

	"roost/internal/testkit/porttest"
)

// serveWithMemory starts a balancer with a memory limit. config has one listener and no admin block.
func serveWithMemory(t *testing.T, limit, config string) *balancer {
	admin := porttest.Free(t)
	file := filepath.Join(t.TempDir(), "roost.yaml")
	if err := os.WriteFile(file, fmt.Appendf(nil, "admin: { listen: %q }\n%s", admin, config), 0o600); err != nil {
		t.Fatal(err)
	}
	b := launchCommand(t, exec.Command("env", "GOMEMLIMIT="+limit, roostBinary(t), "serve", "-c", file), shortDir(t), admin)
	b.serving(t, 1)
	return b
}

// fillSessionMemory starts a balancer with little memory, whose node starts 80 sessions with each response.
func fillSessionMemory(t *testing.T) *balancer {
	var sessions atomic.Int64
	node := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		for range 80 {
			w.Header().Add("Set-Cookie", fmt.Sprint("sid=", sessions.Add(1)))
		}
	}))
	t.Cleanup(node.Close)
	b := serveWithMemory(t, "90MiB", fmt.Sprintf(`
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
