package proxy

import (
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
