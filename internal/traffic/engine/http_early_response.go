package engine

import (
	"bytes"
	"errors"
	"time"

	"roost/internal/core"
	"roost/internal/traffic/protocol/h1"
)

// A node may accept a request first, and read its body afterwards. The exchange ends with the response, so the node
// would get only the start of the body. A short success therefore waits until the upload ends. It becomes an error if the
// ordinary timeout for a body expires first: the listener's if the client pauses, and the pool's if the node does.
//
// Any other success is forwarded at once, and the upload outlasts it. Many clients stop sending once they have a whole
// response, so its last bytes wait for the upload. If a timeout expires first, the client gets a truncated response.

// earlyResponse is the state of a response head that has arrived during the upload.
type earlyResponse uint8

const (
	noEarlyResponse earlyResponse = iota
	responseHeld
	responseDue // the wait is over, and readResponse has yet to run
	responseResumed
	responseEnded // a success has been read in full, and the upload goes on
)

// maxRedirectHold is how long a redirect waits. Most lead to a login, so the upload is in vain.
const maxRedirectHold = 250 * time.Millisecond

// holdResponse begins the wait if the parsed response head needs it, and reports whether it did. input begins with that head.
func (l *loop) holdResponse(ex *exchange, input []byte) bool {
	node := ex.node
	u := &ex.upload
	if !ex.isUploading() || u.early != noEarlyResponse || node.isStream() || !isReceipt(&ex.res, input[ex.res.Size:]) {
		return false
	}
	u.early = responseHeld
	l.saveInput(node, input)
	ex.headDeadline = never
	if ex.res.Status >= 300 {
		ex.headDeadline = l.now.Add(maxRedirectHold)
	}
	l.limitUnsent(node)
	l.extendHold(ex)
	return true
}

// isUploading reports whether the node has yet to get a part of the client's body, and the client is sending it.
func (ex *exchange) isUploading() bool {
	return ex.sendingRequest() && !ex.InSubrequest() && !ex.withholdsBody()
}

// withholdsBody reports whether the client still waits for a 100 (Continue).
func (ex *exchange) withholdsBody() bool { return ex.AwaitsContinue() && ex.ReqBody.Bytes == 0 }

// extendHold is called whenever the upload has advanced while its response waits.
func (l *loop) extendHold(ex *exchange) {
	if ex.upload.sent || l.now >= ex.headDeadline {
		l.endHold(ex)
	}
	l.armHold(ex, ex.Settings().BodyTimeout)
}

// armHold calls holdTimeout after d, or at the end of the whole wait. A d of 0 sets no limit.
func (l *loop) armHold(ex *exchange, d time.Duration) {
	if left := ex.headDeadline.Sub(l.now); left > 0 && ex.headDeadline != never && (d == 0 || left < d) {
		d = left
	}
	l.arm(ex.node, d)
}

// holdTimeout ends the wait or the attempt, unless the node still reads or has nothing to read. A socket becomes writable only after
// it has sent much.
func (l *loop) holdTimeout(ex *exchange) {
	timeout := ex.Settings().BodyTimeout
	_, left := l.stillDelivers(ex.node, timeout)
	switch {
	case !ex.node.holdsResponse() || l.now >= ex.headDeadline:
		l.endHold(ex)
	case !ex.node.writeBlocked(): // uploadTimeout limits the client's pause
		l.armHold(ex, timeout)
	case left > 0:
		l.armHold(ex, left)
	case ex.holdsSuccess():
		l.failAttempt(ex, core.StageHead, core.FaultTimeout, errUploadUnread)
	default:
		l.endHold(ex)
	}
}

var errUploadUnread = errors.New("the node responded with a success, but stopped reading the request body")

// holdsSuccess reports whether a response waits that the client must not get before its upload is complete.
func (ex *exchange) holdsSuccess() bool {
	return ex.upload.early == responseHeld && ex.res.Status < 300
}

// holdsRedirect reports whether a response waits for which the upload is probably in vain.
func (ex *exchange) holdsRedirect() bool {
	return ex.upload.early == responseHeld && ex.res.Status >= 300
}

// uploadOutlastsResponse reports whether the upload would go on if the response ended now.
func (ex *exchange) uploadOutlastsResponse() bool {
	isSuccess := ex.res.Status < 300 && !ex.GRPC() // the end of a gRPC response ends the call
	return ex.node != nil && ex.isUploading() && isSuccess && !ex.node.hasEnded()
}

// withholdsEnd reports whether the last bytes of the response must wait for the upload.
func (ex *exchange) withholdsEnd() bool {
	return ex.uploadOutlastsResponse() && !ex.MayBeInteractive(&ex.res)
}

// withholdEnd takes the last output of a response. It keeps the bytes that complete the response, and returns the others.
// It splits no head or line, as h2.Sender requires.
func (l *loop) withholdEnd(ex *exchange, out []byte) []byte {
	var at int // a response without a body is all head
	switch {
	case ex.ResBody.Chunked:
		at = len(out) - len("\r\n")
	case ex.ResBody.Bytes > 0:
		at = len(out) - 1
	}
	end := l.buffers.Get(len(out) - at)
	end.B = append(end.B, out[at:]...)
	ex.upload.responseEnd = end
	return out[:at]
}

// releaseEnd sends the bytes that withholdEnd has kept, if there are any.
func (l *loop) releaseEnd(ex *exchange) {
	u := &ex.upload
	if u.responseEnd == nil {
		return
	}
	if l.write(ex.client, u.responseEnd.B, nil) != 0 {
		ex.Record.Aborted = true
		ex.Close = true
	}
	l.freeBuffer(&u.responseEnd)
}

// endResponse is called when the last byte of a response has been read. It ends the attempt, unless the upload
// goes on. Like endAttempt, it always returns false, because there is no more to read.
func (l *loop) endResponse(ex *exchange, reuse bool) bool {
	if !ex.uploadOutlastsResponse() {
		return l.endAttempt(ex, core.StageDone, core.NoFault, nil, reuse)
	}
	ex.upload.early = responseEnded
	l.untrackResponse(ex, core.NoFault, nil)
	l.setResponseTimeouts(ex, ex.Settings().BodyTimeout)
	return false
}

// endIfUploaded ends an attempt whose upload has outlasted the response, once the node has got it all or takes no more.
func (l *loop) endIfUploaded(ex *exchange) {
	if !ex.sendingRequest() || ex.node.hasEnded() {
		l.endAttempt(ex, core.StageDone, core.NoFault, nil, false)
	}
}

// hasEnded reports whether the peer has closed its side of a connection, or has reset a stream.
func (c *conn) hasEnded() bool { return c.hup || (c.isStream() && c.stream.err != nil) }

// maxReceipt is the longest declared body of a response that waits. It fits a receive buffer that has started small.
const maxReceipt = 8 << 10

// isReceipt reports whether a response is a success or redirect that can wait unread. body holds the bytes after the head.
// A longer response would stay in the node's send buffer, and be lost if the node closed with the upload unread.
func isReceipt(h *h1.Head, body []byte) bool {
	switch {
	case h.Status < 200 || h.Status >= 400:
		return false
	case h.Status == 307 || h.Status == 308: // the client is to send the body elsewhere
		return false
	case h.Chunked:
		return bytes.HasSuffix(body, []byte("0\r\n\r\n"))
	}
	return h.Status == 204 || (0 <= h.Length && h.Length <= maxReceipt)
}

// endHold lets a held response continue.
func (l *loop) endHold(ex *exchange) {
	if ex.upload.early == responseHeld {
		ex.upload.early = responseDue
		l.limitUnsent(ex.node)
	}
	l.requeue(ex.node)
}

// resumeResponse handles the head that has waited, and reports whether the attempt continues.
func (l *loop) resumeResponse(ex *exchange) bool {
	ex.upload.early = responseResumed
	return l.readResponseHead(ex, l.input(ex.node), 0)
}

// holdsResponse reports whether c is a node's connection whose response waits for the upload.
func (c *conn) holdsResponse() bool {
	return c.toNode && c.exchange != nil && c.exchange.upload.early == responseHeld
}
