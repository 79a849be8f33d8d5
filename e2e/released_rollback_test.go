package e2e

import (
	"context"
	"net/http"
	"path/filepath"
	"strings"
	"testing"

	"roost/internal/store/dbtest"
)

// TestClusterGoesFromTheReleasedVersionAndBackUnderTraffic replaces one balancer at a time, as docs/upgrading.md describes.
func TestClusterGoesFromTheReleasedVersionAndBackUnderTraffic(t *testing.T) {
	t.Run("gossip", func(t *testing.T) { upgradeAndGoBack(t, "sqlite") })
	t.Run("PostgreSQL", func(t *testing.T) { upgradeAndGoBack(t, dbtest.Start(t, dbtest.PostgreSQL).Database()) })
}

func upgradeAndGoBack(t *testing.T, store string) {
	old := releasedBinary(t)
	nodes := echoes(t, 5)
	ms := newMembers(t, store, nodeList(nodes[:4]...))
	for _, m := range ms {
		m.bin = filepath.Join(shortDir(t), "roost")
		m.more = "routes: [ { key: path } ]"
		m.config = strings.Replace(memberConfig, "  default:\n", "  default:\n    keeps: sessions\n", 1) // a cache's keys may leave for load
		install(t, old, m.bin)
	}
	boot(t, ms...)
	agree(t, ms)
	ms[0].by(t, old, "nodes", "add", "n5="+nodes[4], "--wait")
	ms[1].by(t, old, "nodes", "weight", "n1", "0.5")
	ms[2].pinned(t, keyOf(7), "n2")
	agree(t, ms)

	client := newClient(t, false)
	client.Transport.(*http.Transport).IdleConnTimeout = idleAtMost
	var was homes
	for k := range was {
		resp, _ := get(t, client, ms[0].url(keyOf(k)))
		was[k] = resp.Header.Get("Node")
	}
	l := startLoad(t, 300, func(ctx context.Context, c *call) {
		c.key = c.n / len(ms) % clusterKeys
		exchange(ctx, client, ms[c.n%len(ms)].url(keyOf(c.key)), nil, c)
	})
	for _, bin := range []string{roostBinary(t), old} {
		for _, m := range ms {
			install(t, bin, m.bin)
			m.upgrade(t)
			agree(t, ms)
			l.begun(t, len(ms)*clusterKeys)
		}
	}
	calls := l.finish(t)
	errs := few{t: t}
	defer errs.close()
	for _, c := range calls {
		if c.failed() || c.node != was[c.key] {
			errs.Errorf("%s through %s: %v; want 200 from %s", keyOf(c.key), ms[c.n%len(ms)].name, c, was[c.key])
		}
	}
	t.Logf("%d of %d requests failed or moved", errs.n, len(calls))
}
