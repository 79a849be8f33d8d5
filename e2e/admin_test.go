package e2e

import (
	"encoding/json"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"roost/internal/testkit/waittest"
)

func TestAdminAPIReportsTrafficAndEvents(t *testing.T) {
	t.Parallel()
	b := serve(t, "--nodes", nodeList(echoes(t, 3)...))
	for _, path := range []string{"/healthz", "/readyz"} {
		if code, _, body := b.ask(t, path); code != http.StatusOK {
			t.Errorf("GET %s: status %d, body %q; want 200", path, code, body)
		}
	}
	client := newClient(t, false)
	for i := range 50 {
		get(t, client, b.url(fmt.Sprintf("/r/f%d", i%10)))
	}
	waittest.Until(t, func() string { // a client may receive its response before the request is counted
		if n := b.status(t).Pools[0].InFlight; n > 0 {
			return fmt.Sprintf("%d requests are in flight, want 0", n)
		}
		return ""
	})
	s := b.status(t)
	if !s.Ready || s.Draining || len(s.Listeners) != 1 || s.Listeners[0].Address != b.addr || len(s.Pools) != 1 || len(s.Pools[0].Nodes) != 3 {
		t.Errorf("status = %+v, want ready, not draining, one listener on %s and one pool with 3 nodes", s, b.addr)
	}
	var requests uint64
	slots := 0
	for _, n := range s.Pools[0].Nodes {
		requests += n.Requests
		slots += n.Slots
		if n.InFlight != 0 || n.AdminState != "up" || n.Effective != 1 {
			t.Errorf("status of an idle node = %+v, want no requests in flight, duty up and effective weight 1", n)
		}
	}
	if requests != 50 || slots != s.Pools[0].Slots {
		t.Errorf("the nodes have %d requests and %d slots in total, want 50 and %d", requests, slots, s.Pools[0].Slots)
	}
	_, header, metrics := b.ask(t, "/metrics")
	if !strings.HasPrefix(header.Get("Content-Type"), "text/plain") {
		t.Errorf("/metrics: Content-Type = %q, want text/plain", header.Get("Content-Type"))
	}
	for _, name := range metricNames {
		if !strings.Contains(metrics, "\n# TYPE "+name+" ") {
			t.Errorf("/metrics: %s is missing", name)
		}
	}
	if strings.Contains(metrics, "/r/f") {
		t.Error("/metrics uses request keys as labels, so its cardinality is unbounded")
	}
}

func TestReadyzFailsWhileDraining(t *testing.T) {
	t.Parallel()
	room := newRoom()
	b := serve(t, "--nodes", newNode(t, room), "--drain", "2s")
	conn := dialRoom(t, b.url("/rooms/1")) // holds the drain open
	defer conn.CloseNow()
	b.signal(t, syscall.SIGTERM)
	waittest.Until(t, func() string {
		code, _, body := b.ask(t, "/readyz")
		if code != http.StatusServiceUnavailable || !strings.Contains(body, "draining") {
			return fmt.Sprintf("GET /readyz after SIGTERM: status %d, body %q; want 503 and \"draining\"", code, body)
		}
		return ""
	})
	if code, _, _ := b.ask(t, "/healthz"); code != http.StatusOK {
		t.Errorf("GET /healthz while draining: status %d, want 200", code)
	}
	b.wait(t, patience)
}

// TestAccessLogHasClientNodeAndReason reads the log after the balancer has exited and flushed it.
func TestAccessLogHasClientNodeAndReason(t *testing.T) {
	t.Parallel()
	file := filepath.Join(t.TempDir(), "access.log")
	b := serve(t, "--nodes", nodeList(echoes(t, 3)...), "--access-log", file, "--key", "{path[1]}", "--keeps", "sessions", "--on-missing-key", "reject")
	client := newClient(t, false)
	at := map[string]string{}
	for i := range 30 {
		key := fmt.Sprintf("f%d-\"é", i)
		resp, _ := get(t, client, b.url("/r/"+strings.NewReplacer(`"`, "%22", "é", "%C3%A9").Replace(key)))
		at[key] = resp.Header.Get("Node")
	}
	resp, text, err := do(client, http.MethodGet, b.url("/"), nil)
	if err != nil || resp.StatusCode != http.StatusBadRequest || !strings.Contains(text, "key_missing") {
		t.Errorf("GET without a key = %v, body %q, error %v; want status 400 and key_missing", resp, text, err)
	}
	if code := b.term(t); code != 0 {
		t.Fatalf("exit code after SIGTERM = %d, want 0", code)
	}
	log, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	lines := slices.Collect(strings.Lines(string(log)))
	if len(lines) != len(at)+1 {
		t.Fatalf("the access log has %d lines, want %d\n%s", len(lines), len(at)+1, log)
	}
	for _, line := range lines { // in any order
		var r map[string]any
		if err := json.Unmarshal([]byte(line), &r); err != nil {
			t.Fatalf("access log line is not valid JSON: %v\n%s", err, line)
		}
		if r["target"] == "/" {
			if r["status"] != 400.0 || r["reason"] != "key_missing" {
				t.Errorf("access log line of the refused request = %s, want status 400 and reason key_missing", line)
			}
			continue
		}
		key, _ := r["key"].(string)
		if decoded := strings.NewReplacer("%22", `"`, "%C3%A9", "é").Replace(key); at[decoded] == "" || r["node"] != at[decoded] || r["why"] != "home" || r["status"] != 200.0 {
			t.Errorf("access log line = %s, want a key that was sent, node %q, why home and status 200", line, at[decoded])
		}
		if when, err := time.Parse(time.RFC3339Nano, fmt.Sprint(r["ts"])); err != nil || time.Since(when) > time.Hour {
			t.Errorf("access log line = %s, want a recent RFC 3339 time in ts (parse error: %v)", line, err)
		}
	}
}

// metricNames lists the series that dashboards and alerts depend on. All must exist after some traffic.
var metricNames = []string{"roost_requests_total", "roost_response_bytes_total", "roost_request_duration_seconds",
	"roost_node_duration_seconds", "roost_connections_active", "roost_pool_in_flight", "roost_pool_waiting", "roost_spills_total",
	"roost_retries_total", "roost_no_healthy_node_requests_total", "roost_table_epoch", "roost_table_slots", "roost_node_up", "roost_node_weight",
	"roost_node_pressure_ratio", "roost_node_in_flight", "roost_node_connections", "roost_node_requests_total",
	"roost_node_connect_failures_total", "roost_node_connection_resets_total", "roost_node_errors_total", "roost_access_log_dropped_total",
	"roost_config_info", "roost_config_last_reload_success", "roost_config_last_reload_timestamp_seconds", "roost_store_up",
	"roost_revision", "roost_events_total", "roost_node_duty", "roost_admin_requests_total", "roost_build_info", "process_resident_memory_bytes", "go_goroutines"}
