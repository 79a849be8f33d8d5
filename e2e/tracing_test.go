package e2e

import (
	"bytes"
	"context"
	"encoding/hex"
	"fmt"
	"io"
	"maps"
	"net/http"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/coder/websocket"
	tracepb "go.opentelemetry.io/proto/otlp/trace/v1"
	"google.golang.org/protobuf/proto"

	"roost/internal/testkit/porttest"
	"roost/internal/testkit/waittest"
)

// collector receives OTLP over HTTP.
type collector struct {
	addr  string
	mu    sync.Mutex
	raw   []byte
	spans []span
}

type span struct {
	*tracepb.Span
	service string
	attrs   map[string]string
}

func newCollector(t *testing.T) *collector {
	c := &collector{}
	c.addr = newNode(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)
		var data tracepb.TracesData
		if err := proto.Unmarshal(body, &data); err != nil || r.URL.Path != "/v1/traces" || r.Header.Get("Content-Type") != "application/x-protobuf" || r.Header.Get("X-Api-Key") != "k" {
			t.Errorf("export to %s with header %v, decode error %v; want protobuf at /v1/traces with X-Api-Key k", r.URL, r.Header, err)
		}
		c.mu.Lock()
		defer c.mu.Unlock()
		c.raw = append(c.raw, body...)
		for _, resource := range data.ResourceSpans {
			for _, s := range resource.ScopeSpans[0].Spans {
				attrs := map[string]string{}
				for _, a := range slices.Concat(resource.Resource.Attributes, s.Attributes) {
					attrs[a.Key] = a.Value.GetStringValue()
					if attrs[a.Key] == "" {
						attrs[a.Key] = fmt.Sprint(a.Value.GetIntValue())
					}
				}
				c.spans = append(c.spans, span{s, attrs["service.name"], attrs})
			}
		}
	}))
	return c
}

// await returns the spans of a trace by their IDs, once there are n.
func (c *collector) await(t *testing.T, trace string, n int) map[string]span {
	t.Helper()
	found := map[string]span{}
	waittest.Until(t, func() string {
		c.mu.Lock()
		defer c.mu.Unlock()
		for _, s := range c.spans {
			if hex.EncodeToString(s.TraceId) == trace {
				found[hex.EncodeToString(s.SpanId)] = s
			}
		}
		if len(found) != n {
			return fmt.Sprintf("the collector has %d spans of trace %s, want %d", len(found), trace, n)
		}
		return ""
	})
	return found
}

func tracingConfig(service, collector, sample string, nodes ...string) string {
	return fmt.Sprintf(`
listeners: { web: { address: "127.0.0.1:0" } }
admin: { listen: ADMIN }
log: { access: stdout }
tracing: { endpoint: "http://%s", service_name: %s, sample: %s, headers: { x-api-key: k } }
pools: { app: { nodes: [ "%s" ] } }
`, collector, service, sample, strings.Join(nodes, `", "`))
}

func TestTracePropagatesThroughTwoBalancers(t *testing.T) {
	t.Parallel()
	var busy atomic.Bool
	node := http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Header.Get("Upgrade") != "" {
			if conn, err := websocket.Accept(w, r, nil); err == nil {
				conn.Read(r.Context())
			}
			return
		}
		if busy.Swap(false) {
			w.Header().Set("Retry-After", "1")
			w.WriteHeader(http.StatusServiceUnavailable)
		}
		fmt.Fprint(w, strings.Join(r.Header.Values("Traceparent"), ","), " ", r.Header.Get("Tracestate"))
	})
	c := newCollector(t)
	inner := serveConfig(t, 1, tracingConfig("inner", c.addr, "0%", newNode(t, node), newNode(t, node)))
	edge := serveConfig(t, 1, tracingConfig("edge", c.addr, "100%", inner.addr))
	send := func(t *testing.T, h2 bool, traceparent string) (nodeGot, state string) {
		req, _ := http.NewRequestWithContext(t.Context(), http.MethodGet, edge.url("/secret-key"), nil)
		req.Header.Set("Traceparent", traceparent)
		req.Header.Set("Tracestate", "vendor=1")
		res, err := newClient(t, h2).Do(req)
		if err != nil {
			t.Fatal(err)
		}
		defer res.Body.Close()
		body, _ := io.ReadAll(res.Body)
		nodeGot, state, _ = strings.Cut(string(body), " ")
		return nodeGot, state
	}
	logged := func(t *testing.T, trace string) {
		for _, b := range []*balancer{edge, inner} {
			b.stdout.await(t, 1, "the trace in the access log", func(line string) bool { return strings.Contains(line, `"trace_id":"`+trace+`"`) })
		}
	}
	const client = "00f067aa0ba902b7"

	for i, h2 := range []bool{false, true} {
		t.Run(fmt.Sprint("with a retry, HTTP/2 ", h2), func(t *testing.T) {
			trace := fmt.Sprintf("%032x", i+1)
			busy.Store(true)
			got, state := send(t, h2, "00-"+trace+"-"+client+"-01")
			if len(got) != 55 || state != "vendor=1" {
				t.Fatalf("the node got traceparent %q and tracestate %q, want one of 55 characters and \"vendor=1\"", got, state)
			}
			spans := c.await(t, trace, 5)
			var path []string
			id := got[36:52]
			last := spans[got[36:52]]
			for s, ok := spans[id]; ok; s, ok = spans[id] {
				path = append(path, fmt.Sprint(s.service, " ", s.Kind, " ", s.attrs["http.response.status_code"]))
				if s.StartTimeUnixNano == 0 || s.EndTimeUnixNano < s.StartTimeUnixNano || s.Status != nil {
					t.Errorf("span = %v, want a start time, an end time that is not earlier, and no status", s)
				}
				delete(spans, id)
				id = hex.EncodeToString(s.ParentSpanId)
			}
			want := []string{"inner SPAN_KIND_CLIENT 200", "inner SPAN_KIND_SERVER 200", "edge SPAN_KIND_CLIENT 200", "edge SPAN_KIND_SERVER 200"}
			if !slices.Equal(path, want) || id != client {
				t.Fatalf("spans from the node upwards = %q with root parent %s, want %q with %s", path, id, want, client)
			}
			first := slices.Collect(maps.Values(spans))[0]
			if !bytes.Equal(first.ParentSpanId, last.ParentSpanId) || first.attrs["error.type"] != "503" || first.Status.GetCode() != tracepb.Status_STATUS_CODE_ERROR ||
				first.attrs["roost.node"] == last.attrs["roost.node"] || last.attrs["http.request.resend_count"] != "1" || first.EndTimeUnixNano > last.StartTimeUnixNano {
				t.Errorf("want a first attempt with error 503, and then its sibling on another node with resend_count 1; got:\n%v\n%v", first, last)
			}
			logged(t, trace)
		})
	}
	t.Run("a malformed traceparent starts a new trace", func(t *testing.T) {
		got, state := send(t, false, "00-nonsense")
		if len(got) != 55 || state != "" {
			t.Fatalf("the node got traceparent %q and tracestate %q, want one of 55 characters and no tracestate", got, state)
		}
		for _, s := range c.await(t, got[3:35], 4) {
			server := s.Kind == tracepb.Span_SPAN_KIND_SERVER
			if (s.ParentSpanId == nil) != (server && s.service == "edge") || (server && len(s.attrs["roost.key_hash"]) != 16) {
				t.Errorf("span = %v, want only the edge's server span without a parent, and a key hash of 16 digits on server spans", s)
			}
		}
	})
	unsampled := fmt.Sprintf("%032x", 3)
	t.Run("an unsampled trace passes unchanged", func(t *testing.T) {
		if got, state := send(t, false, "00-"+unsampled+"-"+client+"-00"); got != "00-"+unsampled+"-"+client+"-00" || state != "vendor=1" {
			t.Errorf("the node got traceparent %q and tracestate %q, want the client's values unchanged", got, state)
		}
	})
	t.Run("a WebSocket has spans while it is open", func(t *testing.T) {
		trace := fmt.Sprintf("%032x", 4)
		conn, _, err := websocket.Dial(t.Context(), edge.url("/secret-key"), &websocket.DialOptions{HTTPHeader: http.Header{"Traceparent": {"00-" + trace + "-" + client + "-01"}}})
		if err != nil {
			t.Fatal(err)
		}
		for _, s := range c.await(t, trace, 4) {
			if s.attrs["http.response.status_code"] != "101" {
				t.Errorf("span of a WebSocket = %v, want status code 101", s)
			}
		}
		conn.Close(websocket.StatusNormalClosure, "")
		logged(t, trace)
	})
	c.await(t, unsampled, 0) // later spans have arrived
	c.mu.Lock()
	defer c.mu.Unlock()
	if bytes.Contains(c.raw, []byte("secret-key")) {
		t.Error("the exported spans contain the key in plain text, want only its hash")
	}
}

func TestRequestsSucceedWhileTheCollectorHangs(t *testing.T) {
	hung := make(chan struct{})
	hang := sync.OnceFunc(func() { close(hung) })
	collector := newNode(t, http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		io.Copy(io.Discard, r.Body)
		hang()
		<-r.Context().Done()
	}))
	b := serveConfig(t, 1, strings.Replace(tracingConfig("edge", collector, "100%", echoes(t, 1)...), "stdout", "off", 1))
	client := newClient(t, false)
	get(t, client, b.url("/"))
	<-hung
	for range 5000 { // more than the queue holds
		get(t, client, b.url("/"))
	}
	if _, _, metrics := b.ask(t, "/metrics"); strings.Contains(metrics, `{reason="queue_full"} 0`) || !strings.Contains(metrics, `roost_trace_spans_dropped_total{reason="queue_full"} `) {
		t.Error("roost_trace_spans_dropped_total{reason=\"queue_full\"} is 0 or missing, want dropped spans")
	}
	if code := b.term(t); code != 0 {
		t.Errorf("exit code after SIGTERM = %d, want 0", code)
	}
}

// BenchmarkLatencyWithDeadCollector reports the median p99 latency for each state of the collector. Each iteration is one
// round in which all states take turns, so that noise affects them alike.
func BenchmarkLatencyWithDeadCollector(b *testing.B) {
	const rate, requests = 2000, 6000
	node := echoes(b, 1)
	client := newClient(b, false)
	collectors := []struct{ name, addr string }{
		{"off", ""},
		{"working", newNode(b, http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) { io.Copy(io.Discard, r.Body) }))},
		{"refusing", porttest.Free(b)},
		{"hanging", listenOn(b, "127.0.0.1:0").Addr().String()},
	}
	p99 := make([][]time.Duration, len(collectors))
	for b.Loop() {
		for i, collector := range collectors {
			config := strings.Replace(tracingConfig("edge", collector.addr, "100%", node...), "stdout", "off", 1)
			if collector.addr == "" {
				config = strings.Replace(config, "tracing:", "#", 1)
			}
			lb := serveConfig(b, 1, config)
			load := startLoad(b, rate, func(ctx context.Context, c *call) { exchange(ctx, client, lb.url("/"), nil, c) })
			load.begun(b, requests)
			var took []time.Duration
			for _, c := range load.finish(b) {
				if took = append(took, c.end.Sub(c.begin)); c.failed() {
					b.Fatalf("request failed with collector %s: %v", collector.name, c)
				}
			}
			lb.kill()
			slices.Sort(took)
			p99[i] = append(p99[i], took[len(took)*99/100])
		}
	}
	for i, collector := range collectors {
		slices.Sort(p99[i])
		rounds := len(p99[i])
		b.ReportMetric(p99[i][rounds/2].Seconds()*1000, collector.name+"-p99-ms")
		b.Logf("%s: p99 from %v to %v", collector.name, p99[i][0], p99[i][rounds-1])
	}
	b.ReportMetric(0, "ns/op")
}
