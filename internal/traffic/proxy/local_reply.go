package proxy

import (
	"strconv"
	"strings"
	"time"

	"roost/internal/core"
	"roost/internal/core/mono"
	"roost/internal/traffic/compress"
	"roost/internal/traffic/protocol/h1"
	"roost/internal/traffic/route"
)

// LocalReply is a response that this balancer generates itself: a status, a machine-readable code
// and a human-readable text. It never names a node; only the log (Record.Cause) and the listener's
// debug header do. A reply without a Code has no body. The zero LocalReply means that the client is
// gone and nothing is sent.
type LocalReply struct {
	Status uint16
	Code   string
	Text   string
}

// Failed returns the reply to a request whose last attempt failed.
func (x *Exchange) Failed() LocalReply {
	switch {
	case x.flags.starting:
		return startingReply()
	case x.fault == core.FaultClientSlow:
		return lateBodyReply(x.flags.slow)
	case x.fault == core.FaultClientFrames:
		return badBodyReply(x.reason)
	case x.flags.declined:
		return x.declinedReply()
	}
	return x.failure()
}

func lateBodyReply(slow bool) LocalReply {
	if slow {
		return LocalReply{408, "body_too_slow", "the request body was sent too slowly"}
	}
	return LocalReply{408, "body_timeout", "timed out reading the request body"}
}

func badBodyReply(reason h1.Reason) LocalReply {
	if reason == 0 {
		return LocalReply{413, "body_too_large", "request body is over the limit"}
	}
	return LocalReply{uint16(reason.Status()), reason.Code(), reason.Error()}
}

// AppendReply appends a local reply. If the client's connection cannot be reused, the engine must
// set Close first.
func (x *Exchange) AppendReply(dst []byte, r LocalReply, now mono.Time) []byte {
	startFailed := x.getsFailedStartPage(r, now)
	if startFailed {
		r = obstacleReply(core.ServiceFailing)
	}
	x.Record.Status = r.Status
	x.Record.Reason = r.Code
	if r.Status == 0 {
		x.Record.Reason = "client_gone"
		x.Record.Aborted = true
		return dst
	}
	if x.Switched {
		return appendClose(dst, r)
	}
	if x.listener.Settings.RequestIDs && x.head == nil {
		x.identify()
	}
	if x.grpc && r.Code == codeTooManyRequests {
		return x.appendResourceExhausted(dst, r, now)
	}
	dst = x.appendVersion(dst)
	dst = strconv.AppendInt(dst, int64(r.Status), 10)
	dst = append(append(append(dst, ' '), reasonPhrase(r.Status)...), "\r\n"...)
	start := len(dst)
	form := x.formOf(r)
	if startFailed {
		form = retryingPage
	}
	dst = x.appendReplyFields(appendDate(dst, x.unixNano(now)), r)
	dst = x.appendContentFields(x.appendPersistence(dst), form)
	dst = x.editResponse(dst, start, nil, "", form.caching(r.Status))
	if r.Status == 204 || r.Status == 304 { // these have neither content nor a length
		return append(dst, "\r\n"...)
	}
	if form == routeContent && x.compresses() {
		if dst = x.compressReply(dst, start, r.Status); x.Coding != compress.Identity {
			return append(dst, "Transfer-Encoding: chunked\r\n\r\n"...)
		}
	}
	end := len(dst)
	dst = x.appendBody(dst, r, form) // once for its length
	n := int64(len(dst) - end)
	dst = append(appendLength(dst[:end], n), "\r\n"...)
	if x.flags.noBody || (x.head != nil && x.head.Method == h1.HEAD) {
		return dst
	}
	x.Record.BytesOut = n
	return x.appendBody(dst, r, form)
}

// routeReply returns the reply of a route that has no pool.
func (x *Exchange) routeReply() LocalReply {
	reply := x.Record.Route.Reply
	if reply.Location != nil && !x.hasSafeTarget(reply.Location) {
		return unsafePathReply()
	}
	x.flags.routeReplies = true
	return LocalReply{Status: reply.Status, Text: reasonPhrase(reply.Status)}
}

// appendReplyFields appends the fields that a reply's status requires, and the debug fields.
func (x *Exchange) appendReplyFields(dst []byte, r LocalReply) []byte {
	switch {
	case x.flags.routeReplies:
		if to := x.Record.Route.Reply.Location; to != nil {
			dst, _ = x.appendTemplate(append(dst, "Location: "...), to) // routeReply has checked it
			dst = append(dst, "\r\n"...)
		}
	case r.Status == 307:
		dst = append(route.AppendWithSlash(append(dst, "Location: "...), &x.Request), "\r\n"...)
	case r.Status == 308:
		dst = x.appendLocation(dst)
	case r.Status == 401 && x.flags.authenticating:
		dst = x.appendBasicChallenge(dst)
	case r.Status == 405:
		dst = append(dst, "Allow: GET, HEAD, POST, PUT, DELETE, PATCH, OPTIONS\r\n"...)
	case r.Status == 429:
		dst = x.appendRetryAfter(dst)
	case r.Status == 503:
		x.retryAfter = max(x.retryAfter, 1)
		dst = x.appendRetryAfter(dst)
	}
	if x.hasFannedOut() {
		dst = x.appendFanOut(dst)
	}
	if x.Record.Node != "" && x.listener.Settings.DebugHeader { // the last node that was tried
		dst = h1.AppendField(dst, "Roost-Node", string(x.Record.Node))
		dst = h1.AppendField(dst, "Roost-Why", x.Record.Why.String())
	}
	return dst
}

// bodyForm is the kind of content in a local reply.
type bodyForm uint8

const (
	noContent bodyForm = iota
	routeContent
	challengeResponse
	waitingPage
	retryingPage // see failedStartPage
	errorPage
	errorText
	errorJSON
)

// caching returns the rules for caching that apply to a reply. See appendContentFields.
func (form bodyForm) caching(status uint16) route.Caching {
	if form == noContent || form == routeContent {
		return route.CachingOf(status)
	}
	return route.NoCaching
}

func (x *Exchange) formOf(r LocalReply) bodyForm {
	if x.flags.routeReplies && x.Record.Route.Reply.Body != "" {
		return routeContent
	}
	if x.flags.challenge {
		return challengeResponse
	}
	if x.flags.starting {
		return waitingPage
	}
	html, plain := x.acceptedText()
	switch {
	case html && r.Status >= 400 && x.listener.Settings.ErrorPage != "":
		return errorPage
	case r.Code == "":
		return noContent
	case html || plain:
		return errorText
	}
	return errorJSON
}

func (x *Exchange) appendContentFields(dst []byte, form bodyForm) []byte {
	switch form {
	case noContent:
		return dst
	case routeContent:
		return h1.AppendField(dst, "Content-Type", x.Record.Route.Reply.Type)
	case waitingPage: // the reload itself waits, so a pause would only delay the program's page
		dst = append(dst, "Content-Type: text/html; charset=utf-8\r\nRefresh: 0\r\n"...)
	case retryingPage:
		dst = append(dst, "Content-Type: text/html; charset=utf-8\r\nRefresh: "...)
		dst = append(strconv.AppendInt(dst, int64(failedStartPause/time.Second), 10), "\r\n"...)
	case errorPage:
		dst = append(dst, "Content-Type: text/html; charset=utf-8\r\n"...)
	case errorText, challengeResponse:
		dst = append(dst, "Content-Type: text/plain; charset=utf-8\r\n"...)
	case errorJSON:
		dst = append(dst, "Content-Type: application/json\r\n"...)
	}
	return append(dst, "Cache-Control: no-store\r\n"...)
}

func (x *Exchange) appendBody(dst []byte, r LocalReply, form bodyForm) []byte {
	switch form {
	case routeContent:
		return append(dst, x.Record.Route.Reply.Body...)
	case challengeResponse:
		return append(dst, r.Text...)
	case waitingPage:
		return append(dst, startingPage...)
	case retryingPage:
		return x.appendFailedStartPage(dst, r)
	case errorPage:
		return x.appendErrorPage(dst, r)
	case errorText:
		return append(append(append(append(dst, r.Code...), ": "...), r.Text...), '\n')
	case errorJSON:
		// Codes and texts are constants that need no escaping. A test checks this.
		dst = append(append(dst, jsonCode...), r.Code...)
		dst = append(append(dst, jsonText...), r.Text...)
		return append(dst, jsonEnd...)
	}
	return dst
}

const (
	jsonCode = `{"error":{"code":"`
	jsonText = `","message":"`
	jsonEnd  = "\"}}\n"
)

// acceptedText reports which kinds of text the client accepts. Both are false if it lists JSON,
// which browsers do not.
func (x *Exchange) acceptedText() (html, plain bool) {
	if x.head == nil {
		return false, false
	}
	for i := range x.head.Fields {
		f := &x.head.Fields[i]
		if f.ID != h1.Other || !equalFold(f.Name.In(x.text), "accept") {
			continue
		}
		v := f.Value.In(x.text)
		if strings.Contains(v, "json") {
			return false, false
		}
		html = html || strings.Contains(v, "text/html")
		plain = plain || strings.Contains(v, "text/plain")
	}
	return html, plain
}

func reasonPhrase(status uint16) string {
	switch status {
	case 200:
		return "OK"
	case 204:
		return "No Content"
	case 301:
		return "Moved Permanently"
	case 302:
		return "Found"
	case 303:
		return "See Other"
	case 307:
		return "Temporary Redirect"
	case 308:
		return "Permanent Redirect"
	case 400:
		return "Bad Request"
	case 401:
		return "Unauthorized"
	case 403:
		return "Forbidden"
	case 404:
		return "Not Found"
	case 405:
		return "Method Not Allowed"
	case 408:
		return "Request Timeout"
	case 410:
		return "Gone"
	case 413:
		return "Content Too Large"
	case 414:
		return "URI Too Long"
	case 415:
		return "Unsupported Media Type"
	case 417:
		return "Expectation Failed"
	case 429:
		return "Too Many Requests"
	case 431:
		return "Request Header Fields Too Large"
	case 500:
		return "Internal Server Error"
	case 501:
		return "Not Implemented"
	case 502:
		return "Bad Gateway"
	case 503:
		return "Service Unavailable"
	case 504:
		return "Gateway Timeout"
	case 505:
		return "HTTP Version Not Supported"
	}
	if status < 400 {
		return "" // the phrase is optional (RFC 9112, 4)
	}
	return "Error"
}
