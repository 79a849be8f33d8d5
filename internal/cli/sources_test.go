package cli

import (
	"slices"
	"testing"
	"time"

	"roost"
)

func TestStatusShowsHowLongSourceHasBeenUnresponsive(t *testing.T) {
	t.Parallel()
	now := time.Now()
	since := now.Add(-3 * time.Minute)
	s := healthy()
	s.Pools[0].ID, s.Pools[0].Sources = "api", []roost.SourceStatus{
		{Source: "dns:api.internal:80", Nodes: 2, Answered: &since},
		{Source: "consul:api", Nodes: 3, Answered: &since, SilentSince: &since, Problem: "connection refused; start Consul"},
		{Source: "docker:app=api", SilentSince: &since, Problem: "evil\x1b[2J"},
		{Source: "kubernetes:default/api"},
		{Source: "dns:apo.internal:80", Answered: &since, Notes: []string{"DNS has no name apo.internal"}},
	}
	want := []string{
		"pool api: consul:api has not responded for 3m0s; the last result, with 3 nodes, stays in use: connection refused; start Consul",
		"pool api: docker:app=api has not responded for 3m0s: evil\ufffd[2J",
		"pool api: kubernetes:default/api has not responded yet",
		"pool api: dns:apo.internal:80: DNS has no name apo.internal",
	}
	if got := problems(s, now); !slices.Equal(got, want) {
		t.Errorf("%q", got)
	}
}
