package proxy

import (
	"math"
	"strconv"
	"time"

	"roost/internal/core"
	"roost/internal/core/mono"
	"roost/internal/traffic/rate"
	"roost/internal/traffic/route"
)

// Rates connects the exchanges and sessions of one event loop to the balancer's rate limiter.
type Rates struct {
	Limiter *rate.Limiter // nil disables rate limits
	Now     *mono.Time    // the loop's cached time
}

const (
	codeTooManyRequests = "too_many_requests"

	grpcResourceExhausted core.GRPCStatus = 8 + 1
)

// limitClient applies the route's limits by client. The route must have limits.
func (x *attempts) limitClient() (reply LocalReply, ok bool) {
	if !x.hasLimit(false) {
		return LocalReply{}, true
	}
	return x.replyAfter(x.Rates.Limiter.Take(x.Record.Route, false, rate.Client(x.Request.Client), *x.Rates.Now))
}

// limitKey applies the route's limits by key, after limitClient has admitted the request. If keyed is
// false, it counts the request by its client.
func (x *attempts) limitKey(keyed bool) (reply LocalReply, ok bool) {
	if !x.hasLimit(true) {
		return LocalReply{}, true
	}
	var subject rate.Subject
	if keyed {
		x.Key.Hash = x.Pool.Table.Hash.Sum(x.Key.Bytes) // pick.Begin reuses it
		subject = rate.Key(&x.Key)
	} else {
		subject = rate.Client(x.Request.Client)
	}
	wait := x.Rates.Limiter.Take(x.Record.Route, true, subject, *x.Rates.Now)
	if wait > 0 && x.hasLimit(false) {
		x.Rates.Limiter.Refund(x.Record.Route, false, rate.Client(x.Request.Client), *x.Rates.Now)
	}
	return x.replyAfter(wait)
}

func (x *attempts) hasLimit(byKey bool) bool {
	for i := range x.Record.Route.Rates {
		if x.Record.Route.Rates[i].ByKey == byKey {
			return x.Rates != nil && x.Rates.Limiter != nil
		}
	}
	return false
}

// replyAfter returns the reply for a request that would be admitted after wait. If wait is 0, ok is true and there is no reply.
func (x *attempts) replyAfter(wait time.Duration) (reply LocalReply, ok bool) {
	if wait == 0 {
		return LocalReply{}, true
	}
	x.retryAfter = uint32(min((wait+time.Millisecond-1)/time.Millisecond, math.MaxInt32))
	return LocalReply{429, "too_many_requests", "the rate limit of this route is exceeded"}, false
}

func (x *Exchange) appendRetryAfter(dst []byte) []byte {
	return append(strconv.AppendUint(append(dst, "Retry-After: "...), uint64(x.retryAfter+999)/1000, 10), "\r\n"...)
}

// appendResourceExhausted appends the response to a gRPC call that is over its rate limit. It has the
// HTTP status 200, because gRPC clients would report a 429 as UNAVAILABLE. The record keeps the 429.
func (x *Exchange) appendResourceExhausted(dst []byte, r LocalReply, now mono.Time) []byte {
	if x.Trace != nil {
		x.Trace.GRPC = grpcResourceExhausted
	}
	dst = append(x.appendVersion(dst), "200 OK\r\n"...)
	start := len(dst)
	dst = x.appendPersistence(x.appendRetryAfter(appendDate(dst, x.unixNano(now))))
	dst = append(dst, "Content-Type: application/grpc\r\nGrpc-Status: 8\r\nGrpc-Message: "...)
	dst = append(append(append(dst, r.Code...), ": "...), r.Text...)
	dst = strconv.AppendUint(append(dst, "\r\nGrpc-Retry-Pushback-Ms: "...), uint64(x.retryAfter), 10)
	return append(x.editResponse(append(dst, "\r\n"...), start, nil, "", route.NoCaching), "Content-Length: 0\r\n\r\n"...)
}
