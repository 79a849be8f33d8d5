package problems_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"roost/internal/admin/problems"
	"roost/internal/core"
)

func testTime() time.Time { return time.Date(2026, 1, 2, 3, 4, 5, 0, time.UTC) }

func node(id core.NodeID, verdict core.Health) core.NodeStatus {
	return core.NodeStatus{ID: id, Health: verdict.String(), AdminState: core.AdminUp.String()}
}

func drained(id core.NodeID, verdict core.Health) core.NodeStatus {
	n := node(id, verdict)
	n.AdminState = core.AdminDraining.String()
	return n
}

// healthy returns the status of a balancer with the listener web and the pool app.
func healthy() *core.Status {
	return &core.Status{Ready: true, Reload: core.ReloadStatus{OK: true}, Listeners: []core.ListenerStatus{{Name: "web"}},
		Pools: []core.PoolStatus{{ID: "app", Nodes: []core.NodeStatus{node("n1", core.Healthy)}}}}
}

// summary lists the severity and code of each problem, and its node if it has one.
func summary(all []core.Problem) string {
	var parts []string
	for _, p := range all {
		parts = append(parts, strings.TrimSpace(fmt.Sprintf("%s %s %s", p.Severity, p.Code, p.Subject.Node)))
	}
	return strings.Join(parts, ", ")
}

func TestHealthyBalancerHasAnEmptyList(t *testing.T) {
	// The JSON must have an empty list, and not null.
	if got := problems.Find(healthy(), &problems.Traffic{}, testTime()); got == nil || len(got) > 0 {
		t.Errorf("Find for a healthy balancer = %#v, want an empty, non-nil list", got)
	}
}

func TestRefusedListingIsAProblem(t *testing.T) {
	s := healthy()
	s.Pools[0].Sources = []core.SourceStatus{{Source: "kubernetes:app", Answered: new(testTime()), Problem: "cannot add node"}}
	if got, want := summary(problems.Find(s, &problems.Traffic{}, testTime())), "warn source_failing"; got != want {
		t.Errorf("Find = %q, want %q", got, want)
	}
}

func TestWaitingFileIsAProblemAfterFiveSeconds(t *testing.T) {
	for waited, want := range map[time.Duration]string{4 * time.Second: "", 5 * time.Second: "warn file_waiting"} {
		s := healthy()
		s.WaitingFiles = []core.WaitingFile{{File: "users", Since: testTime().Add(-waited)}}
		if got := summary(problems.Find(s, &problems.Traffic{}, testTime())); got != want {
			t.Errorf("Find after %v = %q, want %q", waited, got, want)
		}
	}
}

func TestFileThatMightLiftARestrictionIsAProblemAtOnce(t *testing.T) {
	s := healthy()
	s.WaitingFiles = []core.WaitingFile{{File: "roost.yaml", Since: testTime(), Lifts: "the auth of route app"}}
	const want = "A change to roost.yaml is not in use, because the file was rewritten in place, and might lift the auth of route app."
	if got := problems.Find(s, &problems.Traffic{}, testTime()); len(got) != 1 || got[0].Text != want {
		t.Errorf("Find = %+v, want one problem with the text %q", got, want)
	}
}

func TestListenerThresholds(t *testing.T) {
	refused := func(code string, n, requests uint64) problems.Listener {
		return problems.Listener{Requests: requests, Refusals: map[string]uint64{code: n}}
	}
	for _, c := range []struct {
		recent problems.Listener
		want   string
	}{
		{refused("no_route", 9, 9), ""},
		{refused("no_route", 10, 50), "warn no_route"},
		{refused("no_route", 10, 51), ""},
		{refused("key_missing", 10, 10), "warn key_missing"},
		{refused("body_too_large", 10, 10), "warn requests_refused"},
		{refused("pool_full", 0, 10), ""},
		{refused("pool_full", 1, 1e6), "error pool_full"},
		{refused("out_of_resources", 1, 1e6), "error out_of_resources"},
		{refused("auth_timeout", 1, 1e6), "error auth_failing"},
		{refused("auth_unavailable", 100, 100), "error auth_failing"},
		{refused("auth_failed", 1, 1e6), "error auth_failing"},
		{refused("auth_denied", 100, 100), ""},
		{refused("client_gone", 100, 100), ""},
		{refused("https_required", 100, 100), ""},
		{refused("node_refused", 100, 100), ""},
		{problems.Listener{FailedHandshakes: 9}, ""},
		{problems.Listener{FailedHandshakes: 10, Handshakes: 40}, "warn handshakes_failing"},
		{problems.Listener{FailedHandshakes: 10, Handshakes: 41}, ""},
	} {
		traffic := &problems.Traffic{Listeners: map[string]problems.Listener{"web": c.recent}}
		if got := summary(problems.Find(healthy(), traffic, testTime())); got != c.want {
			t.Errorf("listener traffic %+v: problems = %q, want %q", c.recent, got, c.want)
		}
	}
}

func TestPoolThresholds(t *testing.T) {
	for recent, want := range map[*problems.Pool]string{
		{Requests: 2, Failed: 2}:    "",
		{Requests: 300, Failed: 3}:  "",
		{Requests: 299, Failed: 3}:  "warn requests_failing",
		{Requests: 100, Failed: 49}: "warn requests_failing",
		{Requests: 100, Failed: 50}: "error requests_failing",
		{Repeated: 99, Busy: 99}:    "",
		{Repeated: 100, Busy: 10}:   "",
		{Repeated: 100, Busy: 11}:   "warn homes_busy",
	} {
		traffic := &problems.Traffic{Pools: map[core.PoolID]problems.Pool{"app": *recent}}
		if got := summary(problems.Find(healthy(), traffic, testTime())); got != want {
			t.Errorf("pool traffic %+v: problems = %q, want %q", recent, got, want)
		}
	}
}

func TestTooManyGroupsAreAWarning(t *testing.T) {
	s := healthy()
	s.Pools[0].Moves = &core.MovesStatus{Saturated: true}
	if got := problems.Find(s, &problems.Traffic{}, testTime()); summary(got) != "warn memory_full" || !strings.Contains(got[0].Fix, "moves.remember") {
		t.Errorf("problems = %+v, want one memory_full warning with moves.remember in the fix", got)
	}
}

func TestFullMemoryIsAWarning(t *testing.T) {
	for keeps, fix := range map[string]string{"sessions": "set_cookie", "conversations": "split the pool"} {
		s := healthy()
		s.Pools[0].Keeps = keeps
		s.Pools[0].MemoryFull = new(testTime())
		if got := problems.Find(s, &problems.Traffic{}, testTime()); summary(got) != "warn memory_full" || !strings.Contains(got[0].Fix, fix) {
			t.Errorf("keeps: %s: problems = %+v, want one memory_full warning with %q in the fix", keeps, got, fix)
		}
	}
}

func TestConnectionLimitProblemExpiresAfterTheLastRefusal(t *testing.T) {
	for age, want := range map[time.Duration]string{
		59 * time.Second:  "error connection_limit",
		time.Minute:       "warn connection_limit",
		299 * time.Second: "warn connection_limit",
		5 * time.Minute:   "",
	} {
		s := healthy()
		last := testTime().Add(-age)
		s.Listeners[0].LastRefused = &last
		if got := summary(problems.Find(s, &problems.Traffic{}, testTime())); got != want {
			t.Errorf("%v after the last refusal: problems = %q, want %q", age, got, want)
		}
	}
}

func TestCertificateIsReportedOnceFrom14DaysBeforeExpiry(t *testing.T) {
	for left, want := range map[time.Duration]string{
		14 * 24 * time.Hour:           "",
		14*24*time.Hour - time.Second: "warn certificate_expiring",
		-time.Second:                  "error certificate_expired",
	} {
		s := healthy()
		certs := []core.CertStatus{{File: "web.pem", NotAfter: testTime().Add(left)}}
		s.Listeners = []core.ListenerStatus{{Name: "a", Certificates: certs}, {Name: "b", Certificates: certs}}
		if got := summary(problems.Find(s, &problems.Traffic{}, testTime())); got != want {
			t.Errorf("certificate with %v left: problems = %q, want %q", left, got, want)
		}
	}
}

func TestExpiryWarningDependsOnCertificateLifetime(t *testing.T) {
	const day = 24 * time.Hour
	for _, c := range []struct {
		lifetime, left time.Duration
		want           string
	}{
		{6 * day, 6 * day, ""}, {6 * day, day, ""}, {6 * day, day - time.Second, "warn certificate_expiring"},
		{3650 * day, 14 * day, ""}, {3650 * day, 13 * day, "warn certificate_expiring"},
	} {
		s := healthy()
		end := testTime().Add(c.left)
		s.Listeners = []core.ListenerStatus{{Name: "a", Certificates: []core.CertStatus{{File: "web.pem", NotBefore: end.Add(-c.lifetime), NotAfter: end}}}}
		if got := summary(problems.Find(s, &problems.Traffic{}, testTime())); got != c.want {
			t.Errorf("certificate with %v of %v left: problems = %q, want %q", c.left, c.lifetime, got, c.want)
		}
	}
}

func TestUnreadyNodeWithConnectionsIsListedOnce(t *testing.T) {
	p := &core.PoolStatus{
		Nodes:    []core.NodeStatus{{ID: "a", AdminState: "down", Connections: 12}},
		NotReady: []core.NodeStatus{{ID: "a", AdminState: core.NotReadyState}, {ID: "b", AdminState: core.NotReadyState}},
	}
	if got := problems.Listed(p); len(got) != 2 || problems.State(&got[0]) != core.NotReadyState || got[0].Connections != 12 || got[1].ID != "b" {
		t.Errorf("Listed = %+v, want a as not ready with 12 connections, and then b", got)
	}
}

func TestOutageReplacesFailingRequests(t *testing.T) {
	traffic := &problems.Traffic{Pools: map[core.PoolID]problems.Pool{"app": {Requests: 10, Failed: 10}}}
	for want, nodes := range map[string][]core.NodeStatus{
		"error pool_empty":                               nil,
		"error all_nodes_drained":                        {drained("n1", core.Healthy), drained("n2", core.Unhealthy)},
		"error no_healthy_node, warn node_unhealthy n2":  {drained("n1", core.Healthy), node("n2", core.Unhealthy)},
		"error requests_failing, warn node_unhealthy n2": {node("n1", core.Healthy), node("n2", core.Unhealthy)},
		"error requests_failing":                         {node("n1", core.Checking)},
	} {
		s := healthy()
		s.Pools[0].Nodes = nodes
		if got := summary(problems.Find(s, traffic, testTime())); got != want {
			t.Errorf("problems of a pool whose requests all fail = %q, want %q", got, want)
		}
	}
}

func TestProblemsAreOrderedBySeverityThenCodeThenNewest(t *testing.T) {
	s := healthy()
	now := testTime()
	older := node("older", core.Unhealthy)
	newer := node("newer", core.Unhealthy)
	older.Since, newer.Since = now.Add(-time.Hour), now.Add(-time.Minute)
	s.Pools[0].Nodes = append(s.Pools[0].Nodes, node("ailing", core.Degraded), older, newer)
	s.Reload.OK = false
	s.Draining = true
	traffic := &problems.Traffic{Pools: map[core.PoolID]problems.Pool{"app": {Requests: 10, Failed: 10}}}
	const want = "error requests_failing, warn shutting_down, warn node_unhealthy newer, warn node_unhealthy older, warn node_degraded ailing, warn reload_failed"
	if got := summary(problems.Find(s, traffic, now)); got != want {
		t.Errorf("order of problems:\ngot  %s\nwant %s", got, want)
	}
}

func TestProgramOutputGoesIntoDetails(t *testing.T) {
	s := healthy()
	s.Services = []core.ServiceStatus{{ID: "db", Problem: "exited with status 1:\nfirst\nsecond\n"}}
	p := problems.Find(s, &problems.Traffic{}, testTime())[0]
	if p.Text != "Service db has a problem: exited with status 1." || !slices.Equal(p.Details, []string{"first", "second"}) {
		t.Errorf("problem text %q with details %q, want the exit status in the text and both output lines in the details", p.Text, p.Details)
	}
}

func TestOnsetIsStableAndResetsAfterTheProblemEnds(t *testing.T) {
	var onsets problems.Onsets
	start := testTime()
	// Each step maps the current problems, as subject and text, to the second in which they began.
	for second, step := range []map[string]int{
		{"a: 1 request": 0},
		{"a: 2 requests": 0, "b: 1 request": 1},
		{"b: 1 request": 1},
		{"a: 1 request": 3, "b: 1 request": 1},
		{},
		{"b: 1 request": 5},
	} {
		var current []core.Problem
		for text := range step {
			current = append(current, core.Problem{Code: "homes_busy", Subject: core.Subject{Name: text[:1]}, Text: text})
		}
		onsets.Date(current, start.Add(time.Duration(second)*time.Second))
		for _, p := range current {
			if got, want := p.Since.Sub(start), time.Duration(step[p.Text])*time.Second; got != want {
				t.Errorf("second %d: %q began at %v, want %v", second, p.Text, got, want)
			}
		}
	}
}

func TestOnsetsKeepAKnownStart(t *testing.T) {
	known := testTime().Add(-time.Hour)
	current := []core.Problem{{Code: "node_unhealthy", Since: known}}
	new(problems.Onsets).Date(current, testTime())
	if !current[0].Since.Equal(known) {
		t.Errorf("Since after Date = %v, want the unchanged %v", current[0].Since, known)
	}
}

func TestCatalogDescribesEachCodeOnce(t *testing.T) {
	seen := map[string]bool{}
	for _, d := range problems.Catalog() {
		if seen[d.Code] {
			t.Errorf("Catalog() lists %s twice", d.Code)
		}
		seen[d.Code] = true
		if d.Severity != "info" && !strings.HasPrefix(d.Severity, "warn") && !strings.HasPrefix(d.Severity, "error") {
			t.Errorf("%s: Severity = %q, want it to be info, or to begin with warn or error", d.Code, d.Severity)
		}
		if !strings.HasSuffix(d.Meaning, ".") || !strings.HasSuffix(d.Remedy, ".") {
			t.Errorf("%s: Meaning = %q, Remedy = %q, want full sentences", d.Code, d.Meaning, d.Remedy)
		}
	}
}

func TestOutageNamesTheSettingOfACheckThatFailsOnAllNodes(t *testing.T) {
	for failure, setting := range map[core.CheckFailure]string{core.CheckNotFound: "health.probe (--health)", core.CheckTimeout: "health.timeout"} {
		s := healthy()
		s.Pools[0].Nodes = []core.NodeStatus{node("n1", core.Unhealthy)}
		s.Pools[0].CheckFailure = failure
		got := problems.Find(s, &problems.Traffic{}, testTime())[0]
		if got.Code != "no_healthy_node" || !strings.Contains(got.Fix, setting) {
			t.Errorf("%s: got %+v, want no_healthy_node with %s in the fix", failure, got, setting)
		}
	}
}

func TestNewKeysAreOnlyARemarkAndOnlyInCaches(t *testing.T) {
	for _, c := range []struct {
		keeps  string
		recent problems.Pool
		want   string
	}{
		{"cache", problems.Pool{First: 570, Repeated: 30}, "info keys_not_repeating"},
		{"cache", problems.Pool{First: 199}, ""},
		{"cache", problems.Pool{First: 800, Repeated: 200}, ""},
		{"cache", problems.Pool{Keyless: 1000}, ""},
		{"sessions", problems.Pool{First: 1000}, ""},
	} {
		s := healthy()
		s.Pools[0].Keeps = c.keeps
		_, remarks := problems.Split(problems.Find(s, &problems.Traffic{Pools: map[core.PoolID]problems.Pool{"app": c.recent}}, testTime()))
		if got := summary(remarks); got != c.want {
			t.Errorf("remarks for %s with %+v = %q, want %q", c.keeps, c.recent, got, c.want)
		}
	}
}

func TestOwnNetworkOrResolverIsNamedInsteadOfEachNode(t *testing.T) {
	n1 := node("n1", core.Unhealthy)
	n2 := node("n2", core.Unhealthy)
	relayed := n2
	relayed.Via = "lb2"
	for _, c := range []struct {
		failure   core.CheckFailure
		second    core.NodeStatus
		want, fix string
	}{
		{core.CheckUnreachable, n2, "error no_healthy_node", "Check this balancer's network"},
		{core.CheckResolver, n2, "error no_healthy_node", "resolv.conf"},
		{core.CheckUnreachable, drained("n2", core.Healthy), "error no_healthy_node, warn node_unhealthy n1", "Check the node's machine"},
		{core.CheckUnreachable, relayed, "warn node_unhealthy n1, warn node_relayed n2", "Check the program"},
		{core.CheckTimeout, n2, "error no_healthy_node, warn node_unhealthy n1, warn node_unhealthy n2", "health.timeout"},
	} {
		s := healthy()
		s.Pools[0].Nodes = []core.NodeStatus{n1, c.second}
		s.Pools[0].CheckFailure = c.failure
		if got := problems.Find(s, &problems.Traffic{}, testTime()); summary(got) != c.want || !strings.Contains(got[0].Fix, c.fix) {
			t.Errorf("%s: Find = %+v, want %s, with %q in the first fix", c.failure, got, c.want, c.fix)
		}
	}
}

func TestFailingResolverIsAProblemWhileNodesAreHealthy(t *testing.T) {
	s := healthy()
	s.Resolver = &core.ResolverStatus{Names: 3, FailingSince: testTime(), Error: "lookup a.test: i/o timeout"}
	const want = "The resolver is failing, so 3 host names keep their last addresses: lookup a.test: i/o timeout."
	if got := problems.Find(s, &problems.Traffic{}, testTime()); summary(got) != "warn resolver_failing" || got[0].Text != want {
		t.Errorf("Find = %+v, want resolver_failing with the text %q", got, want)
	}
}

func TestPoolWhoseFallbackServesIsOnlyAWarning(t *testing.T) {
	for health, want := range map[core.Health]string{core.Healthy: "warn no_healthy_node", core.Unhealthy: "error no_healthy_node"} {
		s := healthy()
		s.Pools = append(s.Pools[:1], core.PoolStatus{ID: "spare", Nodes: []core.NodeStatus{node("s1", health)}})
		s.Pools[0].Nodes = []core.NodeStatus{node("n1", core.Unhealthy)}
		s.Pools[0].Fallback = "spare"
		got := summary(problems.Find(s, &problems.Traffic{}, testTime()))
		if !strings.HasPrefix(got, want) || strings.Contains(got, "warn no_healthy_node") == strings.Contains(got, "error") {
			t.Errorf("problems with a %v fallback = %q, want %q first, and that code with no other severity", health, got, want)
		}
	}
}

func TestEmptyPoolKeepsItsCodeWhileItsFallbackServes(t *testing.T) {
	s := healthy()
	s.Pools = append(s.Pools[:1], core.PoolStatus{ID: "spare", Nodes: []core.NodeStatus{node("s1", core.Healthy)}})
	s.Pools[0].Nodes = nil
	s.Pools[0].Fallback = "spare"
	if got := summary(problems.Find(s, &problems.Traffic{}, testTime())); !strings.HasPrefix(got, "warn pool_empty") {
		t.Errorf("problems = %q, want the warning pool_empty", got)
	}
}

func TestRisksOfAPair(t *testing.T) {
	voter := func(id core.MemberID, heard bool) core.MemberStatus {
		return core.MemberStatus{ID: id, Roles: core.Balancer.String(), Voter: true, Heard: heard, BreaksTie: id == "lb1"}
	}
	for _, c := range []struct {
		others []core.MemberStatus
		strict bool
		want   []string
	}{
		{[]core.MemberStatus{voter("lb2", true)}, false, nil},
		{[]core.MemberStatus{voter("lb2", false)}, false, []string{"member_unreachable", "pair_alone"}},
		{[]core.MemberStatus{voter("lb2", true)}, true, []string{"strict_pair"}},
		{[]core.MemberStatus{voter("lb2", true), voter("lb3", false)}, true, []string{"member_unreachable"}},
	} {
		s := healthy()
		s.Pools[0].Strict = c.strict
		s.Members = core.MembersStatus{Self: "lb1", Leader: "lb1", Decides: "gossip", Majority: true, Members: append(c.others, voter("lb1", true))}
		var got []string
		for _, p := range problems.Find(s, &problems.Traffic{}, testTime()) {
			got = append(got, p.Code)
		}
		if slices.Sort(got); !slices.Equal(got, c.want) {
			t.Errorf("problems with the peers %+v and strict %v = %v, want %v", c.others, c.strict, got, c.want)
		}
	}
}
