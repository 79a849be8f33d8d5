package proxy

import (
	"strings"
	"testing"

	"roost/internal/core"
)

func TestFnRefusalIsRetriedButFunctionResultIsNot(t *testing.T) {
	for _, c := range []struct {
		request, field, delay string
		want                  Action
	}{
		{"POST /invoke/01F", "Fn-Call-Id: 1", "15", Retry},
		{"POST /t/shop/pay", "Fn-Call-Id: 1", "30", Forward},
		{"POST /t/shop/pay", "Fn-Call-Id: 1", "15", Forward},
		{"POST /%74/shop/invoke/pay", "Fn-Call-Id: 1", "15", Forward},
		{"POST /r/shop/pay", "Fn_call_id: 1", "15", Forward},
		{"GET /t/shop/cart", "Fn-Call-Id: 1", "15", Retry},
		{"GET /t/shop/cart", "Fn-Call-Id: 1", "30", Forward},
		{"POST /t/shop/pay", "Server: other", "30", Retry},
	} {
		w := newWorld(t)
		pools := w.next().Pools[1:]
		pools[0].Settings.RetryOn503 = core.RetryAll
		w.snap = &core.Snapshot{Listeners: w.snap.Listeners, Pools: pools}
		w.request(lines(c.request+" HTTP/1.1", "Host: h", "Content-Length: 0"))
		got, _ := w.respond(lines("HTTP/1.1 503 Busy", "Retry-After: "+c.delay, c.field, "Content-Length: 0"))
		if got != c.want {
			t.Errorf("%s: HandleResponse of a 503 with %q and Retry-After: %s = %v, want %v", c.request, c.field, c.delay, got, c.want)
		}
	}
}

// A rewrite may turn /invoke/ into the path of a trigger, where the 503 is the function's own.
func TestRewrittenPostToFnIsNotRetried(t *testing.T) {
	w := newWorld(t)
	pools := w.next().Pools[1:]
	pools[0].Settings.RetryOn503 = core.RetryAll
	w.snap = &core.Snapshot{Listeners: w.snap.Listeners, Pools: pools}
	w.snap.Listeners[0].Routes[0].Rewrite = &core.Template{Ops: []core.KeyOp{{From: core.FromLiteral, Name: "/t/shop/pay"}}}
	if sent := w.request(lines("POST /invoke/pay HTTP/1.1", "Host: h", "Content-Length: 0")); !strings.HasPrefix(sent, "POST /t/shop/pay ") {
		t.Fatalf("the node got %q, want POST /t/shop/pay", sent)
	}
	if got, _ := w.respond(lines("HTTP/1.1 503 Busy", "Retry-After: 15", "Fn-Call-Id: 1", "Content-Length: 0")); got != Forward {
		t.Errorf("HandleResponse of the function's 503 = %v, want Forward", got)
	}
}
