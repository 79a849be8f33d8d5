package problems_test

import (
	"slices"
	"strings"
	"testing"

	"roost/internal/admin/problems"
	"roost/internal/core"
)

func TestFailuresAreWeighedAgainstOpenConnections(t *testing.T) {
	const retries = "In pool app, 74 connections stay open, but 260 of 260 new connections and requests failed in the last 10 s."
	for _, c := range []struct {
		open   int64
		second core.Health
		want   string
	}{
		{74, core.Unhealthy, "error: " + retries},
		{74, core.Healthy, "error: " + retries},
		{2, core.Unhealthy, "error: In pool app, 100 % of the requests fail."},
		{0, core.Healthy, "error: In pool app, 100 % of the requests fail."},
	} {
		s := healthy()
		s.Pools[0].Nodes[0].Connections = c.open
		s.Pools[0].Nodes = append(s.Pools[0].Nodes, node("n2", c.second))
		all := problems.Find(s, &problems.Traffic{Pools: map[core.PoolID]problems.Pool{"app": {Requests: 260, Failed: 260}}}, testTime())
		i := slices.IndexFunc(all, func(p core.Problem) bool { return p.Code == "requests_failing" })
		if i < 0 || all[i].Severity+": "+all[i].Text != c.want {
			t.Errorf("problems with %d open connections = %+v, want %s", c.open, all, c.want)
		}
	}
}

func TestAdviceForRefusals(t *testing.T) {
	for _, c := range []struct {
		code   string
		logOff bool
		want   string
	}{
		{"method_invalid", true, "If the clients use MQTT or another protocol, write protocol: tcp"},
		{"bare_lf", false, "If the clients use MQTT or another protocol, write protocol: tcp"},
		{"no_route", true, "Turn the access log on"},
		{"body_too_large", true, "Turn the access log on"},
		{"body_too_large", false, "Find them in the access log"},
	} {
		s := healthy()
		web := problems.Listener{Requests: 10, Refusals: map[string]uint64{c.code: 10}}
		got := problems.Find(s, &problems.Traffic{Listeners: map[string]problems.Listener{"web": web}, AccessLogOff: c.logOff}, testTime())
		if len(got) != 1 || !strings.HasPrefix(got[0].Fix, c.want) {
			t.Errorf("problems for %s = %+v, want one with the advice %q", c.code, got, c.want)
		}
	}
}
