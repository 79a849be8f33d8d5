package e2e

import (
	"context"
	"fmt"
	"net"
	"path/filepath"
	"testing"
)

// membersOn starts nodes on a site's hosts, and returns balancers that are configured but not started.
func membersOn(t testing.TB, s *site, balancers, nodes []string) (ms []*member) {
	t.Helper()
	var addrs []string
	for _, name := range nodes {
		ln := s.hosts[name].listen(t, 80)
		serveNode(t, ln, echo(name))
		addrs = append(addrs, ln.Addr().String())
	}
	key := gossipKey(t)
	for i, name := range balancers {
		h := s.hosts[name]
		m := &member{name: name, web: h.ip + ":80", gossip: h.ip + ":7946", admin: "127.0.0.1:7070", state: shortDir(t), store: "sqlite", key: key,
			nodes: nodeList(addrs...), command: h.command, join: []string{s.hosts[balancers[(i+1)%len(balancers)]].ip}}
		m.reach = func(ctx context.Context, _, _ string) (net.Conn, error) { // a Unix socket is reachable from every namespace
			return (&net.Dialer{}).DialContext(ctx, "unix", filepath.Join(m.state, "roost.sock"))
		}
		ms = append(ms, m)
	}
	return ms
}

// followSource starts a balancer that gets its nodes from a source. Its environment is only env, so it cannot reach a developer's server.
func followSource(t *testing.T, h *host, source string, env ...string) *balancer {
	t.Helper()
	return followPools(t, h, fmt.Sprintf("  api: { nodes: [ %q ] }", source), env...)
}

func followPools(t *testing.T, h *host, pools string, env ...string) *balancer {
	t.Helper()
	return serveOnHost(t, h, roostBinary(t), "127.0.0.1:9000", "pools:\n"+pools, env...)
}

// serveOnHost starts a balancer with one listener and the given further configuration.
func serveOnHost(t *testing.T, h *host, binary, admin, config string, env ...string) *balancer {
	t.Helper()
	state := shortDir(t)
	config = fmt.Sprintf("listeners: { web: { address: \"127.0.0.1:0\" } }\nadmin: { listen: %q }\n%s\n", admin, config)
	cmd := h.command(binary, "serve", "-c", fileWith(t, config))
	cmd.Env = append([]string{"STATE_DIRECTORY=" + state}, env...)
	b := &balancer{child: start(t, cmd), addrs: map[string]string{}, admin: admin, state: state, dial: h.dial}
	b.serving(t, 1)
	return b
}
