package e2e

import (
	"fmt"
	"net/http"
	"syscall"
	"testing"

	"roost/internal/testkit/porttest"
	"roost/internal/testkit/waittest"
)

// A recreated container has the volume of the old one, and a new host name.
func TestSingleBalancerKeepsItsMajorityUnderANewName(t *testing.T) {
	t.Parallel()
	state := shortDir(t)
	key := gossipKey(t)
	node := newNode(t, echo("a"))
	// Each process ends by its signal, and the next one starts on its state.
	for i, signal := range []syscall.Signal{syscall.SIGTERM, syscall.SIGKILL, syscall.SIGTERM} {
		name := fmt.Sprint("container", i)
		admin := porttest.Free(t)
		config := fmt.Sprintf(`
listeners: { web: { address: "127.0.0.1:0" } }
pools: { app: { nodes: [ %q ], keeps: rooms, strict: true } }
gossip: { member: %s, listen: %q, key: %q }
admin: { listen: %q }
`, node, name, porttest.Free(t), key, admin)
		b := launchIn(t, 1, state, admin, "-c", files(t.TempDir()).write(t, "roost.yaml", []byte(config)))
		waittest.Until(t, func() string {
			if problems := b.status(t).Problems; len(problems) > 0 {
				return fmt.Sprintf("%s reports %+v, want no problems", name, problems)
			}
			resp, body, err := do(newClient(t, false), "GET", b.url("/room"), nil)
			if err != nil || resp.StatusCode != http.StatusOK {
				return fmt.Sprintf("GET through %s: got %q, %v; want a 200", name, body, err)
			}
			return ""
		})
		b.signal(t, signal)
		b.wait(t, patience)
	}
}
