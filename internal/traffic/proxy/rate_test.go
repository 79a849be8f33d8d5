package proxy

import (
	"fmt"
	"net/netip"
	"strings"
	"testing"
	"time"

	"roost/internal/core"
	"roost/internal/core/mono"
	"roost/internal/testkit/budgettest"
	"roost/internal/traffic/protocol/h1"
	"roost/internal/traffic/rate"
)

func perMinute(n int, byKey bool) core.Rate {
	return core.Rate{Count: n, Per: time.Minute, Burst: n, ByKey: byKey}
}

// limit sets the rate limits of the world's route, and makes the query parameter org its key.
func (w *world) limit(rates ...core.Rate) *core.Route {
	rt := w.snap.Listeners[0].Routes[0]
	rt.Rates = rates
	rt.Keys = []core.KeyProgram{{Ops: []core.KeyOp{{From: core.FromQuery, Name: "org"}}}}
	rate.Compile([]*core.Route{rt})
	w.x.Rates = &Rates{Limiter: rate.New([2]uint64{1, 0x9e3779b97f4a7c15}), Now: new(mono.Time)}
	w.x.Rates.Limiter.Enable()
	return rt
}

func (w *world) accept(text string) LocalReply {
	parse(w.t, h1.Request, text, &w.req)
	reply, _ := w.x.Accept(w.snap, &w.peer, &w.req, text, noon, noon)
	return reply
}

// statuses sends requests of the form "client target", and returns the statuses of their local replies.
func (w *world) statuses(requests ...string) string {
	var all []uint16
	for _, r := range requests {
		client, target, _ := strings.Cut(r, " ")
		w.peer.Addr = netip.MustParseAddr(client)
		all = append(all, w.accept(lines("GET "+target+" HTTP/1.1", "Host: h")).Status)
	}
	return fmt.Sprint(all)
}

func TestRequestRefusedByKeyKeepsItsClientsTokens(t *testing.T) {
	w := newWorld(t)
	w.limit(perMinute(2, false), perMinute(1, true))
	got := w.statuses("::1 /?org=a", "::1 /?org=a", "::1 /?org=a", "::1 /?org=b", "::1 /?org=c", "192.0.2.1 /?org=c")
	if want := "[0 429 429 0 429 0]"; got != want {
		t.Errorf("statuses = %s, want %s (0 means forwarded)", got, want)
	}
}

func TestRequestWithoutAKeyCountsByClient(t *testing.T) {
	for missing, want := range map[core.OnMissing]string{core.MissingBalance: "[0 429 0]", core.MissingClientIP: "[0 429 0]",
		core.MissingSetCookie: "[0 429 0]", core.MissingReject: "[400 429 400]"} {
		w := newWorld(t)
		w.limit(perMinute(1, true)).OnMissing = missing
		if got := w.statuses("2001:db8::1 /", "2001:db8::2 /", "2001:db8:1::1 /"); got != want {
			t.Errorf("OnMissing %v: statuses = %s, want %s (0 means forwarded)", missing, got, want)
		}
	}
}

func TestRateComesAfterAllowAndBeforeRespond(t *testing.T) {
	w := newWorld(t)
	rt := w.limit(perMinute(1, false))
	rt.Allow = []netip.Prefix{netip.MustParsePrefix("10.0.0.0/8")}
	rt.Reply = &core.Reply{Status: 204}
	if got, want := w.statuses("192.0.2.1 /", "192.0.2.1 /", "10.0.0.1 /", "10.0.0.1 /"), "[403 403 204 429]"; got != want {
		t.Errorf("statuses of two denied and two allowed requests = %s, want %s", got, want)
	}
}

func TestLookedUpKeysCountByGroup(t *testing.T) {
	w := newWorld(t)
	w.limit(perMinute(1, true)).Keys[0].Lookup = &core.Lookup{URL: "http://groups.test/{key}"}
	for _, c := range []struct {
		device, group string
		want          uint16
	}{{"a", "one", 0}, {"b", "one", 429}, {"a", "two", 0}} {
		if got := w.statuses("::1 /?org=" + c.device); got != "[0]" {
			t.Fatalf("status for device %s before its lookup = %s, want [0] (no local reply)", c.device, got)
		}
		if reply, _ := w.x.LookedUp(c.group, nil); reply.Status != c.want {
			t.Errorf("LookedUp(%q) for device %s: status %d, want %d", c.group, c.device, reply.Status, c.want)
		}
	}
}

func TestKeyInMessageIsCountedOnce(t *testing.T) {
	w := newWorld(t)
	w.limit(perMinute(2, true)).Keys[0].Ops[0] = core.KeyOp{From: core.FromJSON, Name: "org"}
	for i, want := range []PeekResult{Ready, Ready, Reject} {
		w.accept(lines("POST / HTTP/1.1", "Host: h", "Content-Length: 11"))
		var p BodyPeek
		w.x.StartBodyPeek(&p, nil)
		_, first, _ := w.x.PeekBody(nil, &p, []byte(`{"or`), false, noon)
		if _, got, _ := w.x.PeekBody(nil, &p, []byte(`g":"a"}`), false, noon); first != NeedMore || got != want {
			t.Errorf("request %d: PeekBody on the two pieces = %v, %v; want %v, %v", i, first, got, NeedMore, want)
		}
	}
}

func TestConnectionIsCountedOnceWhileItsKeyArrives(t *testing.T) {
	w := newWorld(t)
	w.limit(perMinute(2, false)).Keys[0].Ops[0] = core.KeyOp{From: core.FromBytes, End: 4}
	x := TCPSession{attempts{Rates: w.x.Rates}}
	for i, want := range []string{"", "", "too_many_requests"} {
		for _, first := range []string{"", "ab", "abcd"} {
			result, reply := x.Accept(w.snap, &w.peer, first, false, noon, noon)
			if complete := len(first) == 4; complete == (result == NeedMore) || (complete && reply.Code != want) {
				t.Errorf("connection %d: Accept(%q) = %v, %+v; want NeedMore before 4 bytes, then the reply code %q", i, first, result, reply, want)
			}
			x.Reset()
		}
	}
}

func TestRateLimitReplyFormatFollowsTheRequest(t *testing.T) {
	for fields, want := range map[string][]string{
		"Accept: */*":       {"HTTP/1.1 429 Too Many Requests\r\n", `"code":"too_many_requests"`},
		"Accept: text/html": {"HTTP/1.1 429 ", "<p>429 too_many_requests"},
		"TE: trailers\r\nContent-Type: application/grpc": {"HTTP/1.1 200 OK\r\n", "Grpc-Status: 8\r\n", "Grpc-Retry-Pushback-Ms: 59990\r\n", "Content-Length: 0\r\n\r\n"},
	} {
		w := newWorld(t)
		w.set().ErrorPage = "<p>{status} {code}"
		w.limit(perMinute(1, false)).Headers.Response = []core.HeaderRule{{Name: "X-Site", Values: []core.Template{{Ops: []core.KeyOp{{Name: "shop"}}}}}}
		text := lines("POST / HTTP/1.1", "Host: h", fields)
		w.accept(text)
		got := string(w.x.AppendReply(nil, w.accept(text), noon))
		for _, part := range append(want, "Retry-After: 60\r\n", "X-Site: shop\r\n") {
			if !strings.Contains(got, part) {
				t.Errorf("reply over the limit does not contain %q:\n%s", part, got)
			}
		}
		if r := &w.x.Record; r.Status != 429 || r.Reason != "too_many_requests" {
			t.Errorf("%s: Record has status %d and reason %s, want 429 and too_many_requests", fields, r.Status, r.Reason)
		}
	}
}

func TestRateLimitsAllocateNothing(t *testing.T) {
	if budgettest.Delegate(t) {
		return
	}
	w := newWorld(t)
	w.limit(perMinute(1000, false), perMinute(50, true))
	text := lines("GET /?org=acme HTTP/1.1", "Host: h")
	out := make([]byte, 0, 1024)
	w.accept(text)
	const runs = 100
	refused := 0
	if n := testing.AllocsPerRun(runs, func() {
		*w.x.Rates.Now = (*w.x.Rates.Now).Add(time.Hour) // refills the buckets
		for range 80 {
			if reply, ok := w.x.Accept(w.snap, &w.peer, &w.req, text, noon, noon); !ok {
				out = w.x.AppendReply(out[:0], reply, noon)
				refused++
			}
		}
	}); n > 0 || refused != 30*(runs+1) {
		t.Errorf("rate-limited requests: %v allocations and %d refused, want 0 and %d", n, refused, 30*(runs+1))
	}
}
