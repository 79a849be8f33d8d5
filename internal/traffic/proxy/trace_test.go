package proxy

import (
	"math"
	"math/rand/v2"
	"regexp"
	"slices"
	"strings"
	"testing"

	"roost/internal/core"
	"roost/internal/testkit/budgettest"
	"roost/internal/traffic/protocol/h1"
)

const (
	aTrace  = "4bf92f3577b34da6a3ce929d0e0e4736"
	aSpan   = "00f067aa0ba902b7"
	sampled = "00-" + aTrace + "-" + aSpan + "-01"
)

// traced sends a request with the given fields, and returns the trace fields of the forwarded request.
func (w *world) traced(random func() uint64, fields ...string) []string {
	text := lines(append([]string{"GET / HTTP/1.1", "Host: h"}, fields...)...)
	parse(w.t, h1.Request, text, &w.req)
	w.x.Accept(w.snap, &w.peer, &w.req, text, noon, noon)
	if w.x.Traces() {
		w.x.BeginTrace(random)
	}
	w.x.Choose(1, noon)
	return slices.DeleteFunc(strings.Split(string(w.x.AppendRequest(nil)), "\r\n"), func(l string) bool { return !strings.HasPrefix(strings.ToLower(l), "trace") })
}

func TestTraceHeadersSentToNode(t *testing.T) {
	const state, ours, anew = "tracestate: a=1", "traceparent: 00-" + aTrace + "-0000000000000007-0", "traceparent: 00-00000000000000070000000000000007-0000000000000007-01"
	for _, c := range []struct {
		name     string
		on       bool
		share    float64
		in, want []string // a nil want means unchanged
	}{
		{"off", false, 1, []string{"traceparent: " + sampled, state}, nil},
		{"sampled by the client", true, 0, []string{"TraceParent: " + sampled, state}, []string{state, ours + "1"}},
		{"not sampled by the client", true, 1, []string{"TraceParent: 00-" + aTrace + "-" + aSpan + "-00", state}, nil},
		{"unknown flags", true, 0, []string{"traceparent: 00-" + aTrace + "-" + aSpan + "-ff"}, []string{ours + "3"}},
		{"a later version", true, 0, []string{"traceparent: cc" + sampled[2:] + "-more"}, []string{ours + "1"}},
		{"none", true, 1, nil, []string{anew}},
		{"none, and not in the share", true, 0, []string{state}, nil},
		{"malformed", true, 1, []string{"traceparent: " + strings.ToUpper(sampled), state}, []string{anew}},
		{"malformed, and not in the share", true, 0, []string{"traceparent: x", state}, nil},
		{"twice", true, 1, []string{"traceparent: " + sampled, "traceparent: " + sampled, state}, []string{anew}},
	} {
		w := newWorld(t)
		w.set().Trace, w.set().TraceSample = c.on, c.share
		got := w.traced(func() uint64 { return 7 }, c.in...)
		if (w.x.Trace != nil) != (c.want != nil) {
			t.Errorf("%s: Exchange.Trace = %v, want traced = %t", c.name, w.x.Trace, c.want != nil)
		}
		if c.want == nil {
			c.want = c.in
		}
		if !slices.Equal(got, c.want) {
			t.Errorf("%s: forwarded trace fields = %q, want %q", c.name, got, c.want)
		}
	}
}

func TestConfiguredShareOfRequestsIsSampled(t *testing.T) {
	const requests, share = 20_000, 0.1
	w := newWorld(t)
	random := rand.New(rand.NewPCG(1, 2))
	n := 0
	w.set().Trace, w.set().TraceSample = true, share
	for range requests {
		n += len(w.traced(random.Uint64))
		w.x.Abandon()
	}
	if got := float64(n) / requests; math.Abs(got-share) > 0.01 {
		t.Errorf("sampled share of requests = %.3f, want %v within 0.01", got, share)
	}
}

func TestASampledExchangeAllocatesNothing(t *testing.T) {
	if budgettest.Delegate(t) {
		return
	}
	w := newWorld(t)
	random := rand.New(rand.NewPCG(1, 2))
	w.set().Trace, w.set().TraceSample = true, 1
	parse(t, h1.Request, aRequest, &w.req)
	buf := make([]byte, 0, 4096)
	if n := testing.AllocsPerRun(200, func() {
		w.x.Accept(w.snap, &w.peer, &w.req, aRequest, noon, noon)
		w.x.BeginTrace(random.Uint64)
		w.x.Choose(1, noon)
		w.x.AppendRequest(buf)
		w.x.End(core.StageDone, core.NoFault, nil, noon+1)
	}); n != 0 || w.x.Trace.Attempts[0].End != noon+1 {
		t.Errorf("sampled exchange: %v allocations and trace %+v, want 0 and the attempt's end recorded", n, w.x.Trace)
	}
}

func FuzzTraceparent(f *testing.F) {
	for _, s := range []string{sampled, sampled + "-", "01" + sampled[2:] + "-x", "01" + sampled[2:] + "x", "ff" + sampled[2:], sampled[:54], "",
		"00-" + strings.Repeat("0", 32) + sampled[35:], sampled[:36] + strings.Repeat("0", 16) + "-01", strings.Replace(sampled, "a", "g", 1)} {
		f.Add(s)
	}
	grammar := regexp.MustCompile(`(?s)^([0-9a-f]{2})-([0-9a-f]{32})-([0-9a-f]{16})-[0-9a-f]{2}(-.*)?$`)
	f.Fuzz(func(t *testing.T, s string) {
		m := grammar.FindStringSubmatch(s)
		want := m != nil && m[1] != "ff" && (m[1] != "00" || m[4] == "") && strings.Trim(m[2], "0") != "" && strings.Trim(m[3], "0") != ""
		if _, ok := parseTraceparent(s); ok != want {
			t.Errorf("parseTraceparent(%q): ok = %v, want %v", s, ok, want)
		}
	})
}

func TestGRPCStatusIsRecordedInTrace(t *testing.T) {
	if budgettest.Delegate(t) {
		return
	}
	const ok, chunked = "HTTP/1.1 200 OK", "Transfer-Encoding: chunked"
	for _, c := range []struct {
		head, body string
		want       core.GRPCStatus
	}{
		{lines(ok, chunked), "0\r\ngrpc-status: 0\r\n\r\n", 0 + 1},
		{lines(ok, chunked), "1\r\na\r\n0\r\nGrpc-Status: 13\r\n\r\n", 13 + 1},
		{lines(ok, chunked), "0\r\ngrpc-status: 300\r\n\r\n", grpcUnknown},
		{lines(ok, "grpc-status: 5", "Content-Length: 0"), "", 5 + 1},
		{lines(ok, chunked), "0\r\n\r\n", 0},
	} {
		w := newWorld(t)
		w.set().Trace, w.set().TraceSample = true, 1
		w.traced(func() uint64 { return 7 }, "TE: trailers", "Content-Type: application/grpc")
		w.respond(c.head)
		flow := w.x.ResBody
		body := []byte(c.body)
		buf := make([]byte, 0, 256)
		allocs := testing.AllocsPerRun(10, func() {
			w.x.ResBody = flow
			w.x.ResBody.Next(buf, body)
		})
		w.x.End(core.StageDone, core.NoFault, nil, noon)
		if got := w.x.Trace.Attempts[0].GRPC; got != c.want || allocs != 0 {
			t.Errorf("response %q: traced gRPC status %d with %v allocations, want %d with 0", c.head+c.body, got, allocs, c.want)
		}
	}
}
