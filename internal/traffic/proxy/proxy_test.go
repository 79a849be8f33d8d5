package proxy

import (
	"encoding/base64"
	"encoding/binary"
	"math"
	"math/rand/v2"
	"net/netip"
	"strings"
	"testing"
	"time"

	"roost/internal/core"
	"roost/internal/core/mono"
	"roost/internal/testkit/budgettest"
	"roost/internal/traffic/protocol/h1"
)

// world is the test fixture: a snapshot with one route and one node, and an exchange that uses it.
type world struct {
	t    testing.TB
	snap *core.Snapshot
	peer Peer
	x    Exchange
	req  h1.Head
	res  h1.Head
}

func newWorld(t testing.TB) *world {
	table := &core.Table{Pool: "p", Hash: core.Hash{Algo: core.SipHash13}, Policy: core.Policy{Homes: 1, WalkFloor: 100},
		SlotBits: core.MinSlotBits, Stride: []uint32{1}, Roster: []core.RosterNode{{ID: "n1", Weight: core.WeightOne}}}
	page := &core.Page{}
	for s := range page.Rows {
		page.Rows[s] = core.Row{0, core.NoNode, core.NoNode, core.NoNode, core.NoNode, core.NoNode, core.NoNode, core.NoNode}
	}
	for range table.Slots() / core.PageSlots {
		table.Pages = append(table.Pages, page)
	}
	pool := core.PoolView{ID: "p", Table: table, Live: &core.PoolLive{},
		Settings: core.PoolSettings{MaxTries: 3, ReplayBody: 1 << 16},
		Nodes:    []core.NodeView{{ID: "n1", Addr: "10.0.0.1:80", EffectiveWeight: core.WeightOne, Health: core.Healthy, Live: &core.Live{}}}}
	pool.Seal()
	rt := &core.Route{Name: "r", PoolID: "p", Keys: []core.KeyProgram{{Ops: []core.KeyOp{{From: core.FromPath}}}}}
	rnd := rand.New(rand.NewPCG(1, 2))
	return &world{t: t, x: Exchange{Env: &Env{Random: rnd.Uint64}}, peer: Peer{Addr: netip.MustParseAddr("192.0.2.7")}, snap: &core.Snapshot{
		Listeners: []core.ListenerView{{Name: "main", Routes: []*core.Route{rt}, FieldNames: []string{"x-tenant"},
			Settings: core.ListenerSettings{Via: "roost", Upgrades: []string{"websocket"}}}},
		Pools: []core.PoolView{pool}}}
}

func (w *world) set() *core.ListenerSettings { return &w.snap.Listeners[0].Settings }

const noon = mono.Time(1_700_000_000_000_000_000)

func lines(l ...string) string { return strings.Join(l, "\r\n") + "\r\n\r\n" }

func parse(t testing.TB, k h1.Kind, text string, h *h1.Head) {
	t.Helper()
	var p h1.Parser
	p.Reset(k)
	if done, err := p.Parse([]byte(text), h); err != nil || !done {
		t.Fatalf("Parse(%q) = %v, %v; want true, nil", text, done, err)
	}
}

// request passes a request head to the exchange, and returns the head that is forwarded to the node.
func (w *world) request(text string) string {
	w.t.Helper()
	parse(w.t, h1.Request, text, &w.req)
	if r, ok := w.x.Accept(w.snap, &w.peer, &w.req, text, noon, noon); !ok {
		w.t.Fatalf("Accept(%q) returned the local reply %+v, want the request forwarded", text, r)
	}
	if r := w.x.Choose(1, noon); r != core.NoObstacle {
		w.t.Fatalf("Choose for %q refused with %v, want a node", text, r)
	}
	return string(w.x.AppendRequest(nil))
}

// respond passes a node's response head to the exchange, and returns the next action and the head for the client.
func (w *world) respond(text string) (Action, string) {
	w.t.Helper()
	parse(w.t, h1.Response, text, &w.res)
	turn := w.x.HandleResponse(&w.res, text, noon)
	if turn == Interim {
		return turn, string(w.x.AppendInterim(nil, &w.res, text))
	}
	return turn, string(w.x.AppendResponse(nil, &w.res, text, noon))
}

func TestForwardingFieldsByStyleAndTrust(t *testing.T) {
	inbound := []string{"X-Forwarded-For: 203.0.113.9, 10.1.1.1", "X-Forwarded-For: 10.1.1.2", "X-Forwarded-Proto: https", "X-Real-IP: 203.0.113.9",
		`Forwarded: for=203.0.113.9;proto=https, for="[2001:db8::9]:80"`}
	x := "X-Forwarded-For: 192.0.2.7\r\nX-Forwarded-Proto: http\r\nX-Forwarded-Host: h:8080\r\nX-Forwarded-Port: 8080\r\n"
	f := "Forwarded: for=192.0.2.7;host=\"h:8080\";proto=http\r\n"
	for _, c := range []struct {
		name    string
		style   core.Forwarding
		trusted bool
		want    string
	}{
		{"X, untrusted", core.ForwardX, false, x},
		{"Forwarded, untrusted", core.ForwardRFC, false, f},
		{"both, untrusted", core.ForwardBoth, false, x + f},
		{"off, untrusted", core.ForwardOff, false, ""},
		{"X, trusted", core.ForwardX, true, "X-Forwarded-Proto: https\r\nX-Real-IP: 203.0.113.9\r\n" +
			"X-Forwarded-For: 203.0.113.9, 10.1.1.1, 10.1.1.2, 192.0.2.7\r\nX-Forwarded-Host: h:8080\r\n"},
		{"Forwarded, trusted", core.ForwardRFC, true, strings.Join(inbound[:4], "\r\n") + "\r\n" + `Forwarded: for=10.1.1.2;host="h:8080";proto=https, ` + f[len("Forwarded: "):]},
		{"off, trusted", core.ForwardOff, true, strings.Join(inbound[:4], "\r\n") + "\r\n"},
	} {
		w := newWorld(t)
		w.set().Via, w.set().Forwarded = "", c.style
		if c.trusted {
			w.set().Trust = []netip.Prefix{netip.MustParsePrefix("192.0.2.0/24")}
		}
		got := w.request("GET / HTTP/1.1\r\nHost: h:8080\r\n" + strings.Join(inbound, "\r\n") + "\r\n\r\n")
		if want := "GET / HTTP/1.1\r\nHost: h:8080\r\n" + c.want + "\r\n"; got != want {
			t.Errorf("%s: forwarded request:\n%s\nwant\n%s", c.name, got, want)
		}
	}
}

func TestTheClientIsTheLastAddressThatIsNotTrusted(t *testing.T) {
	for _, c := range []struct {
		name  string
		trust core.TrustedHeader
		peer  string
		field string
		want  string
	}{
		{"untrusted peer", core.TrustX, "203.0.113.1", "X-Forwarded-For: 1.1.1.1", "203.0.113.1"},
		{"one hop", core.TrustX, "10.0.0.1", "X-Forwarded-For: 1.1.1.1", "1.1.1.1"},
		{"a spoofed element before", core.TrustX, "10.0.0.1", "X-Forwarded-For: 6.6.6.6, 1.1.1.1", "1.1.1.1"},
		{"several trusted hops", core.TrustX, "10.0.0.1", "X-Forwarded-For: 1.1.1.1, 10.0.0.3, 10.0.0.2", "1.1.1.1"},
		{"over several fields", core.TrustX, "10.0.0.1", "X-Forwarded-For: 1.1.1.1\r\nX-Forwarded-For: 10.0.0.2", "1.1.1.1"},
		{"all trusted", core.TrustX, "10.0.0.1", "X-Forwarded-For: 10.0.0.9, 10.0.0.2", "10.0.0.9"},
		{"an invalid element ends the search", core.TrustX, "10.0.0.1", "X-Forwarded-For: 1.1.1.1, unknown, 10.0.0.2", "10.0.0.2"},
		{"with a port", core.TrustX, "10.0.0.1", "X-Forwarded-For: 1.1.1.1:99", "1.1.1.1"},
		{"IPv6 with a port", core.TrustX, "10.0.0.1", "X-Forwarded-For: [2001:db8::1]:99", "2001:db8::1"},
		{"bare IPv6", core.TrustX, "10.0.0.1", "X-Forwarded-For: 2001:db8::1", "2001:db8::1"},
		{"a zone", core.TrustX, "10.0.0.1", "X-Forwarded-For: fe80::1%eth0", "10.0.0.1"},
		{"IPv4 in IPv6", core.TrustX, "10.0.0.1", "X-Forwarded-For: ::ffff:1.1.1.1", "1.1.1.1"},
		{"no field", core.TrustX, "10.0.0.1", "X: y", "10.0.0.1"},
		{"Forwarded", core.TrustRFC, "10.0.0.1", `Forwarded: proto=http;for="[2001:db8::1]:99"`, "2001:db8::1"},
		{"Forwarded, obfuscated", core.TrustRFC, "10.0.0.1", "Forwarded: for=1.1.1.1, for=_hidden", "10.0.0.1"},
		{"Forwarded is ignored", core.TrustX, "10.0.0.1", "Forwarded: for=1.1.1.1", "10.0.0.1"},
		{"both, Forwarded is trusted", core.TrustRFC, "10.0.0.1", "Forwarded: for=1.1.1.1\r\nX-Forwarded-For: 2.2.2.2", "1.1.1.1"},
		{"both, X is trusted", core.TrustX, "10.0.0.1", "Forwarded: for=1.1.1.1\r\nX-Forwarded-For: 2.2.2.2", "2.2.2.2"},
		{"no fallback to X", core.TrustRFC, "10.0.0.1", "X-Forwarded-For: 2.2.2.2", "10.0.0.1"},
	} {
		w := newWorld(t)
		w.peer.Addr = netip.MustParseAddr(c.peer)
		w.set().Forwarded = core.ForwardBoth
		w.set().TrustedHeader = c.trust
		w.set().Trust = []netip.Prefix{netip.MustParsePrefix("10.0.0.0/8")}
		w.request(lines("GET / HTTP/1.1", "Host: h", c.field))
		if got := w.x.Request.Client.String(); got != c.want {
			t.Errorf("%s: Request.Client = %s, want %s", c.name, got, c.want)
		}
	}
}

func TestFieldsUsedByRoutesAreExtracted(t *testing.T) {
	w := newWorld(t)
	w.request(lines("GET /a/b?q HTTP/1.1", "Host: h", "X-TENANT: one", "x-tenant: two"))
	r := &w.x.Request
	if r.Fields[0] != "one" || r.Present != 1 || r.Path != "/a/b" || r.Query != "q" || string(w.x.Key.Bytes) != "/a/b" || r.Scheme != "http" {
		t.Errorf("Request = %+v with key %q, want only the field one, path and key /a/b, query q and scheme http", r, w.x.Key.Bytes)
	}
	w.request(lines("GET /a/b?q HTTP/1.1", "Host: h"))
	if r.Fields[0] != "" || r.Present != 0 {
		t.Errorf("next request, without the field: Fields[0] = %q, Present = %b; want both cleared", r.Fields[0], r.Present)
	}
}

func TestProxyOnlyFieldsAreStrippedFromResponses(t *testing.T) {
	w := newWorld(t)
	w.request(lines("GET / HTTP/1.1", "Host: h"))
	turn, got := w.respond(lines("HTTP/1.1 200 Fine", "Date: now", "Connection: X-Hop, close", "X-Hop: 1", "Keep-Alive: timeout=5", "Content-Length: 3",
		"Proxy-Authenticate: Basic", "endpoint-load-metrics: TEXT cpu_utilization=1", "endpoint-load-metrics-bin: AA==", "XXX-FXLB-WAIT: 1s",
		"Trailer: Sum", "Upgrade: websocket", "X-Stay: 1"))
	want := lines("HTTP/1.1 200 Fine", "Date: now", "X-Stay: 1", "Via: 1.1 roost", "Content-Length: 3")
	if turn != Forward || got != want {
		t.Errorf("response: action %v, head %q; want Forward, %q", turn, got, want)
	}
	w.x.End(core.StageDone, core.NoFault, nil, noon)
	if load := w.snap.Pools[0].Nodes[0].Live.Load.Load(); load == 0 {
		t.Error("the node's Load = 0, want the load report from the response")
	}
	if NodeIdle(&w.res, lines("HTTP/1.1 200 Fine", "Date: now", "Connection: X-Hop, close", "X-Hop: 1", "Keep-Alive: timeout=5")) != 5*time.Second {
		t.Error("NodeIdle did not return 5s for Keep-Alive: timeout=5")
	}
}

func TestDateIsAddedWhenNodeOmitsIt(t *testing.T) {
	w := newWorld(t)
	w.set().Via = ""
	w.request(lines("GET / HTTP/1.1", "Host: h"))
	if _, got := w.respond(lines("HTTP/1.1 204 No Content")); got != lines("HTTP/1.1 204 No Content", "Date: Tue, 14 Nov 2023 22:13:20 GMT") {
		t.Errorf("forwarded response = %q, want only Date: Tue, 14 Nov 2023 22:13:20 GMT added", got)
	}
}

func TestReplyFormatFollowsAcceptHeader(t *testing.T) {
	for _, c := range []struct{ accept, kind, body string }{
		{"X: y", "application/json", `{"error":{"code":"no_route","message":"no route matches this request"}}` + "\n"},
		{"Accept: */*", "application/json", `{"error":{"code":"no_route","message":"no route matches this request"}}` + "\n"},
		{"Accept: text/html, */*", "text/plain; charset=utf-8", "no_route: no route matches this request\n"},
		{"Accept: text/plain, application/problem+json", "application/json", `{"error":{"code":"no_route","message":"no route matches this request"}}` + "\n"},
	} {
		for _, method := range []string{"GET", "HEAD"} {
			w := newWorld(t)
			w.snap.Listeners[0].Routes = nil
			text := lines(method+" / HTTP/1.1", "Host: h", c.accept)
			parse(t, h1.Request, text, &w.req)
			r, ok := w.x.Accept(w.snap, &w.peer, &w.req, text, noon, noon)
			got := string(w.x.AppendReply(nil, r, noon))
			head, body, _ := strings.Cut(got, "\r\n\r\n")
			var h h1.Head
			parse(t, h1.Response, head+"\r\n\r\n", &h)
			if method == "HEAD" && body == "" {
				body = c.body
			}
			if ok || h.Status != 404 || body != c.body || h.Length != int64(len(c.body)) || !strings.Contains(head, "Content-Type: "+c.kind) {
				t.Errorf("%s with %q: reply = %q, want a 404 of type %s for the body %q", method, c.accept, got, c.kind, c.body)
			}
		}
	}
}

// Every local reply must be complete, have the right Content-Length, and need no escaping in JSON.
func TestEveryReplyIsWellFormed(t *testing.T) {
	w := newWorld(t)
	var replies []LocalReply
	w.request(lines("GET / HTTP/1.1", "Host: h"))
	for f := core.NoFault; f <= core.FaultLocal; f++ {
		w.x.fault = f
		replies = append(replies, w.x.Failed())
	}
	w.x.fault = core.NoFault
	for _, r := range []core.Obstacle{core.PoolEmpty, core.PoolFull, core.OwnerUnreachable} {
		replies = append(replies, w.x.Refused(r))
	}
	for r := h1.ErrEmptyLines; r <= h1.ErrTruncated; r++ {
		replies = append(replies, w.x.RejectHead(w.snap, &w.peer, nil, r, noon))
	}
	replies = append(replies, w.x.RejectLate(w.snap, &w.peer, noon), w.x.RejectOverLimit(w.snap, &w.peer, noon))
	for _, r := range replies {
		got := string(w.x.AppendReply(nil, r, noon))
		if r == (LocalReply{}) {
			if got != "" || !w.x.Record.Aborted {
				t.Errorf("reply to a client that has left = %q with Aborted = %t, want nothing and true", got, w.x.Record.Aborted)
			}
			continue
		}
		head, body, _ := strings.Cut(got, "\r\n\r\n")
		var h h1.Head
		parse(t, h1.Response, head+"\r\n\r\n", &h)
		if h.Status != r.Status || h.Length != int64(len(body)) || r.Code == "" || reasonPhrase(r.Status) == "Error" {
			t.Errorf("AppendReply(%+v) = %q, want its status with a known phrase, an error code and the right Content-Length", r, got)
		}
		if strings.ContainsAny(r.Code+r.Text, "\"\\\r\n") {
			t.Errorf("reply %+v contains a quote, backslash or line break, want text that needs no JSON escaping", r)
		}
		if (r.Status == 503) != strings.Contains(head, "Retry-After: ") {
			t.Errorf("head of the reply %+v = %q, want Retry-After only with status 503, and always then", r, head)
		}
	}
}

func TestLoadReports(t *testing.T) {
	at := func(p float64) uint16 { return uint16(p * maxPressure * 65535) }
	for _, c := range []struct {
		id    h1.FieldID
		value string
		has   bool
		want  uint16
	}{
		{h1.FXLBWait, "0s", true, 0},
		{h1.FXLBWait, "500ms", true, 0},
		{h1.FXLBWait, "1.25s", true, at(0.5)},
		{h1.FXLBWait, "2s", true, at(1)},
		{h1.FXLBWait, "1h", true, at(1)},
		{h1.FXLBWait, "-1s", false, 0},
		{h1.FXLBWait, "soon", false, 0},
		{h1.FXLBWait, "", false, 0},
		{h1.EndpointLoadMetrics, "TEXT cpu_utilization=0.3,mem_utilization=0.5", true, 0},
		{h1.EndpointLoadMetrics, "TEXT cpu_utilization=0.9", true, at(0.5)},
		{h1.EndpointLoadMetrics, "cpu_utilization=0.1, mem_utilization=1.0", true, at(1)},
		{h1.EndpointLoadMetrics, "TEXT cpu_utilization=1,application_utilization=0.9", true, at(0.5)},
		{h1.EndpointLoadMetrics, `JSON {"cpu_utilization": 0.9, "named_metrics": {"cpu_utilization": "x"}}`, true, at(0.5)},
		{h1.EndpointLoadMetrics, `JSON {"rps": 100}`, false, 0},
		{h1.EndpointLoadMetrics, "TEXT cpu_utilization=7", true, at(1)},
		{h1.EndpointLoadMetrics, "TEXT cpu_utilization=NaN", false, 0},
		{h1.EndpointLoadMetrics, "TEXT cpu_utilization=-1", false, 0},
		{h1.EndpointLoadMetrics, "TEXT cpu_utilization:0.9, mem_utilization: 0.1", true, at(0.5)},
		{h1.EndpointLoadMetrics, "TEXT named_metrics.cpu_utilization=1,rps=5", false, 0},
		{h1.EndpointLoadMetrics, `JSON {"cpuUtilization":0.9,"memUtilization":0.1,"rpsFractional":12.5}`, true, at(0.5)},
		{h1.EndpointLoadMetrics, `JSON {"applicationUtilization": "0.9", "cpuUtilization": 1}`, true, at(0.5)},
		{h1.EndpointLoadMetrics, `JSON {"namedMetrics":{"a\"}":1,"cpuUtilization":1},"list":[1,{"cpuUtilization":1}],"memUtilization":9e-1}`, true, at(0.5)},
		{h1.EndpointLoadMetrics, `JSON {"cpuUtilization":0.9} {"cpuUtilization":1}`, true, at(0.5)},
		{h1.EndpointLoadMetrics, `JSON {"cpuUtilization`, false, 0},
		{h1.EndpointLoadMetrics, `JSON "cpu_utilization":0.9`, true, at(0.5)},
		{h1.LoadMetricsJSON, `JSON {"cpu_utilization": 0.9}`, true, at(0.5)},
		{h1.LoadMetricsJSON, `{"cpu_utilization": 0.9}`, true, at(0.5)},
		{h1.LoadMetricsBin, message(1, 0.9), true, at(0.5)},
		{h1.LoadMetricsBin, strings.TrimRight(message(1, 0.9), "="), true, at(0.5)},
		{h1.LoadMetricsBin, message(2, 1), true, at(1)},
		{h1.LoadMetricsBin, message(1, 1, 9, 0.9), true, at(0.5)},
		{h1.LoadMetricsBin, message(6, 1), false, 0},
		{h1.LoadMetricsBin, message(1, -1), false, 0},
		{h1.LoadMetricsBin, message(1, 0.9)[:8], false, 0},
		{h1.LoadMetricsBin, message(1, 0.9) + ", " + message(1, 1), true, at(0.5)},
		{h1.LoadMetricsBin, "", false, 0},
		{h1.LoadMetricsBin, "not base64", false, 0},
		{h1.EndpointLoadMetrics, "BIN " + message(1, 0.9), true, at(0.5)},
		{h1.EndpointLoadMetrics, "BIN CQ==", false, 0},
		{h1.EndpointLoadMetrics, "", false, 0},
	} {
		var r report
		r.add(c.id, c.value)
		got := r.load
		if got.Has != c.has || max(got.Pressure, c.want)-min(got.Pressure, c.want) > 1 {
			t.Errorf("load report %q = %+v, want Has = %v and Pressure = %d", c.value, got, c.has, c.want)
		}
	}
}

// message returns an OrcaLoadReport in base64. The given pairs of field number and value follow one field of every other wire type.
func message(fields ...float64) string {
	b := []byte("\x42\x0e\x0a\x03cpu\x11\x00\x00\x00\x00\x00\x00\xf0\x3f" + "\x18\xac\x02" + "\x7d1234")
	for i := 0; i < len(fields); i += 2 {
		b = binary.LittleEndian.AppendUint64(append(b, byte(fields[i])<<3|1), math.Float64bits(fields[i+1]))
	}
	return base64.StdEncoding.EncodeToString(b)
}

func TestLoadReportsAreReadWithoutAllocating(t *testing.T) {
	if budgettest.Delegate(t) {
		return
	}
	text := "TEXT cpu_utilization=0.9,mem_utilization=0.8"
	json := `JSON {"cpuUtilization":0.9,"namedMetrics":{"a":1}}`
	bin := message(1, 0.9)
	var r report
	if n := testing.AllocsPerRun(100, func() {
		r.add(h1.EndpointLoadMetrics, text)
		r.add(h1.EndpointLoadMetrics, json)
		r.add(h1.LoadMetricsBin, bin)
	}); n != 0 {
		t.Errorf("parsing load reports: %v allocations, want 0", n)
	}
}

func TestLoadReportInTrailerIsRead(t *testing.T) {
	for _, version := range []string{"HTTP/1.0", "HTTP/1.1"} {
		w := newWorld(t)
		w.request(lines("GET / "+version, "Host: h"))
		w.respond(lines("HTTP/1.1 200 OK", "Transfer-Encoding: chunked"))
		out, _, err := w.x.ResBody.Next(nil, []byte("1\r\na\r\n0\r\nendpoint-load-metrics-bin: "+message(1, 0.9)+"\r\ngrpc-status: 0\r\n\r\n"))
		w.x.End(core.StageDone, core.NoFault, nil, noon)
		if load := w.snap.Pools[0].Nodes[0].Live.Load.Load(); err != nil || load == 0 || strings.Contains(string(out), "load") {
			t.Errorf("%s: node load = %d, forwarded body = %q, error %v; want a load above 0, no load trailer and no error", version, load, out, err)
		}
	}
}

// keepAlive makes the calls to this package that a keep-alive connection makes for one request.
func (w *world) keepAlive(text, answer string, dst []byte) []byte {
	if _, ok := w.x.Accept(w.snap, &w.peer, &w.req, text, noon, noon); !ok {
		w.t.Fatal("Accept returned a local reply, want the request forwarded")
	}
	if w.x.Choose(1, noon) != core.NoObstacle {
		w.t.Fatal("Choose refused, want a node")
	}
	dst = w.x.AppendRequest(dst[:0])
	if w.x.HandleResponse(&w.res, answer, noon) != Forward {
		w.t.Fatal("HandleResponse did not return Forward")
	}
	dst = w.x.AppendResponse(dst[:0], &w.res, answer, noon)
	dst, _, _ = w.x.ResBody.Next(dst, hello)
	if w.x.End(core.StageDone, core.NoFault, nil, noon) != core.StepDone {
		w.t.Fatal("End did not return StepDone")
	}
	w.x.Finish(noon)
	return dst
}

var hello = []byte("hello")

const (
	aRequest  = "GET /r/shop/cart?id=7 HTTP/1.1\r\nHost: shop.example\r\nUser-Agent: wrk/4.1\r\nAccept: */*\r\nAccept-Encoding: gzip\r\nCookie: a=b\r\n\r\n"
	aResponse = "HTTP/1.1 200 OK\r\nServer: nginx\r\nDate: Tue, 14 Nov 2023 22:13:20 GMT\r\nContent-Type: text/plain\r\nContent-Length: 5\r\nConnection: keep-alive\r\n\r\n"
)

func TestAKeepAliveExchangeAllocatesNothing(t *testing.T) {
	if budgettest.Delegate(t) {
		return
	}
	w := newWorld(t)
	parse(t, h1.Request, aRequest, &w.req)
	parse(t, h1.Response, aResponse, &w.res)
	buf := make([]byte, 0, 4096)
	if n := testing.AllocsPerRun(200, func() { w.keepAlive(aRequest, aResponse, buf) }); n != 0 {
		t.Errorf("keep-alive exchange: %v allocations, want 0", n)
	}
}

// BenchmarkKeepAliveExchange has a budget of 1 µs.
func BenchmarkKeepAliveExchange(b *testing.B) {
	w := newWorld(b)
	parse(b, h1.Request, aRequest, &w.req)
	parse(b, h1.Response, aResponse, &w.res)
	buf := make([]byte, 0, 4096)
	b.ReportAllocs()
	for b.Loop() {
		w.keepAlive(aRequest, aResponse, buf)
	}
}

func TestAnAbsoluteTargetWithoutAPathHasTheRootsKey(t *testing.T) {
	for _, target := range []string{"http://h", "http://h?q=1", "http://h/", "/?q=1"} {
		w := newWorld(t)
		w.request(lines("GET "+target+" HTTP/1.1", "Host: h"))
		if got := string(w.x.Key.Bytes); got != "/" {
			t.Errorf("key of the target %s = %q, want /", target, got)
		}
	}
}
