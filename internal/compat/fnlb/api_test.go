package fnlb

import (
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"roost/internal/core"
	"roost/internal/core/mono"
	"roost/internal/testkit/budgettest"
)

// doRequest sends one request, and returns the response's status, Content-Type and body.
func doRequest(t *testing.T, h http.Handler, method, path, body string) (int, string, string) {
	t.Helper()
	srv := httptest.NewServer(h)
	defer srv.Close()
	req, err := http.NewRequest(method, srv.URL+path, strings.NewReader(body))
	if err != nil {
		t.Fatal(err)
	}
	req.Header.Set("Content-Type", "application/x-www-form-urlencoded") // as curl -d sends it
	resp, err := srv.Client().Do(req)
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	b, err := io.ReadAll(resp.Body)
	if err != nil {
		t.Fatal(err)
	}
	return resp.StatusCode, resp.Header.Get("Content-Type"), string(b)
}

const plain = "text/plain; charset=utf-8"

// The bodies are fnlb's own, byte for byte, as recorded from fnproject/lb at 1fc19e9.
func TestAPIResponsesMatchFnlbByteForByte(t *testing.T) {
	tests := []struct {
		name, method, path, body string
		status                   int
		kind, want               string
	}{
		{"nodes", "GET", "/1/lb/nodes", "", 200, plain, `{"nodes":{"127.0.0.1:21001":"online","127.0.0.1:22002":"online","127.0.0.1:29999":"offline"}}` + "\n"},
		{"add", "PUT", "/1/lb/nodes", `{"node":"127.0.0.1:1"}`, 200, plain, `{"msg":"node added"}` + "\n"},
		{"add again", "PUT", "/1/lb/nodes", `{"node":"127.0.0.1:21001"}`, 200, plain, `{"msg":"node added"}` + "\n"},
		{"case-insensitive field", "PUT", "/1/lb/nodes", `{"Node":"127.0.0.1:1"}`, 200, plain, `{"msg":"node added"}` + "\n"},
		{"delete", "DELETE", "/1/lb/nodes", `{"node":"127.0.0.1:21001"}`, 200, plain, `{"msg":"node deleted"}` + "\n"},
		{"delete unknown", "DELETE", "/1/lb/nodes", `{"node":"127.0.0.1:7"}`, 200, plain, `{"msg":"node deleted"}` + "\n"},
		{"bad JSON", "PUT", "/1/lb/nodes", `nope`, 400, plain, `{"msg":"invalid character 'o' in literal null (expecting 'u')"}` + "\n"},
		{"no body", "PUT", "/1/lb/nodes", ``, 400, plain, `{"msg":"EOF"}` + "\n"},
		{"no body to delete", "DELETE", "/1/lb/nodes", ``, 400, plain, `{"msg":"EOF"}` + "\n"},
		{"another method", "POST", "/1/lb/nodes", `{"node":"127.0.0.1:1"}`, 200, "", ""},
		{"unknown method", "BREW", "/1/lb/nodes", ``, 200, "", ""},
		{"no statistics", "GET", "/1/lb/stats", "", 200, plain, `{"stats":null}` + "\n"},
		{"statistics by any method", "POST", "/1/lb/stats", "x", 200, plain, `{"stats":null}` + "\n"},
		{"an unknown path", "GET", "/1/lb/other", "", 404, plain, `{"msg":"unknown command"}` + "\n"},
		{"the root", "GET", "/", "", 404, plain, `{"msg":"unknown command"}` + "\n"},
		{"oversized body", "PUT", "/1/lb/nodes", `{"node":"` + strings.Repeat("x", maxBody), 413, plain, `{"msg":"http: request body too large"}` + "\n"},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			b := &balancer{verdicts: map[core.NodeID]core.Health{"127.0.0.1:21001": core.Healthy, "127.0.0.1:22002": core.Degraded, "127.0.0.1:29999": core.Checking}}
			lb := b.lb(t)
			if _, err := lb.Begin(t.Context(), []string{"127.0.0.1:29999", "127.0.0.1:21001", "127.0.0.1:22002"}); err != nil {
				t.Fatal(err)
			}
			status, kind, body := doRequest(t, lb.Handler(), tt.method, tt.path, tt.body)
			if status != tt.status || kind != tt.kind || body != tt.want {
				t.Errorf("%s %s = %d %q %q, want %d %q %q", tt.method, tt.path, status, kind, body, tt.status, tt.kind, tt.want)
			}
		})
	}
}

func TestEmptyNodeIsRefusedButCanBeDeleted(t *testing.T) {
	lb := new(balancer).lb(t)
	for _, request := range []string{`{}`, `null`, `{"node":""}`, `{"node":" "}`, `{"address":"a:1"}`} {
		status, _, body := doRequest(t, lb.Handler(), "PUT", "/1/lb/nodes", request)
		rows, _ := lb.opts.Table.List(t.Context())
		if status != 400 || !strings.Contains(body, "names no node") || len(rows) > 0 {
			t.Errorf("PUT %s = %d %q, and the table has %q; want 400, the cause, and no row", request, status, body, rows)
		}
	}
	if err := lb.opts.Table.Add(t.Context(), ""); err != nil { // as the original does
		t.Fatal(err)
	}
	doRequest(t, lb.Handler(), "DELETE", "/1/lb/nodes", `{"node":""}`)
	if rows, _ := lb.opts.Table.List(t.Context()); len(rows) > 0 {
		t.Errorf("the table has %q after the delete, want no row", rows)
	}
}

func TestWithoutNodesTheListIsAnEmptyObject(t *testing.T) {
	if _, _, body := doRequest(t, new(balancer).lb(t).Handler(), "GET", "/1/lb/nodes", ""); body != `{"nodes":{}}`+"\n" {
		t.Errorf("GET /1/lb/nodes = %q, want an empty object of nodes", body)
	}
}

func TestTableErrorIsReturnedWithItsMessage(t *testing.T) {
	b := &balancer{table: table{fault: errTable}}
	for _, method := range []string{"PUT", "DELETE"} {
		status, _, body := doRequest(t, b.lb(t).Handler(), method, "/1/lb/nodes", `{"node":"a:1"}`)
		if status != 500 || body != `{"msg":"database is locked"}`+"\n" {
			t.Errorf("%s /1/lb/nodes = %d %q, want 500 with the message \"database is locked\"", method, status, body)
		}
	}
}

func TestChangesApplyImmediatelyAndInvalidNodesStayOffline(t *testing.T) {
	b := &balancer{verdicts: map[core.NodeID]core.Health{"a:1": core.Healthy}}
	lb := b.lb(t)
	for _, n := range []string{"a:1", "garbage"} {
		doRequest(t, lb.Handler(), "PUT", "/1/lb/nodes", `{"node":"`+n+`"}`)
	}
	if ids := b.last(t); len(ids) != 1 || ids[0] != "a:1" {
		t.Errorf("nodes listed to the balancer = %q, want only a:1", ids)
	}
	if _, _, body := doRequest(t, lb.Handler(), "GET", "/1/lb/nodes", ""); body != `{"nodes":{"a:1":"online","garbage":"offline"}}`+"\n" {
		t.Errorf("GET /1/lb/nodes = %q, want a:1 online, and garbage offline", body)
	}
	doRequest(t, lb.Handler(), "DELETE", "/1/lb/nodes", `{"node":"a:1"}`)
	if ids := b.last(t); len(ids) != 0 {
		t.Errorf("nodes listed to the balancer after the delete = %q, want none", ids)
	}
}

func TestAPILimitsTableSize(t *testing.T) {
	b := new(balancer)
	for i := range maxRows {
		b.table.rows = append(b.table.rows, fmt.Sprintf("10.0.%d.%d:80", i/256, i%256))
	}
	lb := b.lb(t)
	if _, err := lb.Begin(t.Context(), nil); err != nil {
		t.Fatal(err)
	}
	put := func(node string) (int, string) {
		status, _, body := doRequest(t, lb.Handler(), "PUT", "/1/lb/nodes", `{"node":"`+node+`"}`)
		return status, body
	}
	if status, body := put("10.1.0.0:80"); status != 500 || body != `{"msg":"the table has 4096 nodes; delete some first"}`+"\n" || len(b.table.rows) != maxRows {
		t.Errorf("PUT of a new node into a full table = %d %q with %d rows, want 500 \"the table has 4096 nodes\" with %d", status, body, len(b.table.rows), maxRows)
	}
	if status, body := put("10.0.0.7:80"); status != 200 {
		t.Errorf("PUT of an existing node into a full table = %d %q, want 200", status, body)
	}
	if status, _, body := doRequest(t, lb.Handler(), "DELETE", "/1/lb/nodes", `{"node":"10.0.0.7:80"}`); status != 200 {
		t.Fatalf("DELETE from a full table = %d %q, want 200", status, body)
	}
	if status, body := put("10.1.0.0:80"); status != 200 {
		t.Errorf("PUT of a new node after a delete = %d %q, want 200", status, body)
	}
}

func TestStatisticsAreAggregatedPerSecondAndClearedOnRead(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		lb := new(balancer).lb(t)
		at := func(after time.Duration) mono.Time {
			return mono.Of(time.Date(2026, 11, 20, 17, 10, 59, 647620552, time.UTC).Add(after))
		}
		see := func(after time.Duration, node core.NodeID, target string, wait time.Duration) {
			lb.Observe(&core.Record{Pool: Pool, Node: node, Target: target, Status: 200, Start: at(after), Wait: int64(wait)})
		}
		see(0, "a:1", "/r/app2/x?q=1", 0)
		see(100*time.Millisecond, "a:1", "/r/app2/x", time.Second)
		see(200*time.Millisecond, "b:1", "/r/app2/x", 0)
		lb.Observe(&core.Record{Pool: ownPool, Node: "self", Target: "/1/lb/stats", Status: 200, Start: at(0)})
		lb.Observe(&core.Record{Pool: Pool, Target: "/refused", Status: 503, Start: at(0)})
		lb.stats.gather(time.Unix(0, int64(at(time.Second))))
		see(1500*time.Millisecond, "a:1", "/r/app2/x", 0)
		got := lb.stats.takeAll(time.Unix(0, int64(at(2*time.Second))))
		var text []string
		for _, e := range got {
			text = append(text, e.Timestamp.Format(time.RFC3339Nano)+" "+e.Node+" "+e.Func)
			if e.TP == 2 && e.Wait != 0.5 {
				t.Errorf("mean wait of the entry with two requests = %v, want 0.5", e.Wait)
			}
		}
		want := "2026-11-20T17:10:59.647620552Z a:1 /r/app2/x\n2026-11-20T17:10:59.847620552Z b:1 /r/app2/x\n2026-11-20T17:11:01.147620552Z a:1 /r/app2/x"
		if s := strings.Join(text, "\n"); s != want {
			t.Errorf("takeAll() entries:\n%s\nwant:\n%s", s, want)
		}
		if again := lb.stats.takeAll(time.Unix(0, int64(at(2*time.Second)))); again != nil {
			t.Errorf("second takeAll() = %v, want nil", again)
		}
	})
}

func TestStatisticsEntryMatchesFnlbFormat(t *testing.T) {
	lb := new(balancer).lb(t)
	lb.Observe(&core.Record{Pool: Pool, Node: "127.0.0.1:21003", Target: "/r/app2/x", Status: 200, Start: mono.Now()})
	_, _, body := doRequest(t, lb.Handler(), "GET", "/1/lb/stats", "")
	head, tail, ok := strings.Cut(body, `"timestamp":"`)
	stamp, rest, _ := strings.Cut(tail, `"`)
	if _, err := time.Parse(time.RFC3339Nano, stamp); !ok || err != nil || head != `{"stats":[{` ||
		rest != `,"tp":1,"node":"127.0.0.1:21003","func":"/r/app2/x","wait":0}]}`+"\n" {
		t.Errorf("GET /1/lb/stats = %q, want one entry with an RFC 3339 timestamp, then tp 1, node 127.0.0.1:21003, func /r/app2/x and wait 0", body)
	}
}

func TestUnreadStatisticsExpireAndAreBounded(t *testing.T) {
	var s stats
	now := time.Unix(1e9, 0)
	s.gather(now)
	for i := range 10 * maxEntries {
		s.add(now, 0, entryKey{"a:1", string(rune(i))})
	}
	if len(s.open) > maxEntries {
		t.Errorf("%d entries are open, want at most %d", len(s.open), maxEntries)
	}
	for i := range 3 {
		s.gather(now.Add(time.Duration(i+1) * time.Second))
	}
	if len(s.done) == 0 || len(s.done) > maxEntries {
		t.Errorf("%d finished entries are kept, want 1 to %d", len(s.done), maxEntries)
	}
	s.gather(now.Add(2 * time.Minute))
	if len(s.done) != 0 {
		t.Errorf("%d entries are kept after two minutes, want 0", len(s.done))
	}
}

func TestObserveAllocatesNothingAndAFullRingOnlyLosesCounts(t *testing.T) {
	if budgettest.Delegate(t) {
		return
	}
	lb := new(balancer).lb(t)
	r := &core.Record{Pool: Pool, Node: "a:1", Target: "/" + strings.Repeat("x", 2*pathLen), Status: 200, Start: mono.Now()}
	if n := testing.AllocsPerRun(2*ringLen, func() { lb.Observe(r) }); n != 0 {
		t.Errorf("Observe makes %v allocations, want 0", n)
	}
	got := lb.stats.takeAll(time.Now())
	if len(got) != 1 || got[0].TP != ringLen || len(got[0].Func) != pathLen {
		t.Errorf("takeAll() = %+v, want one entry with %d requests and a path of %d bytes", got, ringLen, pathLen)
	}
}

func TestDashboardLoadsNoExternalResources(t *testing.T) {
	status, kind, body := doRequest(t, new(balancer).lb(t).Handler(), "GET", "/1/lb/dash", "")
	if status != 200 || !strings.HasPrefix(kind, "text/html") {
		t.Errorf("GET /1/lb/dash = %d %s, want 200 text/html", status, kind)
	}
	for _, no := range []string{"http:", "https:", "src=", "@import", "url("} {
		if strings.Contains(strings.ReplaceAll(body, "http://www.w3.org/2000/svg", ""), no) {
			t.Errorf("the dashboard contains %q, want no references to external resources", no)
		}
	}
	for _, path := range []string{`"/1/lb/"`, `"stats"`, `"nodes"`} {
		if !strings.Contains(body, path) {
			t.Errorf("the dashboard does not contain the API path %s", path)
		}
	}
}
