package proxy

import (
	"cmp"
	"fmt"
	"time"

	"roost/internal/core"
	"roost/internal/traffic/forwardauth"
	"roost/internal/traffic/h1"
	"roost/internal/traffic/route"
)

// An exchange asks an authentication service with attempts of its own, so the service's pool works
// like any other. During the question, the exchange looks like a GET without a body or a key, on a
// route without settings:
//
//	BeginQuestion     set the request's route, pool and body aside
//	appendQuestion    takes the place of AppendRequest
//	handleAnswer      a 2xx yields Granted. Any other response is forwarded, and ends the exchange
//	QuestionPassed    the granted attempt has ended; restore the request
//	QuestionFailed    no node of the service has responded; restore the request, and refuse it

// question holds the deadline, and the parts of the exchange that are set aside.
type question struct {
	deadline int64      // Unix nanoseconds
	bare     core.Route // the route of the attempts; has no setting but the port

	route *core.Route
	pool  *core.PoolView
	body  Flow
	trace *core.Trace

	upgrade, grpc bool
}

// maxAnswerWait is the size up to which the body of a 2xx is awaited and discarded, so that its
// connection can be reused.
const maxAnswerWait = 16 << 10

// Asking reports whether the exchange's attempts go to an authentication service.
func (x *Exchange) Asking() bool { return x.flags.asking }

// BeginQuestion directs the next attempts to the service of NextAuth.
func (x *Exchange) BeginQuestion(now int64) {
	a, q := &x.auth.checks[x.auth.passed], &x.auth.question
	q.deadline = now + int64(a.Timeout)
	q.bare.Port = a.Port
	q.route = x.Record.Route
	q.pool = x.Pool
	q.body = x.ReqBody
	q.trace = x.Trace
	q.upgrade = x.flags.upgrade
	q.grpc = x.flags.grpc

	x.Record.Route = &q.bare
	x.Pool = a.service
	x.ReqBody = Flow{Body: h1.RequestBody(&h1.Head{Length: -1})}
	x.Trace = nil
	x.flags.upgrade = false
	x.flags.grpc = false
	x.flags.asking = true
}

// QuestionTimeLeft returns the time until the service must have responded. It is at least 1, because
// a timeout of 0 means none.
func (x *Exchange) QuestionTimeLeft(now int64) time.Duration {
	return time.Duration(max(x.auth.question.deadline-now, 1))
}

// QuestionOverdue reports whether the service's time is up.
func (x *Exchange) QuestionOverdue(now int64) bool { return now >= x.auth.question.deadline }

// cutShort reports whether the deadline has ended an attempt that began late, after a queue or a retry.
// That timeout must not count against the node's health.
func (x *Exchange) cutShort(now int64) bool {
	return x.QuestionOverdue(now) && now-x.began < int64(x.NextAuth().Timeout/2)
}

// limitToQuestion shortens a timeout, which is 0 for none, to the time that the question has left.
func (x *Exchange) limitToQuestion(timeout time.Duration, now int64) time.Duration {
	left := x.QuestionTimeLeft(now)
	return min(cmp.Or(timeout, left), left)
}

// appendQuestion appends the head for the service. Only the listener's header rules apply, because
// those of the route are written for its nodes.
func (x *Exchange) appendQuestion(dst []byte) []byte {
	h, t := x.head, x.text
	dst = append(append(append(dst, "GET "...), x.NextAuth().Path...), " HTTP/1.1\r\n"...)
	start := len(dst)
	dst = h1.AppendField(dst, "Host", hostOf(x.Request.Host, x.Attempt.Addr))
	lines := h1.Lines{Text: t}
	const skip = hopByHop | 1<<h1.Host | 1<<h1.ProxyAuthorization
	for i := range h.Fields {
		if f := &h.Fields[i]; !skip.Has(f.ID) && !forwardauth.Withholds(f.ID, f.Name.In(t)) && !namedInConnection(h, t, f) {
			dst = lines.Append(dst, f)
		}
	}
	dst = forwardauth.AppendDescription(lines.Flush(dst), &x.Request, x.scheme())
	if trace := x.auth.question.trace; trace != nil {
		dst = x.appendTraceparent(dst, trace.Span, trace.Flags)
	}
	if rules := x.listener.Settings.Headers.Request; rules != nil {
		dst = x.edit(dst, start, rules, nil, route.AnyCaching)
	}
	return append(dst, "\r\n"...)
}

// handleAnswer is HandleResponse for a final response of the service.
func (x *Exchange) handleAnswer(h *h1.Head, text string, now int64) Action {
	switch {
	case h.Status == 101:
		x.status = 0
		return Invalid
	case h.Status/100 == 2:
		x.ResBody.Body = h1.ResponseBody(h, h1.GET)
		return Granted
	}
	if x.head.Method == h1.HEAD {
		h.Close = true // ResBody ends at the head, so the body that the service sends for its GET stays unread
	}
	if x.retryBusy(h, text, now) {
		return Retry
	}
	x.ReqBody = x.auth.question.body
	x.Record.Reason = "auth_denied"
	if h.Status >= 500 {
		x.Record.Reason = "auth_failed"
		x.Record.Cause = x.describeService(fmt.Sprint("status ", h.Status))
	}
	x.Close = x.Close || x.unframed()
	x.dropSnapshot()
	return Forward
}

// DiscardAnswer reads the body of a granting response, of which in has arrived so far. complete is true
// if in is exactly that body. Otherwise wait is true if the caller should wait for the rest, and then
// handle the response again from its start.
func (x *Exchange) DiscardAnswer(h *h1.Head, in []byte) (complete, wait bool) {
	body := &x.ResBody.Body
	for rest := in; ; {
		if body.Done() {
			return len(rest) == 0, false
		}
		ev, n, _, err := body.Next(rest)
		if err != nil || ev == h1.NeedMore {
			return false, err == nil && body.Framing != h1.ByClose && max(h.Length, int64(len(in))) < maxAnswerWait
		}
		rest = rest[n:]
	}
}

// TakeGrant takes the fields and cookies of a granting response. The engine then ends the attempt, and
// calls QuestionPassed.
func (x *Exchange) TakeGrant(h *h1.Head, text string) {
	x.auth.grant.Add(x.NextAuth().Copy, h, text)
	x.flags.granted = true
}

// QuestionPassed reports whether the attempt that has just ended was granted. If so, it restores the
// request for the next check.
func (x *Exchange) QuestionPassed() bool {
	if !x.flags.granted {
		return false
	}
	x.flags.granted = false
	x.Record.Cause = "" // of an attempt that was retried
	x.endQuestion()
	x.auth.passed++
	return true
}

// QuestionFailed restores the request, and returns its reply in place of r, the reply that describes
// the failure of the service's pool.
func (x *Exchange) QuestionFailed(r LocalReply, now int64) LocalReply {
	late := x.QuestionOverdue(now) || x.fault == core.FaultTimeout
	switch {
	case r.Status == 0: // the client is gone
	case late:
		x.Record.Cause = x.describeService(cmp.Or(x.Record.Cause, "no response in time"))
		r = LocalReply{504, "auth_timeout", "the authentication service did not respond in time"}
	default:
		x.Record.Cause = x.describeService(cmp.Or(x.Record.Cause, r.Text))
		r = LocalReply{503, "auth_unavailable", "the authentication service is unavailable"}
	}
	x.endQuestion()
	return r
}

func (x *Exchange) describeService(problem string) string {
	if x.Record.Node == "" {
		return fmt.Sprintf("auth pool %s: %s", x.NextAuth().PoolID, problem)
	}
	return fmt.Sprintf("auth pool %s, node %s: %s", x.NextAuth().PoolID, x.Record.Node, problem)
}

// endQuestion restores the request and forgets the attempts at the service, so that the record names
// only the route's own pool and nodes.
func (x *Exchange) endQuestion() {
	q, r := &x.auth.question, &x.Record
	if !x.Answered { // otherwise handleAnswer has restored it
		x.ReqBody = q.body
	}
	r.Route = q.route
	x.Pool = q.pool
	x.Trace = q.trace
	x.flags.upgrade = q.upgrade
	x.flags.grpc = q.grpc
	x.flags.asking = false
	q.pool = nil

	x.Attempt = core.Attempt{}
	x.tried = core.Tried{}
	x.fault = core.NoFault
	x.interims = 0
	x.Sent = false
	x.Replayable = true
	r.Node = ""
	r.Via = ""
	r.Left = core.LeftNode{}
	r.Why = 0
	r.Tries = 0
	r.Spilled = false
	r.Panic = false
	r.Fault = core.NoFault
	r.NodeNanos = 0
	r.Wait = 0
}
