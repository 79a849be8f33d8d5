package e2e

import (
	"fmt"
	"strings"
	"testing"

	"roost/internal/testkit/porttest"
)

// breakShards drains one shard, lets one fail, and never adds the third.
func breakShards(t *testing.T) *balancer {
	b := serveConfig(t, 1, `
admin: { listen: ADMIN }
listeners: { web: { address: "127.0.0.1:0" } }
routes: [ { key: "path[0]" } ]
pools: { tenants: { keeps: data, shards: [ a, b, c, d ] } }
`)
	nodes := echoes(t, 2)
	for name, addr := range map[string]string{"a": nodes[0], "b": porttest.Free(t), "d": nodes[1]} {
		b.must(t, "nodes", "add", name+"="+addr)
	}
	b.must(t, "nodes", "drain", "a", "--force")
	return b
}

// startShardsWithoutAPeer starts two of three new balancers, with different shards.
func startShardsWithoutAPeer(t *testing.T) *balancer {
	ms := newMembers(t, "sqlite", nodeList(echoes(t, 2)...))[:2]
	for i, m := range ms {
		m.config = strings.Replace(memberConfig, "health: { probe: /healthz }", fmt.Sprintf("keeps: data\n    shards: n%d", i+1), 1)
		m.more = `routes: [ { key: "path[0]" } ]`
	}
	boot(t, ms...)
	return ms[0].balancer
}
