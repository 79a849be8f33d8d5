package engine

import (
	"cmp"
	"errors"

	"roost/internal/core"
	"roost/internal/traffic/protocol/h2"
	"roost/internal/traffic/proxy"
)

// A stream that the proxy resets gets no response. It is still recorded in the access log and
// metrics, with the status that a response would have had.

var errTooManyStreams = errors.New("the connection is at its limit of streams")

// refusalOf returns the reply that corresponds to a client stream's error. The reply is zero unless
// the proxy reset the stream.
func refusalOf(err error) proxy.LocalReply {
	switch malformed, isMalformed := err.(h2.Malformed); {
	case isMalformed:
		return proxy.LocalReply{Status: 400, Code: "http2_malformed", Text: string(malformed)}
	case err == errTooManyStreams:
		return proxy.LocalReply{Status: 503, Code: "too_many_streams", Text: err.Error()}
	case err == errStreamMemory, err == errTransferMemory:
		return proxy.LocalReply{Status: 503, Code: "out_of_resources", Text: err.Error()}
	}
	return proxy.LocalReply{}
}

// recordRefusal records a request that was reset before it had an exchange.
func (l *loop) recordRefusal(s *session, why error) {
	reply := refusalOf(why)
	if reply.Status == 0 {
		return
	}
	l.spareRecord = core.Record{Start: l.now, Listener: s.conn.listener.id, Client: s.conn.clientAddr.addr(), ClientPort: s.conn.clientPort,
		Proto: "HTTP/2.0", Status: reply.Status, Reason: reply.Code, Cause: reply.Text, Aborted: true}
	l.report(&l.spareRecord)
}

// explainRefusal corrects the record of a stream or transfer that the proxy has reset, which its exchange or
// tunnel saw as a client disconnect.
func explainRefusal(r *core.Record, client *conn) {
	var cause error
	switch {
	case client.accounting == wasShed:
		cause = errTransferMemory
	case client.isStream() && client.stream.err != nil:
		cause = client.stream.err
	default:
		return
	}
	if reply := refusalOf(cause); reply.Status != 0 {
		r.Status = cmp.Or(r.Status, reply.Status)
		r.Reason = reply.Code
		r.Cause = reply.Text
	}
}
