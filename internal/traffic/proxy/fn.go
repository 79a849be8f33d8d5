package proxy

import (
	"strings"

	"roost/internal/traffic/protocol/h1"
)

// fnBusyDelay is the value of Retry-After with which an Fn server refuses a call.
const fnBusyDelay = "15"

// isFunctionResult reports whether a 503 from an Fn server must be taken as the result of a
// function that has run, and so must not be retried.
//
// Under /invoke/, only the server sends a 503. Elsewhere it forwards the function's status and
// fields, which can equal those of a refusal: both have a call ID, and a function may pass on the
// refusal of a call that it made. A retry could then run the function twice, so only an idempotent request is retried.
func (x *Exchange) isFunctionResult(h *h1.Head, text string) bool {
	if fieldValue(h, text, "fn-call-id") == "" && fieldValue(h, text, "fn_call_id") == "" { // the name under /r/
		return false
	}
	if x.Record.Route.Rewrite == nil && strings.HasPrefix(x.Request.Target, "/invoke/") {
		return false
	}
	return !x.Idempotent() || fieldValue(h, text, "retry-after") != fnBusyDelay
}
