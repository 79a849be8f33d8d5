package e2e

import (
	"fmt"
	"testing"

	"roost/e2e/releasetest"
	"roost/internal/machine/waittest"
)

// Releases plan a rollout by other rules, so each version leads once.
func TestMixedClusterAgreesAfterARollout(t *testing.T) {
	t.Parallel()
	forReleases(t, []string{releasetest.Latest()}, func(t *testing.T, old string) {
		for name, releaseLeads := range map[string]bool{"release leads": true, "release follows": false} {
			t.Run(name, func(t *testing.T) {
				t.Parallel()
				testReplacementsBesideRelease(t, old, releaseLeads)
			})
		}
	})
}

func testReplacementsBesideRelease(t *testing.T, old string, releaseLeads bool) {
	nodes := echoes(t, 6)
	ms := newMembers(t, "sqlite", nodeList(nodes[:3]...))
	for i, m := range ms {
		if (i == 0) == releaseLeads {
			m.bin = old
		}
	}
	boot(t, ms...)
	if leader := agree(t, ms); leader != ms[0] {
		t.Fatalf("%s leads, want %s", leader.name, ms[0].name)
	}
	l := goRound(t, 100, ms...)
	l.begun(t, 50)
	current := ms[0]
	if releaseLeads {
		current = ms[1]
	}
	for _, args := range [][]string{
		{"add", "n4=" + nodes[3]}, {"drain", "n1", "--wait"}, {"rm", "n1"},
		{"drain", "n2", "--wait"}, {"rm", "n2"}, {"add", "n5=" + nodes[4], "--wait"},
		{"add", "n6=" + nodes[5], "--wait"}, {"drain", "n3", "--wait"}, {"rm", "n3"},
	} {
		current.must(t, append([]string{"nodes"}, args...)...)
	}
	wantNoFailure(t, l.finish(t))

	agree(t, ms)
	client := newClient(t, false)
	waittest.Until(t, func() string { // until the slow starts have ended
		used := map[string]bool{}
		for k, home := range current.places(t) {
			used[home] = true
			for _, m := range ms {
				if resp, _ := get(t, client, m.url(keyOf(k))); resp.Header.Get("Node") != home {
					return fmt.Sprintf("%s sends key %d to %s, want %s", m.name, k, resp.Header.Get("Node"), home)
				}
			}
		}
		if len(used) != 3 || !used["n4"] || !used["n5"] || !used["n6"] {
			return fmt.Sprintf("the keys are on %v, want n4, n5 and n6", used)
		}
		return ""
	})
}
