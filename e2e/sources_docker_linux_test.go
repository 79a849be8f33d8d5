package e2e

import (
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"roost/internal/testkit/waittest"
)

func TestDockerContainerStates(t *testing.T) {
	t.Parallel()
	e := newDockerEngine(t)
	e.importImage(t, "app", nil, "EXPOSE 80")
	run := func(name string, options ...string) {
		// As process 1, sleep ignores SIGTERM.
		e.docker(t, slices.Concat([]string{"run", "--detach", hostPrograms, "--label=app=api", "--name", name}, options, []string{"app", "sleep", "600"})...)
	}
	run("first", "--health-cmd", "test -e /tmp/ready", "--health-interval=200ms", "--health-retries=1")
	state := shortDir(t)
	const admin = "127.0.0.1:9000"
	config := fmt.Sprintf("listeners: { web: { address: '127.0.0.1:0' } }\nadmin: { listen: %q, socket: %q }\nstate: %q\npools: { api: { nodes: [ 'docker:app=api' ] } }",
		admin, filepath.Join(state, "roost.sock"), state)
	b := &balancer{child: start(t, e.command(roostBinary(t), "serve", "-c", fileWith(t, config))), addrs: map[string]string{}, admin: admin, state: state, dial: e.dial}
	b.serving(t, 1)
	await := func(want string) {
		t.Helper()
		waittest.Until(t, func() string {
			var states []string
			pool := b.status(t).Pools[0]
			for _, n := range slices.Concat(pool.Nodes, pool.NotReady) {
				states = append(states, string(n.ID)+" "+n.AdminState)
			}
			if got := strings.Join(states, ", "); got != want {
				return fmt.Sprintf("containers %q, want %q", got, want)
			}
			return ""
		})
	}
	await("first not_ready")
	e.docker(t, "exec", "first", "touch", "/tmp/ready")
	run("second")
	await("first up, second up")
	e.docker(t, "kill", "--signal=TERM", "second")
	await("first up, second draining")
	e.docker(t, "restart", "-t", "0", "second")
	await("first up, second up")
}
