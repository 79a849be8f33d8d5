package e2e

import (
	"fmt"
	"os/exec"
	"testing"

	"roost/internal/testkit/porttest"
)

// haproxyConfig returns the configuration of an HAProxy that benchmarks compare with Roost. The rules
// are lines of its listen section.
func haproxyConfig(addr, rules string, nodes []string) []byte {
	config := fmt.Appendf(nil, `global
  maxconn 1000
defaults
  mode http
  timeout connect 2s
  timeout client 6m
  timeout server 6m
  timeout queue 6m
listen web
  bind %s
  %s
`, addr, rules)
	for i, node := range nodes {
		config = fmt.Appendf(config, "  server n%d %s check weight 100\n", i+1, node) // a large weight makes the hash ring more even
	}
	return config
}

// consistentHash returns HAProxy's rules for hashing a key. With a factor of 0, the load is unbounded.
func consistentHash(key string, factor int) string {
	return fmt.Sprintf("balance %s\nhash-type consistent\nhash-balance-factor %d\n", key, factor)
}

// serveHAProxy starts HAProxy on a free port, and returns its address.
func serveHAProxy(t testing.TB, rules string, nodes []string) string {
	addr := porttest.Free(t)
	config := files(t.TempDir()).write(t, "haproxy.cfg", haproxyConfig(addr, rules, nodes))
	start(t, exec.Command(program(t, "haproxy"), "-db", "-f", config)).listens(t, addr)
	return addr
}
