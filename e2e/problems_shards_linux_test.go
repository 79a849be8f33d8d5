package e2e

import (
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

// withPool returns members whose pool has the given settings, and a key.
func withPool(t *testing.T, settings ...string) []*member {
	ms := newMembers(t, "sqlite", nodeList(echoes(t, 2)...))[:len(settings)]
	for i, m := range ms {
		m.setPool(settings[i])
		m.more = `routes: [ { key: "path[0]" } ]`
	}
	return ms
}

func (m *member) setPool(settings string) {
	m.config = strings.Replace(memberConfig, "health: { probe: /healthz }", strings.ReplaceAll(settings, "; ", "\n    "), 1)
}

func startWithOtherShards(t *testing.T) *balancer {
	ms := withPool(t, "keeps: data; shards: n1", "keeps: data; shards: n2")
	boot(t, ms...)
	return ms[0].balancer
}

func startWithOtherAddresses(t *testing.T) *balancer {
	ms := withPool(t, "keeps: data; shards: n1", "keeps: data; shards: n1")
	ms[1].nodes = nodeList(echoes(t, 1)...)
	boot(t, ms...)
	return ms[0].balancer
}

func restartWithOtherShards(t *testing.T) *balancer {
	m := withPool(t, "keeps: data; shards: n1")[0]
	m.gossip = ""
	boot(t, m)
	m.kill()
	m.setPool("keeps: data; shards: n2")
	boot(t, m)
	return m.balancer
}

func freezeWithAPinByCommand(t *testing.T) *balancer {
	m := withPool(t, "keeps: rooms")[0]
	m.gossip = ""
	boot(t, m)
	m.must(t, "keys", "pin", "acme", "n2")
	m.setPool("keeps: rooms; moves: { when: idle, remember: 8760h }")
	m.write(t)
	m.must(t, "reload")
	return m.balancer
}
