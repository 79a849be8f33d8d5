package e2e

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/url"
	"os/exec"
	"regexp"
	"strings"
	"testing"
	"time"

	"roost/internal/testkit/porttest"
	"roost/internal/testkit/waittest"
)

const (
	rulesFile = "../packaging/prometheus/rules.yaml"
	boardFile = "../packaging/grafana/roost.json"
)

func TestEachAlertHasAFiringAndASilentRuleTest(t *testing.T) {
	promtool := program(t, "promtool")
	mustRun(t, "", promtool, "check", "rules", rulesFile)
	tests := strings.Replace(rulesFile, ".yaml", "_test.yaml", 1)
	mustRun(t, "", promtool, "test", "rules", tests)
	for _, alert := range regexp.MustCompile(`- alert: (\w+)`).FindAllStringSubmatch(readText(t, rulesFile), -1) {
		if text := readText(t, tests); !strings.Contains(text, "- alertname: "+alert[1]+"\n") || !strings.Contains(text, "{ alertname: "+alert[1]+",") {
			t.Errorf("%s lacks a test in which it fires, or one in which it is silent", alert[1])
		}
	}
}

func TestDashboardAndAlertRulesWorkWithALiveBalancer(t *testing.T) {
	prometheus := program(t, "prometheus")
	dir := files(t.TempDir())
	cert, key := expiringPair(t, dir, "web", 48*time.Hour)
	node := http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/reset" {
			panic(http.ErrAbortHandler)
		}
	})
	metrics := porttest.Free(t)
	b := serveConfig(t, 2, fmt.Sprintf(`
listeners: { web: { address: "127.0.0.1:0" }, secure: { address: "127.0.0.1:0", tls: { certificates: [ { cert: %q, key: %q } ] } },
  shop: { address: "127.0.0.1:0", service: shop } }
admin: { listen: ADMIN, metrics_listen: %q }
gossip: { listen: %q, key: %q }
routes: [ { match: { path: /lost }, pool: down }, { pool: app } ]
pools: { app: { nodes: [ "a=%s", "b=%s" ], fallback: down }, down: { nodes: [ %q ] } }
services: { shop: { command: "false", port: 3000 } }
`, cert, key, metrics, porttest.Free(t), dir.write(t, "gossip.key", []byte(mustRun(t, "", roostBinary(t), "keygen"))), newNode(t, node), newNode(t, node), porttest.Free(t)))
	t.Cleanup(func() { b.term(t) }) // also ends the supervisor
	b.must(t, "nodes", "drain", "b", "--pool", "app")
	client := newClient(t, false)
	traffic := func() {
		for _, path := range []string{"/a", "/a", "/a", "/lost", "/reset", "/a"} {
			statusOf(t, client, "http://"+b.addrs["web"]+path)
		}
	}

	api := porttest.Free(t)
	config := dir.write(t, "prometheus.yaml", fmt.Appendf(nil, `
global: { scrape_interval: 250ms, evaluation_interval: 250ms }
rule_files: [ %q ]
scrape_configs: [ { job_name: roost, static_configs: [ { targets: [ %q ] } ] } ]
`, dir.write(t, "rules.yaml", []byte(readText(t, rulesFile))), metrics))
	start(t, exec.Command(prometheus, "--config.file", config, "--storage.tsdb.path", t.TempDir(), "--web.listen-address", api)).listens(t, api)
	finds := func(query string) {
		t.Helper()
		waittest.Until(t, func() string {
			traffic()
			var answer struct{ Data struct{ Result []any } }
			_, text, _ := do(client, http.MethodGet, "http://"+api+"/api/v1/query?query="+url.QueryEscape(query), nil) // 503 while it starts
			if json.Unmarshal([]byte(text), &answer); len(answer.Data.Result) == 0 {
				return "Prometheus has no result for " + query + ": " + text
			}
			return ""
		})
	}

	var board struct {
		Panels []struct{ Targets []struct{ Expr string } }
	}
	if err := json.Unmarshal([]byte(readText(t, boardFile)), &board); err != nil || !strings.Contains(board.Panels[0].Targets[0].Expr, "roost_came_home_total") {
		t.Fatalf("%s: want valid JSON whose first panel shows roost_came_home_total; parse error: %v", boardFile, err)
	}
	for _, panel := range board.Panels {
		for _, target := range panel.Targets {
			finds(strings.NewReplacer("$job", "roost", "$pool", ".*", "$__rate_interval", "1m").Replace(target.Expr))
		}
	}
	for _, alert := range []string{`"RoostProblem",code="no_healthy_node",name="down"`, `"RoostWarning",code="node_unhealthy",name="down"`,
		`"RoostNoHealthyNode",pool="down"`, `"RoostErrors"`, `"RoostCertificateExpires"`, `"RoostDrainForgotten",node="b"`} {
		finds("ALERTS{alertname=" + alert + "}")
	}
	finds("roost_node_connection_resets_total > 0")
	finds("roost_no_healthy_node_requests_total > 0")

	_, live := get(t, client, "http://"+metrics+"/metrics")
	for _, name := range regexp.MustCompile(`[^:\w]((roost|process)_\w+)`).FindAllStringSubmatch(readText(t, rulesFile)+readText(t, boardFile), -1) {
		if !regexp.MustCompile(`(?m)^` + name[1] + `[ {]`).MatchString(live) {
			t.Errorf("the rules or the dashboard use the metric %s, which the balancer does not export", name[1])
		}
	}
	mustRun(t, "", "sh", "-c", `"$0" check metrics <"$1"`, program(t, "promtool"), dir.write(t, "metrics", []byte(live)))
}

func TestTheMetricsListenerServesNothingElse(t *testing.T) {
	t.Parallel()
	public := porttest.Free(t)
	config := func(admin, metrics string) []byte {
		return fmt.Appendf(nil, "listeners: { web: { address: \"127.0.0.1:0\" } }\nadmin: { listen: %q, metrics_listen: %q }\npools: { app: { nodes: [] } }", admin, metrics)
	}
	dir := files(t.TempDir())
	admin := porttest.Free(t)
	b := launch(t, 1, admin, "-c", dir.write(t, "roost.yaml", config(admin, public)))
	client := newClient(t, false)
	check := func() {
		t.Helper()
		for request, want := range map[string]int{"GET /metrics": 200, "GET /healthz": 200, "GET /readyz": 200, "GET /": 404, "GET /ui": 404,
			"GET /api/v1/status": 404, "POST /api/v1/reload": 404, "POST /metrics": 405} {
			method, path, _ := strings.Cut(request, " ")
			if res, _, err := do(client, method, "http://"+public+path, nil); err != nil || res.StatusCode != want {
				t.Errorf("%s on the metrics listener: response %v, error %v; want status %d", request, res, err, want)
			}
		}
		if _, text := get(t, client, "http://"+public+"/readyz?verbose"); text != "ready\n" {
			t.Errorf("GET /readyz?verbose on the metrics listener = %q, want %q", text, "ready\n")
		}
	}
	check()
	b.upgrade(t)
	check()
	dir.write(t, "roost.yaml", config(public, admin))
	if out, errs, code := b.roost(t, "reload"); code == 0 || !strings.Contains(out+errs, "cannot change between") {
		t.Errorf("roost reload with swapped admin and metrics addresses: exit code %d, want a failure with \"cannot change between\"\n%s%s", code, out, errs)
	}
	check()
}
