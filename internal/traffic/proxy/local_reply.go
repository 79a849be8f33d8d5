package proxy

import (
	"strconv"
	"strings"

	"roost"
	"roost/internal/traffic/h1"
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
	case x.fault == roost.FaultClientSlow:
		return lateBodyReply(x.flags.slow)
	case x.fault == roost.FaultClientFrames:
		return badBodyReply(x.reason)
	case x.flags.declined:
		return x.declinedReply()
	}
	return faultReply(x.fault)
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
func (x *Exchange) AppendReply(dst []byte, r LocalReply, now int64) []byte {
	x.Record.Status, x.Record.Reason = r.Status, r.Code
	if r.Status == 0 {
		x.Record.Reason, x.Record.Aborted = "client_gone", true
		return dst
	}
	if x.Switched {
		return appendClose(dst, r)
	}
	dst = x.appendVersion(dst)
	dst = strconv.AppendInt(dst, int64(r.Status), 10)
	dst = append(append(dst, ' '), reasonPhrase(r.Status)...)
	dst = appendDate(append(dst, "\r\n"...), now)
	switch r.Status {
	case 308:
		dst = x.appendLocation(dst)
	case 405:
		dst = append(dst, "Allow: GET, HEAD, POST, PUT, DELETE, PATCH, OPTIONS\r\n"...)
	case 503:
		after := int32(1)
		if x.listener.Retry != nil {
			after = max(after, x.listener.Retry.Load())
		}
		dst = append(strconv.AppendInt(append(dst, "Retry-After: "...), int64(after), 10), "\r\n"...)
	}
	if x.Record.Node != "" && x.listener.Settings.DebugHeader { // the last node that was tried
		dst = h1.AppendField(dst, "Roost-Node", string(x.Record.Node))
		dst = h1.AppendField(dst, "Roost-Why", x.Record.Why.String())
	}
	dst = x.appendPersistence(dst)
	if r.Code == "" {
		return append(dst, "Content-Length: 0\r\n\r\n"...)
	}
	n := len(r.Code) + len(": ") + len(r.Text) + len("\n")
	if x.wantsText() {
		dst = append(dst, "Content-Type: text/plain; charset=utf-8\r\n"...)
	} else {
		n = len(jsonCode) + len(r.Code) + len(jsonText) + len(r.Text) + len(jsonEnd)
		dst = append(dst, "Content-Type: application/json\r\n"...)
	}
	dst = append(dst, "Cache-Control: no-store\r\n"...)
	dst = append(appendLength(dst, int64(n)), "\r\n"...)
	if x.flags.noBody || x.head != nil && x.head.Method == h1.HEAD {
		return dst
	}
	x.Record.BytesOut = int64(n)
	if x.wantsText() {
		dst = append(append(append(dst, r.Code...), ": "...), r.Text...)
		return append(dst, '\n')
	}
	// Codes and texts are constants that need no escaping. A test checks this.
	dst = append(append(dst, jsonCode...), r.Code...)
	dst = append(append(dst, jsonText...), r.Text...)
	return append(dst, jsonEnd...)
}

const (
	jsonCode = `{"error":{"code":"`
	jsonText = `","message":"`
	jsonEnd  = "\"}}\n"
)

// wantsText reports whether the client accepts text but does not list JSON, as is the case for
// browsers.
func (x *Exchange) wantsText() bool {
	if x.head == nil {
		return false
	}
	text := false
	for i := range x.head.Fields {
		f := &x.head.Fields[i]
		if f.ID != h1.Other || !equalFold(f.Name.In(x.text), "accept") {
			continue
		}
		v := f.Value.In(x.text)
		if strings.Contains(v, "json") {
			return false
		}
		text = text || strings.Contains(v, "text/plain") || strings.Contains(v, "text/html")
	}
	return text
}

func reasonPhrase(status uint16) string {
	switch status {
	case 200:
		return "OK"
	case 308:
		return "Permanent Redirect"
	case 400:
		return "Bad Request"
	case 404:
		return "Not Found"
	case 405:
		return "Method Not Allowed"
	case 408:
		return "Request Timeout"
	case 413:
		return "Content Too Large"
	case 414:
		return "URI Too Long"
	case 417:
		return "Expectation Failed"
	case 431:
		return "Request Header Fields Too Large"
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
	return "Error"
}
