package e2e

import (
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"strings"
	"testing"

	"roost/internal/testkit/porttest"
)

// misspellKey sends a header whose name is longer than that of the route's key.
func misspellKey(t *testing.T) *balancer {
	b := serveConfig(t, 1, fmt.Sprintf(`
admin: { listen: ADMIN }
listeners: { web: { address: "127.0.0.1:0" } }
routes: [ { key: "header:X-User" } ]
pools: { app: { nodes: %q, keeps: sessions } }
`, nodeList(echoes(t, 2)...)))
	client := newClient(t, false)
	for range 10 {
		req, _ := http.NewRequestWithContext(t.Context(), http.MethodGet, b.url("/"), nil)
		req.Header.Set("X-User-Id", "ann")
		resp, err := client.Do(req)
		if err != nil {
			t.Fatal(err)
		}
		io.Copy(io.Discard, resp.Body)
		resp.Body.Close()
	}
	return b
}

// hideReplicas starts a balancer whose only node has a name with two addresses.
func hideReplicas(t *testing.T) *balancer {
	if os.Geteuid() != 0 {
		missing(t, "a private hosts file needs root")
	}
	hosts := files(t.TempDir()).write(t, "hosts", []byte("127.0.0.1 app.test\n127.0.0.2 app.test\n"))
	admin := porttest.Free(t)
	node := strings.Replace(echoes(t, 1)[0], "127.0.0.1", "app.test", 1)
	cmd := exec.Command(program(t, "unshare"), "-m", "sh", "-c", `mount --bind "$0" /etc/hosts && exec "$@"`, hosts,
		roostBinary(t), "serve", "--admin", admin, "--listen", "127.0.0.1:0", "--nodes", nodeList(node), "--key", "client_ip", "--keeps", "sessions")
	b := launchCommand(t, cmd, shortDir(t), admin)
	b.serving(t, 1)
	return b
}
