package e2e

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"roost/internal/core"
	"roost/internal/testkit/waittest"
)

// A cookie implies sessions, so only one of the two balancers keeps a cache.
func TestBalancersThatKeepDifferentThingsReportIt(t *testing.T) {
	t.Parallel()
	ms := newMembers(t, "sqlite", nodeList(echoes(t, 2)...))[:2]
	ms[0].join = nil
	ms[1].join = []string{ms[0].gossip}
	for _, m := range ms {
		m.more = `routes: [ { key: "cookie:sid" } ]`
	}
	keep := func(kind string) {
		ms[1].config = strings.Replace(memberConfig, "  default:\n", "  default:\n    keeps: "+kind+"\n", 1)
	}
	awaitReport := func(want bool) {
		t.Helper()
		waittest.Until(t, func() string {
			for _, m := range ms {
				s := m.status(t)
				if got := slices.ContainsFunc(s.Problems, func(p core.Problem) bool { return p.Code == "config_differs" }); got != want {
					return fmt.Sprintf("%s reports config_differs: %t, want %t; %s", m.name, got, want, s.Members.Summary)
				}
			}
			return ""
		})
	}
	keep("cache")
	boot(t, ms...)
	awaitReport(true)
	keep("sessions")
	ms[1].write(t)
	ms[1].must(t, "reload")
	awaitReport(false)
}
