package e2e

import (
	"fmt"
	"maps"
	"os/exec"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"roost/internal/testkit/porttest"
	"roost/internal/testkit/waittest"
)

// natsConfig has a lame duck phase that keeps connections open for longer than a client may be locked out. 30 s is the least duration
// that NATS accepts, but a server with few clients exits sooner.
const natsConfig = `
server_name: %s
listen: %q
lame_duck_grace_period: "4s"
lame_duck_duration: "30s"
cluster { name: fleet, listen: %q, no_advertise: true, routes: [ "nats://%s" ] }
`

// natsClients follows the output of testdata/nats.
type natsClients struct {
	*child
	count   int
	read    int                      // lines of output
	longest map[string]time.Duration // by client, between two messages
}

// awaitServed waits until every client has received a further message, and then returns the server of each.
func (c *natsClients) awaitServed(t *testing.T) map[string]string {
	t.Helper()
	servers := map[string]string{}
	c.update(t, map[string]string{})
	waittest.Until(t, func() string {
		c.update(t, servers)
		if len(servers) < c.count {
			return fmt.Sprintf("%d of %d clients are served", len(servers), c.count)
		}
		return ""
	})
	return servers
}

func (c *natsClients) update(t *testing.T, servers map[string]string) {
	lines, _, _ := c.stdout.from(c.read)
	c.read += len(lines)
	for _, line := range lines {
		fields := strings.Fields(line)
		gap, err := time.ParseDuration(fields[2])
		if err != nil {
			t.Fatal(err)
		}
		servers[fields[0]] = fields[1]
		c.longest[fields[0]] = max(c.longest[fields[0]], gap)
	}
}

// TestRollingRestartOfNATSLocksNoClientOut uses the manual's recipe. In lame duck mode, a server closes its listener and keeps its
// connections, so its groups must move although it still serves them.
func TestRollingRestartOfNATSLocksNoClientOut(t *testing.T) {
	t.Parallel()
	const groups, limit = 9, 3 * time.Second
	natsServer := program(t, "nats-server")
	natsClient := built(t, "nats", "testdata/nats", ".")
	names := []string{"n1", "n2", "n3"}
	routes := []string{porttest.Free(t), porttest.Free(t), porttest.Free(t)}
	addrs := []string{porttest.Free(t), porttest.Free(t), porttest.Free(t)}
	startServer := func(i int) *child {
		config := fmt.Appendf(nil, natsConfig, names[i], addrs[i], routes[i], strings.Join(routes, `", "nats://`))
		server := start(t, exec.Command(natsServer, "-c", files(t.TempDir()).write(t, "nats.conf", config)))
		server.listens(t, addrs[i])
		return server
	}
	var servers []*child
	var nodes []string
	for i, name := range names {
		servers = append(servers, startServer(i))
		nodes = append(nodes, name+"="+addrs[i])
	}
	b := serveConfig(t, 1, clusteredRecipe(t, "nats", "127.0.0.1:0", nodes)+"loops: 16\nadmin: { listen: ADMIN }\n")
	args := []string{b.addr}
	for group := range groups {
		args = append(args, fmt.Sprintf("127.1.%d.1", group))
	}
	clients := &natsClients{child: start(t, exec.Command(natsClient, args...)), count: 2 * groups, longest: map[string]time.Duration{}}
	homes := clients.awaitServed(t)

	for i, name := range names {
		if !slices.Contains(slices.Collect(maps.Values(homes)), name) {
			t.Fatalf("server %s has no clients: %v", name, homes)
		}
		servers[i].signal(t, syscall.SIGUSR2) // starts lame duck mode
		servers[i].wait(t, patience)
		servers[i] = startServer(i)
		waittest.Until(t, func() string {
			if health := b.nodeStatus(t, name).Health; health != "healthy" {
				return name + " is " + health
			}
			return ""
		})
	}
	clients.awaitServed(t)
	for client, gap := range clients.longest {
		if gap > limit {
			t.Errorf("%s was locked out for %v, want at most %v", client, gap, limit)
		}
	}
	t.Logf("longest time between two messages of a client: %v", slices.Max(slices.Collect(maps.Values(clients.longest))))
}
