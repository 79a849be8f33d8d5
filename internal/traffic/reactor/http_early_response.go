package reactor

import (
	"bytes"
	"time"

	"roost/internal/traffic/h1"
)

// A node may accept a request first, and read its body afterwards. The exchange ends with the response, so the node
// gets only the bytes that its socket has taken by then, and conn_flow.go keeps those few. A short response therefore
// waits briefly, while the upload may fill the kernel's whole send buffer.
//
// The upload does not simply outlast the response, because many clients stop sending once they have a response.

// earlyResponse is the state of a response head that has arrived during the upload.
type earlyResponse uint8

const (
	noEarlyResponse earlyResponse = iota
	responseHeld
	responseDue // the wait is over, and readResponse has yet to run
	responseResumed
)

// maxResponseHold is how long a response waits for the upload. It is the node's deadline meanwhile.
const maxResponseHold = 250 * time.Millisecond

// holdResponse begins the wait if the parsed response head needs it, and reports whether it did. input begins with that head.
func (l *loop) holdResponse(ex *exchange, input []byte) bool {
	node, u := ex.node, &ex.upload
	isLargeUpload := ex.sendingRequest() && ex.ReqBody.Bytes >= minTransfer
	if !isLargeUpload || u.early != noEarlyResponse || node.isStream() {
		return false
	}
	if !isReceipt(&ex.res, input[ex.res.Size:]) || l.transfersCompete() || l.engine.transfersTight.Load() {
		return false
	}
	u.early = responseHeld
	l.saveInput(node, input)
	l.limitUnsent(node)
	l.arm(node, maxResponseHold)
	return true
}

// maxReceipt is the longest declared body of a response that waits. It fits a receive buffer that has started small.
const maxReceipt = 8 << 10

// isReceipt reports whether a response is a success or redirect that can wait unread. body holds the bytes after the head.
// A longer response would stay in the node's send buffer, and be lost if the node closed with the upload unread.
func isReceipt(h *h1.Head, body []byte) bool {
	switch {
	case h.Status < 200 || h.Status >= 400:
		return false
	case h.Chunked:
		return bytes.HasSuffix(body, []byte("0\r\n\r\n"))
	}
	return h.Status == 204 || 0 <= h.Length && h.Length <= maxReceipt
}

// endHold lets a held response continue.
func (l *loop) endHold(ex *exchange) {
	ex.upload.early = responseDue
	l.requeue(ex.node)
}

// resumeResponse handles the head that has waited, and reports whether the attempt continues.
func (l *loop) resumeResponse(ex *exchange) bool {
	ex.upload.early = responseResumed
	l.limitUnsent(ex.node)
	return l.readResponseHead(ex, l.input(ex.node), 0)
}

// holdsResponse reports whether c is a node's connection whose response waits for the upload.
func (c *conn) holdsResponse() bool {
	return c.toNode && c.exchange != nil && c.exchange.upload.early == responseHeld
}
