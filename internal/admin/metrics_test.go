package admin

import (
	"bytes"
	"flag"
	"fmt"
	"log/slog"
	"os"
	"regexp"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus/testutil/promlint"

	"roost/internal/core"
	"roost/internal/testkit/budgettest"
)

var update = flag.Bool("update", false, "rewrite golden files")

var (
	functions = &core.Route{Name: "functions", PoolID: "fn"}
	site      = &core.Route{Name: "site", PoolID: "web"}
)

func views() []core.ListenerView {
	return []core.ListenerView{
		{Name: "public", Routes: []*core.Route{functions, site}},
		{Name: "inside", Routes: []*core.Route{functions}},
	}
}

// state returns a sample status with two pools, a draining unhealthy node, and problems of most kinds.
func state() core.Status {
	at := time.Date(2026, 11, 20, 12, 0, 0, 0, time.UTC)
	return core.Status{
		Version: "1.2.3", Cluster: "demo", Started: at, Ready: true, Config: "0123456789ab", Snapshot: 7, Revision: 42,
		Store: core.StoreStatus{Kind: "sqlite", Path: "/var/lib/roost/roost.db", Fault: "the disk is full"},
		Reload: core.ReloadStatus{At: at.Add(90500 * time.Millisecond), By: "file", Errors: []core.Mistake{
			{File: "/etc/roost.yaml", Line: 3, Column: 5, Path: "listeners.web", Code: "unknown_setting", Message: "unknown setting \"adress\"", Fix: "did you mean \"address\"?"},
			{File: "/etc/roost.yaml", Line: 3, Column: 5, Code: "unknown_setting", Message: "the same place once more"},
			{Code: "value", Message: "no file, no line"},
		}},
		Listeners: []core.ListenerStatus{
			{Name: "public", Address: ":443", TLS: true, Certificates: []core.CertStatus{
				{File: "/etc/roost/a.pem", Names: []string{"a.example"}, NotBefore: at.Add(-1440 * time.Hour), NotAfter: at.Add(720 * time.Hour)},
				{File: "/etc/roost/a.pem", Names: []string{"a.example"}, NotBefore: at.Add(-1440 * time.Hour), NotAfter: at.Add(720 * time.Hour)},
			}},
			{Name: "inside", Address: "127.0.0.1:8080"},
			{Name: "public", Address: ":8443", TLS: true, Retired: true, Connections: 1, Certificates: []core.CertStatus{
				{File: "/etc/roost/a.pem", Names: []string{"a.example"}, NotBefore: at.Add(-1440 * time.Hour), NotAfter: at.Add(720 * time.Hour)},
			}},
		},
		ACME: &core.ACMEStatus{Directory: "https://ca.example/acme", Certificates: []core.AutoCertStatus{
			{Name: "b.example", Issuer: "CA", NotAfter: new(at.AddDate(100, 0, 0))},
			{Name: "c.example", Issuer: "CA", NotAfter: new(at.AddDate(-10, 0, 0)), Error: "no such host"},
			{Name: "d.example"},
		}},
		StaleFiles: []core.StaleFile{{Listener: "public", Setting: "certificates", File: "/etc/roost/a.pem", Since: at}, {Listener: "public", Setting: "certificates", File: "/etc/roost/a.pem", Since: at}},
		Services: []core.ServiceStatus{
			{ID: "shop", State: "frozen", Since: at, Starts: 2, Wakes: 9, Started: &at, Woken: &at, WakeSeconds: 0.0007, Address: "0.0.0.0:80", Port: 3000, Connections: 3, Instances: 1},
			{ID: "bad", State: "paused", Since: at, Starts: 4, Wakes: 4, Problem: "ended with status 1 after 0.3 s, without a word", Refusing: true, Address: "127.0.0.1:41234", Port: 8000},
		},
		Members: core.MembersStatus{Summary: "lb2 is silent; 2 of 3 members are heard, lb1 leads", Self: "lb1", Decides: "gossip", Leader: "lb1", Majority: true,
			Epoch: "1.4.28-0a0b0c0d", Members: []core.MemberStatus{
				{ID: "lb1", Address: "10.0.0.1:7946", Roles: "balancer", Version: "1.2.3", Heard: true, Since: at, Voter: true, Epoch: "1.4.28-0a0b0c0d", Config: "0123456789ab"},
				{ID: "lb2", Address: "10.0.0.2:7946", Roles: "balancer", Since: at, Voter: true, Epoch: "1.4.27-0a0b0c0d"},
				{ID: "lb3", Address: "10.0.0.3:7946", Roles: "balancer", Heard: true, Since: at, Epoch: "1.4.27-0a0b0c0d", Config: "ba9876543210"},
			}},
		Pools: []core.PoolStatus{
			{ID: "fn", Epoch: "1.4.27-0a0b0c0d", Digest: "feedface0000", Slots: 4096, Homes: 3, Pins: 1, InFlight: 12, Waiting: 2,
				Moves: &core.MovesStatus{Rebalance: "running", Connections: 90, Strays: 7, SplitGroups: 2, Waiting: 5, Moved: 11,
					Nodes: []core.NodeLoad{{ID: "10.0.0.1:80", Connections: 90, Share: 45, Memory: 0.9, Full: true}, {ID: "n2", Share: 45}}},
				Spills: 30, Retries: 4, Panics: 1, Nodes: []core.NodeStatus{
					{ID: "10.0.0.1:80", Address: "10.0.0.1:80", Zone: "a", Sources: []string{"file"}, AdminState: "up", Health: "healthy", Since: at, Weight: 1,
						Effective: 1, Slots: 2048, InFlight: 12, Connections: 3, Pressure: 0.25, Requests: 1000, ConnectFail: 1,
						Broken: 2, Errors: 5, Suspicion: "its keys were slow"},
					{ID: "n2", Address: "10.0.0.2:80", Sources: []string{"api", "file"}, AdminState: "draining", Held: &core.Held{Cause: "operator", Since: at}, Health: "unhealthy", Reason: "connect: refused", Since: at,
						Weight: 2, Slots: 2048},
				}},
			{ID: "web", Epoch: "none", Sources: []core.SourceStatus{{Source: "dns:web.internal:80", Nodes: 3, Answered: &at},
				{Source: "consul:web", SilentSince: &at, Problem: "connection refused", Notes: []string{"one is left out"}}}},
		},
	}
}

func sources() Sources {
	return Sources{
		Status:      state,
		Connections: func() map[string]int64 { return map[string]int64{"public": 40, "inside": 2} },
		LogDropped:  func() uint64 { return 9 },
		Loops: func() []core.LoopStats {
			return []core.LoopStats{{Turns: 70, LongestTurn: 1500 * time.Microsecond, Connections: 3, Accepted: 9, HandedOff: 2, Passed: 1, IdleNodeConns: 4, Handshakes: 6, FailedHandshakes: 5, PendingHandshakes: 2}, {Turns: 1}}
		},
		Gossip: func() core.GossipStats {
			return core.GossipStats{Refused: map[string]uint64{"key": 3}, Dropped: 1, DuplicateNames: 1}
		},
		Latencies: func(f func(core.PoolID, core.NodeID, float64, float64)) { f("fn", "10.0.0.1:80", 0.012, 0.8) },
		Reasons:   []string{"node_unreachable", "queue_timeout", "head_invalid", "head_invalid"},
	}
}

// counted returns Metrics that have observed a few requests of each kind.
func counted() *Metrics {
	s := sources()
	s.Events = NewEvents(slog.DiscardHandler)
	slog.New(s.Events).Warn("something changed")
	m := NewMetrics(s)
	m.Configure(views())
	m.Reloaded("api", true)
	m.Reloaded("file", false)
	m.Reloaded("file", false)
	for _, r := range []core.Record{
		{Route: functions, Why: core.WhyHome, Status: 200, BytesIn: 10, BytesOut: 100, Nanos: 2e6, NodeNanos: 1e6},
		{Route: functions, Why: core.WhyHome, Status: 204, Nanos: 70e9, NodeNanos: 3e6},
		{Route: functions, Why: core.WhySpill, Status: 200, BytesOut: 1, Nanos: 500_000, NodeNanos: 400_000},
		{Listener: 1, Route: functions, Why: core.WhyRetry, Status: 502, Reason: "node_unreachable", Nanos: 1},
		{Route: site, Why: core.WhyBalance, Status: 101, Upgraded: true, BytesIn: 5, BytesOut: 6, Nanos: 3600e9, NodeNanos: 2e6},
		{Route: site, Why: core.WhyHome, Proto: core.ProtoTCP, BytesIn: 1, BytesOut: 2, Nanos: 3600e9, NodeNanos: 2e6},
		{Status: 400, Reason: "head_invalid", Nanos: 1000},
		{Status: 400, Reason: "not one of ours", Nanos: -5},
		{Why: core.WhyLastResort, Route: site, Nanos: 1000}, // the client was gone
		{Listener: 9, Route: site, Status: 999, Nanos: 1000},
	} {
		m.Observe(&r)
	}
	return m
}

// exposition scrapes m and returns Roost's own metrics, without the count of admin requests.
func exposition(t *testing.T, m *Metrics) string {
	t.Helper()
	o := options()
	o.Metrics = m
	w := call(New(o), "GET", "/metrics", "")
	if w.Code != 200 {
		t.Fatalf("GET /metrics: status %d, want 200: %s", w.Code, w.Body)
	}
	body := w.Body.String()
	var ours []string
	for line := range strings.Lines(body) {
		if regexp.MustCompile(`^(# (HELP|TYPE) )?roost_`).MatchString(line) && !strings.Contains(line, "roost_admin_requests_total") {
			ours = append(ours, line)
		}
	}
	if len(ours) == strings.Count(body, "\n") {
		t.Error("the metrics of the runtime and the process are missing")
	}
	return strings.Join(ours, "")
}

// value returns the value of a series in text, or 0 if it is absent.
func value(t *testing.T, text, series string) (v float64) {
	t.Helper()
	if _, after, ok := strings.Cut("\n"+text, "\n"+series+" "); ok {
		if _, err := fmt.Sscan(after, &v); err != nil {
			t.Fatal(err)
		}
	}
	return v
}

func golden(t *testing.T, file, got string) {
	t.Helper()
	if *update {
		if err := os.WriteFile(file, []byte(got), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	want, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	if got != string(want) {
		t.Errorf("the output differs from %s; run with -update and read the diff. Got:\n%s", file, got)
	}
}

func TestMetricsMatchGoldenFile(t *testing.T) {
	golden(t, "testdata/metrics.golden", exposition(t, counted()))
}

func TestTheExpositionFollowsPrometheusRules(t *testing.T) {
	problems, err := promlint.New(bytes.NewReader([]byte(exposition(t, counted())))).Lint()
	if err != nil {
		t.Fatal(err)
	}
	for _, p := range problems {
		t.Errorf("promlint rejects %s: %s", p.Metric, p.Text)
	}
}

func TestCountsSurviveAReload(t *testing.T) {
	m := counted()
	before := exposition(t, m)
	for range 3 {
		m.Configure(views())
	}
	if after := exposition(t, m); after != before {
		t.Errorf("reloading the same configuration changed the metrics to:\n%s\nwant:\n%s", after, before)
	}
	// The listeners swap positions, one route is removed and one is added.
	fresh := &core.Route{Name: "fresh", PoolID: "fn"}
	m.Configure([]core.ListenerView{{Name: "inside", Routes: []*core.Route{functions, fresh}}, {Name: "public", Routes: []*core.Route{functions}}})
	m.Observe(&core.Record{Listener: 1, Route: functions, Why: core.WhyHome, Status: 200, Nanos: 1})
	m.Observe(&core.Record{Listener: 1, Route: site, Why: core.WhyHome, Status: 200, Nanos: 1}) // began before the reload
	text := exposition(t, m)
	for series, want := range map[string]float64{
		`roost_requests_total{code_class="2xx",listener="public",pool="fn",route="functions",why="home"}`:  3,
		`roost_requests_total{code_class="5xx",listener="inside",pool="fn",route="functions",why="retry"}`: 1,
		`roost_requests_total{code_class="2xx",listener="public",pool="",route="",why="home"}`:             1,
		`roost_request_duration_seconds_count{route="functions"}`:                                          5,
		`roost_node_duration_seconds_count{pool="fn"}`:                                                     3,
		`roost_refusals_total{listener="public",reason="head_invalid"}`:                                    1,
	} {
		if got := value(t, text, series); got != want {
			t.Errorf("%s is %v, want %v", series, got, want)
		}
	}
	if strings.Contains(text, `route="site"`) {
		t.Error("the removed route site still has series")
	}
	// A route with the same name and another pool gets its own series.
	elsewhere := &core.Route{Name: "functions", PoolID: "web"}
	m.Configure([]core.ListenerView{{Name: "public", Routes: []*core.Route{elsewhere}}})
	m.Observe(&core.Record{Route: elsewhere, Why: core.WhyHome, Status: 200, Nanos: 1})
	series := `roost_requests_total{code_class="2xx",listener="public",pool="web",route="functions",why="home"}`
	if got := value(t, exposition(t, m), series); got != 1 {
		t.Errorf("%s is %v, want 1", series, got)
	}
}

// While a listener moves to another address it appears twice, and unused listeners leave empty entries.
func TestRetiredListenersKeepTheirCounts(t *testing.T) {
	m := counted()
	old := core.ListenerView{Name: "public", Routes: []*core.Route{functions, site}, Retired: true}
	moved := core.ListenerView{Name: "public", Routes: []*core.Route{functions}}
	m.Configure([]core.ListenerView{old, {}, {}, moved})
	m.Observe(&core.Record{Listener: 0, Route: functions, Why: core.WhyHome, Status: 200, Nanos: 1})
	m.Observe(&core.Record{Listener: 0, Route: site, Why: core.WhyHome, Status: 200, Nanos: 1})
	m.Observe(&core.Record{Listener: 3, Route: functions, Why: core.WhyHome, Status: 200, Nanos: 1})
	m.Configure([]core.ListenerView{old, {}, {}, moved})
	text := exposition(t, m)
	for series, want := range map[string]float64{
		`roost_requests_total{code_class="2xx",listener="public",pool="fn",route="functions",why="home"}`: 4,
		`roost_requests_total{code_class="2xx",listener="public",pool="web",route="site",why="home"}`:     1,
		`roost_refusals_total{listener="public",reason="head_invalid"}`:                                   1,
	} {
		if got := value(t, text, series); got != want {
			t.Errorf("%s is %v, want %v", series, got, want)
		}
	}
	m.Configure([]core.ListenerView{{}, {}, {}, moved}) // the old listener's last connection has closed
	text = exposition(t, m)
	if strings.Contains(text, `route="site"`) || value(t, text, `roost_refusals_total{listener="public",reason="head_invalid"}`) != 1 {
		t.Errorf("after the retired listener closed: want no series for route site, and its refusal still counted; got:\n%s", text)
	}
}

func TestReloadMetrics(t *testing.T) {
	s := sources()
	st := state()
	s.Status = func() core.Status { return st }
	m := NewMetrics(s)
	at := func(series string) float64 { t.Helper(); return value(t, exposition(t, m), series) }
	place := `roost_config_error_info{code="unknown_setting",column="5",file="/etc/roost.yaml",line="3"}`
	if at(place) != 1 || strings.Contains(exposition(t, m), "\nroost_config_last_reload_success 1") {
		t.Error("after a failed reload, roost_config_error_info is missing or roost_config_last_reload_success is 1")
	}
	st.Reload.Errors = nil
	for i := range 100 {
		st.Reload.Errors = append(st.Reload.Errors, core.Mistake{File: "f", Line: i, Code: "value"})
	}
	if n := strings.Count(exposition(t, m), "\nroost_config_error_info{"); n != maxMistakeSeries {
		t.Errorf("100 errors give %d roost_config_error_info series, want %d", n, maxMistakeSeries)
	}
	st.Reload = core.ReloadStatus{At: st.Reload.At, By: "api", OK: true}
	if at("roost_config_last_reload_success") != 1 || strings.Contains(exposition(t, m), "roost_config_error_info") {
		t.Error("after a successful reload, roost_config_error_info remains or roost_config_last_reload_success is not 1")
	}
	st.Store.Fault = ""
	if at("roost_store_up") != 1 {
		t.Error("roost_store_up is not 1 for a store without a fault")
	}
}

func TestResponsesAreCountedByStatusClass(t *testing.T) {
	o := options()
	s := New(o)
	for _, target := range []string{"/healthz", "/none", "/api/v1/none", "/api/v1/status"} {
		call(s, "GET", target, "")
	}
	body := call(s, "GET", "/metrics", "").Body.String()
	if value(t, body, `roost_admin_requests_total{code_class="2xx"}`) != 2 || value(t, body, `roost_admin_requests_total{code_class="4xx"}`) != 2 {
		t.Errorf("want roost_admin_requests_total to be 2 for both 2xx and 4xx, got:\n%s", body)
	}
}

func TestNamesThatAreNotUTF8DoNotBreakAScrape(t *testing.T) {
	s := sources()
	s.Status = func() core.Status {
		return core.Status{Version: "\xff", Pools: []core.PoolStatus{{ID: "a\xffb", Epoch: "\xff"}}}
	}
	m := NewMetrics(s)
	bad := &core.Route{Name: "r\xff", PoolID: "p\xff"}
	m.Configure([]core.ListenerView{{Name: "l\xff", Routes: []*core.Route{bad}}})
	m.Observe(&core.Record{Route: bad, Status: 200, Nanos: 1, NodeNanos: 1})
	if text := exposition(t, m); !strings.Contains(text, "r\ufffd") || !strings.Contains(text, "a\ufffdb") {
		t.Errorf("want the route's and the pool's series, with U+FFFD for invalid bytes; got:\n%s", text)
	}
}

func TestCountsSurviveConcurrentReloadsAndScrapes(t *testing.T) {
	m := NewMetrics(sources())
	m.Configure(views())
	const writers, each = 4, 20_000
	var counting sync.WaitGroup
	for range writers {
		counting.Go(func() {
			r := core.Record{Route: functions, Why: core.WhyHome, Status: 200, BytesOut: 1, Nanos: 2e6, NodeNanos: 1e6, Reason: "x"}
			for range each {
				m.Observe(&r)
			}
		})
	}
	for range 20 {
		m.Configure(views())
		if _, err := m.registry.Gather(); err != nil {
			t.Errorf("Gather during concurrent updates failed: %v", err)
		}
	}
	counting.Wait()
	text := exposition(t, m)
	for _, series := range []string{
		`roost_requests_total{code_class="2xx",listener="public",pool="fn",route="functions",why="home"}`,
		`roost_response_bytes_total{listener="public",pool="fn",route="functions"}`,
		`roost_request_duration_seconds_count{route="functions"}`,
		`roost_request_duration_seconds_bucket{route="functions",le="0.0025"}`,
		`roost_node_duration_seconds_count{pool="fn"}`,
		`roost_refusals_total{listener="public",reason="other"}`,
	} {
		if got := value(t, text, series); got != writers*each {
			t.Errorf("%s is %v, want %d", series, got, writers*each)
		}
	}
}

func TestEveryChoiceReasonHasACounter(t *testing.T) {
	if last := core.Why(numReasons - 1).String(); last == "" {
		t.Errorf("core.Why(%d) has no name, so numReasons is too large", numReasons-1)
	}
	defer func() {
		if recover() == nil {
			t.Errorf("the reason %s has no counter; increase numReasons", core.Why(numReasons))
		}
	}()
	_ = core.Why(numReasons).String()
}

func TestCountingAllocatesNothing(t *testing.T) {
	if budgettest.Delegate(t) {
		return
	}
	m := counted()
	r := core.Record{Route: functions, Why: core.WhyHome, Status: 502, BytesIn: 1, BytesOut: 1, Nanos: 2e6, NodeNanos: 1e6,
		Reason: "node_unreachable"}
	if n := testing.AllocsPerRun(100, func() { m.Observe(&r) }); n != 0 {
		t.Errorf("Observe made %v allocations, want 0", n)
	}
}

func BenchmarkObserve(b *testing.B) {
	m := counted()
	b.ReportAllocs()
	b.RunParallel(func(pb *testing.PB) {
		r := core.Record{Route: functions, Why: core.WhyHome, Status: 200, BytesOut: 1000, Nanos: 2e6, NodeNanos: 1e6}
		for pb.Next() {
			m.Observe(&r)
		}
	})
}

// BenchmarkScrape measures one scrape of 100 routes and 500 nodes.
func BenchmarkScrape(b *testing.B) {
	s := sources()
	st := state()
	for i := range 500 {
		st.Pools[0].Nodes = append(st.Pools[0].Nodes, core.NodeStatus{ID: core.NodeID(fmt.Sprint("node", i))})
	}
	s.Status = func() core.Status { return st }
	m := NewMetrics(s)
	var routes []*core.Route
	for i := range 100 {
		routes = append(routes, &core.Route{Name: fmt.Sprint("route", i), PoolID: "fn"})
	}
	m.Configure([]core.ListenerView{{Name: "public", Routes: routes}})
	for _, rt := range routes {
		for why := range numReasons {
			m.Observe(&core.Record{Route: rt, Why: core.Why(why), Status: 200, Nanos: 1e6, NodeNanos: 1e6})
		}
	}
	for b.Loop() {
		if _, err := m.registry.Gather(); err != nil {
			b.Fatal(err)
		}
	}
}

func TestFailureOfAnAuthServiceCountsForItsOwnPool(t *testing.T) {
	rt := &core.Route{Name: "site", PoolID: "app", Auth: &core.Auth{PoolID: "login"}}
	m := NewMetrics(Sources{Status: func() core.Status { return core.Status{} }})
	m.Configure([]core.ListenerView{{Name: "web", Routes: []*core.Route{rt}}})
	m.Observe(&core.Record{Route: rt, Pool: "login", Status: 503, Reason: "auth_unavailable"})
	if app, login := m.Outcomes("app").Failed, m.Outcomes("login").Failed; app != 0 || login != 1 {
		t.Errorf("app has %d failures and login %d, want 0 and 1", app, login)
	}
}

func TestRemovedNodeLosesItsLatencyWithItsOtherSeries(t *testing.T) {
	s := sources()
	s.Latencies = func(f func(core.PoolID, core.NodeID, float64, float64)) {
		f("fn", "n2", 1, 2)
		f("fn", "removed", 3, 4)
		f("web", "n2", 5, 6) // only the other pool still has it
	}
	var got string
	for line := range strings.Lines(exposition(t, NewMetrics(s))) {
		if strings.HasPrefix(line, "roost_node_latency_seconds") {
			got += line
		}
	}
	const want = `roost_node_latency_seconds{node="n2",percentile="50",pool="fn"} 1
roost_node_latency_seconds{node="n2",percentile="99",pool="fn"} 2
`
	if got != want {
		t.Errorf("latency series:\n%swant:\n%s", got, want)
	}
}
