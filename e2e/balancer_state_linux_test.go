package e2e

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"roost/internal/testkit/waittest"
)

// listed reports whether the pool's nodes are exactly these addresses with port 80, and whether their source is failing.
func (b *balancer) listed(t *testing.T, ips []string) (same, silent bool, text string) {
	t.Helper()
	pool := b.status(t).Pools[0]
	var have []string
	for _, n := range pool.Nodes {
		have = append(have, strings.TrimSuffix(n.Address, ":80"))
	}
	slices.Sort(have)
	return slices.Equal(have, slices.Sorted(slices.Values(ips))), pool.Sources[0].SilentSince != nil, fmt.Sprintf("nodes %v, want %v; %+v", have, ips, pool.Sources[0])
}

func (b *balancer) awaitListed(t *testing.T, when string, ips ...string) {
	t.Helper()
	waittest.Within(t, promptly, func() string {
		if same, silent, text := b.listed(t, ips); !same || silent {
			return when + ", want these nodes from a responding source: " + text
		}
		return ""
	})
}
