package e2e

import (
	"slices"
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

// withTenants starts a member for each text of a tenants file.
func withTenants(t *testing.T, moveWait string, texts ...string) []*member {
	ms := withPool(t, slices.Repeat([]string{"keeps: data; tenants: tenants.csv; move_wait: " + moveWait}, len(texts))...)
	for i, m := range ms {
		m.addLines(t, texts[i])
	}
	if len(ms) == 1 {
		ms[0].gossip = ""
	}
	boot(t, ms...)
	return ms
}

func neglectTenants(t *testing.T) *balancer {
	return withTenants(t, "1ms", "acme,n1\nacme,n2\nglobex\nacme,held\ninitech,n9\n")[0].balancer
}

func cutTenants(t *testing.T) *balancer {
	m := withTenants(t, "30s", "acme,n1\nglobex,n2\n")[0]
	files(m.state).write(t, "tenants.csv", []byte("acme,n1\n"))
	return m.balancer
}

func startWithTenants(texts ...string) func(*testing.T) *balancer {
	return func(t *testing.T) *balancer { return withTenants(t, "5m", texts...)[0].balancer }
}
