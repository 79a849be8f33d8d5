package proxy

import (
	"cmp"
	"fmt"
	"time"

	"roost/internal/core"
	"roost/internal/core/mono"
	"roost/internal/traffic/auth/forwardauth"
	"roost/internal/traffic/protocol/h1"
	"roost/internal/traffic/route"
)

// A subrequest to an authentication service makes ordinary attempts, so the service's pool works like
// any other. It is a GET without a body or a key:
//
//	BeginSubrequest     make it the exchange's outgoing request
//	appendSubrequest    takes the place of AppendRequest
//	handleAnswer        a 2xx yields Granted. Any other response is forwarded, and ends the exchange
//	SubrequestPassed    the granted attempt has ended
//	SubrequestFailed    no node of the service has responded; refuse the client's request
type subrequest struct {
	outgoing
	deadline mono.Time
}

// maxAnswerWait is the size up to which the body of a 2xx is awaited and discarded, so that its
// connection can be reused.
const maxAnswerWait = 16 << 10

// InSubrequest reports whether the exchange's attempts go to an authentication service.
func (x *Exchange) InSubrequest() bool { return x.outgoing != &x.own }

// BeginSubrequest directs the next attempts to the service of NextAuth.
func (x *Exchange) BeginSubrequest(now mono.Time) {
	check := &x.auth.checks[x.auth.passed]
	sub := &x.auth.subrequest
	sub.outgoing = outgoing{Pool: check.service, port: &check.Port, method: h1.GET, bodiless: true}
	sub.deadline = now.Add(check.Timeout)
	x.outgoing = &sub.outgoing
}

// SubrequestTimeLeft returns the time until the service must have responded. It is at least 1, because
// a timeout of 0 means none.
func (x *Exchange) SubrequestTimeLeft(now mono.Time) time.Duration {
	return max(x.auth.subrequest.deadline.Sub(now), 1)
}

// SubrequestOverdue reports whether the service's time is up.
func (x *Exchange) SubrequestOverdue(now mono.Time) bool { return now >= x.auth.subrequest.deadline }

// cutShort reports whether the deadline has ended an attempt that began late, after a queue or a retry.
// That timeout must not count against the node's health.
func (x *Exchange) cutShort(now mono.Time) bool {
	return x.SubrequestOverdue(now) && now.Sub(x.began) < x.NextAuth().Timeout/2
}

// limitToSubrequest shortens a timeout, which is 0 for none, to the time that the subrequest has left.
func (x *Exchange) limitToSubrequest(timeout time.Duration, now mono.Time) time.Duration {
	left := x.SubrequestTimeLeft(now)
	return min(cmp.Or(timeout, left), left)
}

// appendSubrequest appends the head for the service. Only the listener's header rules apply, because
// those of the route are written for its nodes.
func (x *Exchange) appendSubrequest(dst []byte) []byte {
	h := x.head
	t := x.text
	dst = append(append(append(dst, "GET "...), x.NextAuth().Path...), " HTTP/1.1\r\n"...)
	dst = h1.AppendField(dst, "Host", cmp.Or(x.NextAuth().Host, x.serviceHost()))
	start := len(dst)
	lines := h1.Lines{Text: t}
	const skip = hopByHop | 1<<h1.Host
	for i := range h.Fields {
		if f := &h.Fields[i]; !skip.Has(f.ID) && !forwardauth.Withholds(f.ID, f.Name.In(t)) && !namedInConnection(h, t, f) {
			dst = lines.Append(dst, f)
		}
	}
	dst = x.appendDescription(lines.Flush(dst))
	if trace := x.Trace; trace != nil {
		dst = x.appendTraceparent(dst, trace.Span, trace.Flags)
	}
	if rules := x.listener.Settings.Headers.Request; rules != nil {
		dst = x.edit(dst, start, rules, nil, route.AnyCaching)
		dst = route.RemoveFields(dst, start, []core.HeaderRule{{Name: "Host"}}) // a rule's Host is for the nodes
	}
	return append(dst, "\r\n"...)
}

// serviceHost returns the default Host of a subrequest. The client's Host could select another site of the
// service's web server.
func (x *Exchange) serviceHost() string {
	if tls := x.Pool.Settings.TLS; tls != nil && tls.ServerName != "" {
		return tls.ServerName
	}
	return hostOf("", x.Attempt.Addr)
}

func (x *Exchange) appendDescription(dst []byte) []byte {
	check := &x.auth.checks[x.auth.passed]
	r := x.Request
	if check.subject == afterRewrite {
		r = route.Rewritten(x.Record.Route, &x.Request)
	}
	check.next = check.reading.Next(r.Target)
	dst = forwardauth.AppendDescription(dst, &r, check.reading, x.scheme())
	if check.subject != afterRewrite && check.reading == route.AsWritten {
		return dst
	}
	return h1.AppendField(dst, "X-Auth-Request-Redirect", x.Request.Target) // oauth2-proxy returns there after a login
}

// handleAnswer returns the action for a final response of the authentication service. A 2xx admits the request, and
// a 101 is invalid. Any other response goes to the client, unless the service was busy and the subrequest is retried.
func (x *Exchange) handleAnswer(h *h1.Head, text string, now mono.Time) Action {
	switch {
	case h.Status == 101:
		x.status = 0
		return Invalid
	case h.Status/100 == 2:
		return Granted
	}
	if x.head.Method == h1.HEAD {
		x.ResBody = Flow{Body: h1.ResponseBody(h, h1.HEAD)}
		h.Close = true // ResBody ends at the head, so the body that the service sends for its GET stays unread
	}
	if x.retryBusy(h, text, now) {
		return Retry
	}
	x.Record.Reason = "auth_denied"
	if h.Status >= 500 {
		x.Record.Reason = "auth_failed"
		x.blameService(fmt.Sprint("status ", h.Status))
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
// calls SubrequestPassed.
func (x *Exchange) TakeGrant(h *h1.Head, text string) {
	check := &x.auth.checks[x.auth.passed]
	grant := &x.auth.grant
	names := check.Copy
	before := len(grant.Fields)
	if check.subject == beforeRewrite || check.copied {
		names = nil // the node gets the fields for its own path, from the first reading that has any
	}
	grant.Add(names, h, text)
	check.copied = check.copied || len(grant.Fields) > before
	x.flags.granted = true
}

// SubrequestPassed reports whether the attempt that has just ended was granted. If so, it ends the
// subrequest, and the exchange continues with Next.
func (x *Exchange) SubrequestPassed() bool {
	if !x.flags.granted {
		return false
	}
	x.flags.granted = false
	x.Record.Cause = "" // of an attempt that was retried
	x.endSubrequest()
	check := &x.auth.checks[x.auth.passed]
	check.reading = check.next
	switch {
	case check.reading != route.AsWritten: // the same subject needs another subrequest
	case check.subject == beforeRewrite:
		check.subject = afterRewrite
	default:
		x.auth.passed++
	}
	return true
}

// SubrequestFailed ends the subrequest, and returns the client's reply in place of r, which describes
// the failure of the service's pool.
func (x *Exchange) SubrequestFailed(r LocalReply, now mono.Time) LocalReply {
	late := x.SubrequestOverdue(now) || x.fault == core.FaultTimeout
	switch {
	case r.Status == 0: // the client is gone
	case late:
		x.blameService(cmp.Or(x.Record.Cause, "no response in time"))
		r = LocalReply{504, "auth_timeout", "the authentication service did not respond in time"}
	default:
		x.blameService(cmp.Or(x.Record.Cause, r.Text))
		r = LocalReply{503, "auth_unavailable", "the authentication service is unavailable"}
	}
	x.endSubrequest()
	return r
}

// blameService records a failure for the service's pool, instead of the route's.
func (x *Exchange) blameService(problem string) {
	r := &x.Record
	r.Pool = x.NextAuth().PoolID
	if r.Node == "" {
		r.Cause = fmt.Sprintf("auth pool %s: %s", r.Pool, problem)
	} else {
		r.Cause = fmt.Sprintf("auth pool %s, node %s: %s", r.Pool, r.Node, problem)
	}
}

// endSubrequest returns to the client's request. It clears the results of the attempts at the service,
// so that the record names only the route's own nodes.
func (x *Exchange) endSubrequest() {
	x.auth.subrequest.Pool = nil // a pool keeps its snapshot in memory
	x.outgoing = &x.own

	r := &x.Record
	x.Attempt = core.Attempt{}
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
	r.LastResort = false
	r.Fault = core.NoFault
	r.NodeNanos = 0
	r.Wait = 0
}
