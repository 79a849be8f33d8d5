package reactor

import (
	"errors"
	"syscall"

	"roost"
	"roost/internal/traffic/h1"
	"roost/internal/traffic/proxy"
)

// upload is a request's body on its way to the node. What was sent is kept until it becomes too much, so that another
// node can be tried. sendRequest sends the first part, and loop.upload what comes later.
type upload struct {
	replay     []byte // all that was sent, while replayable
	replayable bool
	replayBuf  []byte // the memory for replay, unless lentBuf has it
	lentBuf    []byte // a read buffer of the loop, if replay is in there (lendReadBuf)

	complete     bool  // the whole body has come
	sent         bool  // and the node's socket has taken it
	stopped      bool  // the node takes no more
	upgrading    bool  // the node responded 101 before it had the whole request
	lastProgress int64 // when something of the body was last sent
}

const (
	// minZeroCopy is the smallest piece of a body that is written from the buffer it was read to. A copy of a smaller
	// one costs less than a write from two places.
	minZeroCopy = 4 << 10
	// maxLentBufs is how many read buffers uploads may keep at a time: 8 MiB. Further bodies are copied.
	maxLentBufs = 64
)

// begin starts the upload of a new exchange.
func (u *upload) begin() { u.replay, u.replayable = u.replayBuf[:0], true }

// retry starts it again for another attempt.
func (u *upload) retry() { u.sent, u.stopped, u.upgrading = false, false, false }

// next appends to out what the node gets for input, the next bytes from the client. A large piece is not appended but
// returned as body, to be written after out. used is how much of input that was. All of it is kept for a replay, if
// everything before was.
func (u *upload) next(l *loop, ex *exchange, out, input []byte) (_, body []byte, used int, err error) {
	if ex.ReqBody.Body.Done() {
		u.complete = true
		return out, nil, 0, nil
	}
	before := len(out)
	if n := ex.ReqBody.RawPrefix(input); n >= minZeroCopy {
		ex.ReqBody.Skip(int64(n))
		body, used = input[:n], n
	} else {
		out, used, err = ex.ReqBody.Next(out, input)
	}
	added := out[before:]
	switch n := len(added) + len(body); {
	case n == 0:
	case !u.replayable || len(u.replay)+n > ex.replayLimit():
		u.replayable = false
	case len(u.replay) == 0 && len(body) == n && l.lendReadBuf(u, body):
	default:
		u.replay = append(append(u.replay, added...), body...)
	}
	u.complete = ex.ReqBody.Body.Done()
	return out, body, used, err
}

// replayLimit returns how much of the body is kept. An HTTP/2 node's routine GOAWAY may exclude a stream until the node has accepted it.
// No more than the first window can have been sent by then, so that much is kept for resendRefused.
func (ex *exchange) replayLimit() int {
	const usualFirstWindow = 64 << 10
	limit := ex.Pool.Settings.ReplayBody
	if node := ex.node; limit > 0 && node.isStream() && !node.stream.accepted && node.stream.session.initialWindow <= readBufSize {
		return max(limit, usualFirstWindow+readBufSize)
	}
	return limit
}

// lendReadBuf keeps body for a replay without a copy, if it is in the loop's read buffer: the upload keeps that, and
// the loop gets another. Copying would cost a tenth of the whole request, for a retry that hardly ever comes.
func (l *loop) lendReadBuf(u *upload, body []byte) bool {
	if at := cap(l.readBuf) - cap(body); l.lentReadBufs >= maxLentBufs || at < 0 || &body[0] != &l.readBuf[at] {
		return false
	}
	u.replay, u.lentBuf = body[:len(body):len(body)], l.readBuf
	l.lentReadBufs++
	if n := len(l.freeReadBufs); n > 0 {
		l.readBuf = l.freeReadBufs[n-1]
		l.freeReadBufs = l.freeReadBufs[:n-1]
	} else {
		l.readBuf = make([]byte, readBufSize)
	}
	return true
}

// reset frees what the exchange has kept.
func (u *upload) reset(l *loop) {
	u.freeReplay(l)
	*u = upload{replayBuf: u.replayBuf}
}

func (u *upload) freeReplay(l *loop) {
	if u.lentBuf != nil {
		l.lentReadBufs--
		l.freeReadBufs = append(l.freeReadBufs, u.lentBuf)
	} else {
		u.replayBuf = emptied(u.replay)
	}
	u.replay, u.lentBuf, u.replayable = nil, nil, false
}

// sendingRequest reports whether part of the request has yet to go to the node, and can.
func (ex *exchange) sendingRequest() bool {
	return !ex.upload.stopped && (!ex.upload.complete || ex.node.writeBlocked())
}

var errBodySlow = errors.New("no more of the request body in time")

// upload forwards what the client has sent of the request's body. gone: its connection broke.
func (l *loop) upload(client *conn, gone bool) {
	ex := client.exchange
	if gone {
		l.clientGone(ex)
		return
	}
	if ex.keyWait == awaitsMessage {
		l.readMessage(ex)
		return
	}
	u := &ex.upload
	if ex.ending || u.complete || ex.node == nil || ex.node.state != responding {
		return // this is the next request, or there is no node yet
	}
	for range readBudget {
		if ex.node.writeBlocked() || u.stopped || u.complete {
			return // continues in flushed
		}
		if l.spliceRequest(ex) {
			return
		}
		b, errno := l.readInputUpTo(client, h1.MaxTrailer, ex.node.readSize())
		switch {
		case errno == syscall.EAGAIN:
			return
		case errno != 0 && errno != errEnd:
			l.failAttempt(ex, roost.StageSend, roost.FaultClientGone, errno)
			return
		case l.uploadTooSlow(ex, len(b)):
			return
		}
		out, body, used, err := u.next(l, ex, l.writeBuf[:0], b)
		l.keepWriteBuf(out)
		if err == nil && errno == errEnd && !u.complete {
			err = h1.ErrTruncated
		}
		var writeErrno syscall.Errno
		if err == nil && len(out)+len(body) > 0 {
			writeErrno = l.write(ex.node, out, body)
		}
		l.saveInput(client, b[used:]) // only now, because it may free the buffer that holds body
		if err != nil {
			l.failAttempt(ex, roost.StageSend, roost.FaultClientFrames, err)
			return
		}
		if writeErrno != 0 {
			l.stopUpload(ex)
			return
		}
		l.setRequestTimeouts(ex)
		if !client.canRead {
			return
		}
	}
	l.requeue(client)
}

// uploadTooSlow counts n bytes of the request's body, and ends the exchange if the client is too slow. Once the node
// responds, the client may pause: the two may be talking to each other.
func (l *loop) uploadTooSlow(ex *exchange, n int) bool {
	if !ex.uploadPace.Moved(int64(n)+ex.client.receivedMeanwhile(), l.mono) || ex.inResponseBody {
		return false
	}
	l.failAttempt(ex, roost.StageSend, roost.FaultClientSlow, proxy.ErrTooSlow)
	return true
}

// uploadTimeout handles a client that has sent none of its body for the body timeout.
func (l *loop) uploadTimeout(ex *exchange) {
	if others := ex.client.receivedMeanwhile(); others > 0 && !ex.uploadPace.Moved(others, l.mono) {
		ex.uploadPace.Wait(l.mono)
		l.arm(ex.client, ex.limits.body)
		return
	}
	l.failAttempt(ex, roost.StageSend, roost.FaultClientSlow, errBodySlow)
}

// stopUpload handles a node that takes no more of the request. It may have responded before it closed the connection,
// so its response is read first.
func (l *loop) stopUpload(ex *exchange) {
	node := ex.node
	ex.upload.stopped = true
	ex.upload.sent = true // the timeout for the response begins
	l.freeOutput(node)
	if ex.inResponseBody {
		l.arm(node, ex.Settings().BodyTimeout)
	} else {
		l.awaitHead(ex)
	}
	node.readAgain()
	l.readResponse(node)
}

// probeClient finds out whether a client that has sent FIN is gone, so that its node can stop working. If so, a reset follows. The node
// gets the whole request first: some clients send one and close at once.
func (l *loop) probeClient(c *conn) {
	ex := c.exchange
	if c.isStream() || !ex.upload.sent || ex.ending || c.writeBlocked() { // unsent output does the same as a probe
		return
	}
	if probe := ex.AppendProbe(l.writeBuf[:0]); len(probe) > 0 && l.write(c, probe, nil) != 0 {
		l.clientGone(ex)
	}
}

var errGone = errors.New("the client closed or reset the connection")

// clientGone ends an exchange whose client's connection broke.
func (l *loop) clientGone(ex *exchange) {
	switch {
	case ex.ending:
		l.abortResponse(ex)
	case ex.keyWait != keyKnown:
		l.endKeyWait(ex, proxy.LocalReply{})
	case ex.queued:
		l.dequeue(ex)
		l.sendLocalReply(ex, proxy.LocalReply{})
	case ex.dialing.waits == waitsOwner:
		l.endDial(&ex.dialing)
		l.sendLocalReply(ex, proxy.LocalReply{})
	default:
		l.failAttempt(ex, roost.StageHead, roost.FaultClientGone, errGone)
	}
}
