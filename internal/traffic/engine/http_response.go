package engine

import (
	"errors"
	"syscall"
	"time"

	"roost/internal/core"
	"roost/internal/traffic/compress"
	"roost/internal/traffic/pick"
	"roost/internal/traffic/protocol/h1"
	"roost/internal/traffic/proxy"
)

// A node's response is forwarded in these steps:
//
//	readResponse           the node's socket is readable
//	readResponseHead       forward a head, or act on it; it may first wait for the
//	                       upload (http_early_response.go)
//	forwardResponse        forward part of the body; spliceResponse (conn_splice.go)
//	                       forwards large bodies without copying, and gatherResponse
//	                       (compress.go) takes those that are compressed
//	setResponseTimeouts    called after each part
//	endResponse            the response is complete, but the upload may go on
//	endAttempt             both are over, or one is truncated (http_attempt.go)

var (
	errNoResponse        = errors.New("the node closed the connection without a response")
	errTruncatedHead     = errors.New("the node closed the connection in the middle of the response head")
	errUnexpectedInterim = errors.New("the node sent an unexpected interim response or upgrade")
)

// readResponse reads and forwards the node's response.
func (l *loop) readResponse(node *conn) {
	ex := node.exchange
	if ex.upload.upgrading {
		if !ex.sendingRequest() {
			l.readResponseHead(ex, l.input(node), 0)
		}
		return
	}
	switch ex.upload.early {
	case responseHeld:
		return // continues after endHold
	case responseEnded:
		l.endIfUploaded(ex)
		return
	case responseDue:
		if !l.resumeResponse(ex) {
			return
		}
	}
	for range readBudget {
		if (ex.client.writeBlocked() && node.prefetched == 0) || ex.awaitsWorker() {
			return // continues in flushed or pieceEncoded
		}
		if ex.phase == phaseResponseBody && l.spliceResponse(ex) {
			return
		}
		b, errno := l.readInputUpTo(node, maxNodeHead, ex.readSize())
		if errno == syscall.EAGAIN {
			return
		}
		if ex.phase == phaseResponseBody {
			if errno != 0 && errno != errEnd {
				l.failAttempt(ex, core.StageBody, core.FaultReset, errno)
				return
			}
			if !l.forwardResponse(ex, l.writeBuf[:0], b, errno == errEnd) {
				return
			}
		} else if !l.readResponseHead(ex, b, errno) {
			return
		}
		if !node.canRead {
			return
		}
	}
	l.requeue(node)
}

// readResponseHead handles the response heads in b: any interim heads, and then the final one.
// errno is the result of the read that produced b. It reports whether the attempt continues.
func (l *loop) readResponseHead(ex *exchange, b []byte, errno syscall.Errno) bool {
	client := ex.client
	node := ex.node
	for {
		done, err := ex.parser.Parse(b, &ex.res)
		switch {
		case err == h1.ErrHeadTooLarge:
			return l.failAttempt(ex, core.StageHead, core.FaultTooLarge, err)
		case err != nil && startsWithSettings(b):
			return l.failAttempt(ex, core.StageHead, core.FaultProtocol, errOnlyHTTP2)
		case err != nil:
			return l.failAttempt(ex, core.StageHead, core.FaultProtocol, err)
		case done:
		case errno == errEnd && len(b) == 0:
			return l.failAttempt(ex, core.StageHead, core.FaultReset, errNoResponse)
		case errno == errEnd:
			return l.failAttempt(ex, core.StageHead, core.FaultReset, errTruncatedHead)
		case errno != 0:
			return l.failAttempt(ex, core.StageHead, core.FaultReset, errno)
		default:
			l.saveInput(node, b)
			return true
		}
		if ex.res.Status == 101 && ex.req.Upgrade.Len() > 0 && ex.sendingRequest() {
			// The client may use the new protocol only after it has sent the whole request (RFC
			// 9110, 7.8). setRequestTimeouts requeues the node at that point.
			ex.upload.upgrading = true
			l.saveInput(node, b)
			return false
		}
		if l.holdResponse(ex, b) || l.refuseDownload(ex) {
			return false
		}
		view := unsafeString(b)
		rest := b[ex.res.Size:]
		node.bulk = len(b) >= prefetchSize
		ex.Uploading = !ex.upload.complete || (ex.res.Status == 101 && ex.upload.stopped)
		if ex.res.Status == 503 {
			l.checkClient(ex)
		}
		// A body that is still uploading may outgrow the replay buffer.
		ex.Replayable = !ex.Uploading && ex.canReplay(false)
		switch ex.HandleResponse(&ex.res, view, l.now) {
		case proxy.Interim:
			out := ex.AppendInterim(l.writeBuf[:0], &ex.res, view)
			l.keepWriteBuf(out)
			if errno := l.write(client, out, nil); errno != 0 {
				return l.failAttempt(ex, core.StageHead, core.FaultClientGone, errno)
			}
			l.setResponseTimeouts(ex, 0)
			if !client.writeBlocked() {
				l.awaitHead(ex) // restart the timeout; proxy.MaxInterim limits how often
			}
		case proxy.Skip:
			l.awaitHead(ex)
		case proxy.Invalid:
			return l.failAttempt(ex, core.StageHead, core.FaultProtocol, errUnexpectedInterim)
		case proxy.Retry:
			return l.endAttempt(ex, core.StageHead, core.NoFault, nil, l.discardResponse(ex, rest, errno))
		case proxy.Drop:
			return l.endAttempt(ex, core.StageHead, core.NoFault, nil, false)
		case proxy.Switch:
			l.upgrade(ex, ex.res.Upgrade.In(view), ex.AppendResponse(l.writeBuf[:0], &ex.res, view, l.now), rest)
			return false
		case proxy.Granted:
			return l.readGrant(ex, b, errno)
		case proxy.Forward:
			if ex.InSubrequest() && !l.discardBody(ex) { // the authentication service has denied the request
				ex.Close = true
				ex.Uploading = true
			}
			if client.listener.draining() {
				ex.Close = true
			}
			out := ex.AppendResponse(l.writeBuf[:0], &ex.res, view, l.now)
			node.noteKeepAlive(&ex.res, view)
			ex.phase = phaseResponseBody
			ex.long.isSubscription = ex.IsSubscription(&ex.res, view)
			switch {
			case ex.DropsBody():
				return l.sendNotModified(ex, out, rest, errno == errEnd)
			case ex.Coding != compress.Identity:
				return l.compressResponse(ex, out, rest, errno == errEnd)
			}
			l.followResponse(ex, view)
			return l.forwardResponse(ex, out, rest, errno == errEnd)
		}
		b = rest
		ex.parser.Reset(h1.Response)
	}
}

// noteKeepAlive stores the idle timeout that a node advertises in a response head.
func (c *conn) noteKeepAlive(h *h1.Head, text string) {
	c.keepAlive = uint16(proxy.NodeIdle(h, text) / time.Second)
}

// discardResponse drops a response that triggers a retry. It reports whether the response was
// complete, so that the connection can be reused.
func (l *loop) discardResponse(ex *exchange, b []byte, errno syscall.Errno) bool {
	out, used, err := ex.ResBody.Next(l.writeBuf[:0], b)
	l.keepWriteBuf(out)
	return err == nil && errno == 0 && used == len(b) && l.reusable(ex)
}

// forwardResponse writes out to the client, followed by b, the next bytes of the response body. end
// is true if the node closed the connection after b. It reports whether more of the response is
// expected.
func (l *loop) forwardResponse(ex *exchange, out, b []byte, end bool) bool {
	if ex.compression != nil {
		return l.gatherResponse(ex, b, end)
	}
	client := ex.client
	node := ex.node
	body := &ex.ResBody
	if len(b) > 0 {
		pick.BodyBegan(&ex.Attempt)
	}
	var plain []byte // the part of b that can be written without copying
	if !body.Body.Done() {
		n := body.RawPrefix(b)
		plain = b[:n]
		body.Skip(int64(n))
		b = b[n:]
	}
	if len(plain) < minZeroCopy || (len(b) > 0 && !body.Body.Done()) {
		out = append(out, plain...)
		plain = nil
	}
	var invalid error
	if len(b) > 0 && !body.Body.Done() {
		var used int
		out, used, invalid = body.Next(out, b)
		b = b[used:]
	}
	l.keepWriteBuf(out)
	if len(out)+len(plain) > 0 {
		ex.Answered = true
		var errno syscall.Errno
		switch {
		case !body.Body.Done():
			errno = l.write(client, out, plain)
		case ex.withholdsEnd():
			out = append(out, plain...)
			l.keepWriteBuf(out)
			errno = l.write(client, l.withholdEnd(ex, out), nil)
		default:
			errno = l.writeBatched(client, out, plain)
		}
		if errno != 0 {
			return l.failAttempt(ex, core.StageBody, core.FaultClientGone, errno)
		}
	}
	switch {
	case invalid != nil:
		return l.failAttempt(ex, core.StageBody, core.FaultProtocol, invalid)
	case body.Body.Done():
		l.freeInput(node)
		return l.endResponse(ex, len(b) == 0 && !end && l.reusable(ex))
	case body.Stopping && ex.BetweenMessages():
		return l.stopResponse(ex)
	case end && body.Body.EOF() == nil: // this body is delimited by the connection's close
		return l.endAttempt(ex, core.StageDone, core.NoFault, nil, false)
	case end:
		return l.failAttempt(ex, core.StageBody, core.FaultReset, h1.ErrTruncated)
	}
	l.saveInput(node, b)
	l.setResponseTimeouts(ex, ex.Settings().BodyTimeout)
	return true
}

// setResponseTimeouts resets the client's and the node's timeouts after response data was
// forwarded. more is the node's timeout for sending further data.
func (l *loop) setResponseTimeouts(ex *exchange, more time.Duration) {
	ex.lastProgress = l.now
	ex.Attempt.Live.NoteData(l.now)
	if ex.client.writeBlocked() {
		ex.downloadPace.Wait(l.now)
		l.arm(ex.node, l.offerLargeBuffer(ex)) // no timeout: the client is slow, not the node
		l.arm(ex.client, ex.limits.send)
		return
	}
	l.arm(ex.node, more)
}

// creditDownload counts n bytes that a socket has accepted at once towards its client's rate. The client has made
// room for them during its last wait.
func (l *loop) creditDownload(c *conn, n int) {
	if c.state == exchanging && c.exchange != nil {
		c.exchange.downloadPace.Moved(int64(n), l.now)
	}
}

// reusable reports whether the node connection can carry another request: this request was sent
// completely, the response was read completely, and no data followed it.
func (l *loop) reusable(ex *exchange) bool {
	node := ex.node
	u := &ex.upload
	// Queued tokens for this long connection must not come to refer to another request.
	if ex.long.phase == tracked {
		return false
	}
	if u.early != noEarlyResponse { // the node may never read the body, or take it for the next request
		return false
	}
	if node.sizing == largeBuffer { // an idle connection would keep that memory reserved
		return false
	}
	if node.isStream() || !u.complete || u.stopped || node.writeBlocked() || !ex.res.Persistent() || node.hup {
		return false
	}
	if b := &ex.ResBody.Body; b.Framing == h1.ByClose || !b.Done() {
		return false
	}
	if !node.canRead {
		return true
	}
	n, errno := l.recv(node, l.readBuf[:1]) // the last read filled its buffer, so check for more data
	return n == 0 && errno == syscall.EAGAIN
}
