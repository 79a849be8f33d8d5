package engine

import (
	"syscall"
	"time"

	"roost/internal/core"
	"roost/internal/core/mono"
	"roost/internal/format/pki"
	"roost/internal/traffic/protocol/h1"
	"roost/internal/traffic/proxy"
)

// An attempt sends the request of an exchange (http_exchange.go) to one node:
//
//	attempt          choose a node; called again for each retry
//	connectNode      take an idle connection or dial (dial.go)
//	sendRequest      write the head; upload (http_upload.go) streams the body
//	readResponse     forward the response (http_response.go)
//	endAttempt       retry, reply with an error, or finish

// attempt chooses a node and connects to it. input holds the client's unconsumed bytes.
func (l *loop) attempt(ex *exchange, input []byte) {
	if ex.hasGivenUp() {
		l.saveInput(ex.client, input)
		l.sendLocalReply(ex, proxy.LocalReply{})
		return
	}
	if ex.InSubrequest() && ex.SubrequestOverdue(l.now) {
		l.saveInput(ex.client, input)
		l.sendLocalReply(ex, ex.Refused(core.AllNodesTried))
		return
	}
	if ex.Record.Tries > 0 {
		ex.Refresh(l.engine.opts.Snapshot.Load()) // the last attempt may have taken long
	}
	ex.FallBack(l.engine.opts.Snapshot.Load(), l.now)
	if t := l.transferToAwait(ex); t != nil {
		l.suspendInput(ex, input)
		l.awaitTransfer(ex, t)
		return
	}
	obstacle := l.chooseNode(ex)
	for obstacle == core.KeyUnknown || obstacle == core.NodeUnknown {
		if l.awaitSession(ex, obstacle, input) {
			return
		}
		obstacle = l.chooseNode(ex)
	}
	if obstacle == core.NoObstacle {
		l.connectNode(ex, input)
		return
	}
	l.suspendInput(ex, input)
	switch {
	case ex.hasLateResponses():
		l.awaitLate(ex)
	case ex.MayQueue(obstacle) && l.enqueue(ex, obstacle):
		// tryOffer continues when a node has capacity.
	case obstacle.Parks() && l.park(ex.ownDial(), ex.Pool, obstacle):
		// runWaiter will retry.
	default:
		l.sendLocalReply(ex, ex.Refused(obstacle))
	}
}

// suspendInput keeps the client's unconsumed bytes while the exchange has no node.
func (l *loop) suspendInput(ex *exchange, input []byte) {
	l.saveInput(ex.client, input)
	if ex.client.canRead {
		l.requeue(ex.client) // for probeClient
	}
}

func (l *loop) chooseNode(ex *exchange) core.Obstacle {
	if ex.Record.Tries == 0 && queueDecides(ex.Pool) {
		return core.PoolFull
	}
	return ex.Choose(l.random(), l.now)
}

// queueDecides reports whether a new request must join the queue, because a free slot may be due to a queued request.
// With max_nodes, the queued requests may all wait for other nodes, so a full queue must not refuse a request that has room.
func queueDecides(p *core.PoolView) bool {
	waiting := p.Live.Waiting.Load()
	if waiting == 0 || p.WaitsForNodes() {
		return false
	}
	return !p.LimitsKeys() || waiting < int64(p.Settings.QueueLen)
}

// connectNode takes an idle connection to the chosen node, or dials a new one.
func (l *loop) connectNode(ex *exchange, input []byte) {
	ex.phase = phaseConnecting
	if l.redirectExchange(ex, input) || l.throttleExchange(ex, input) {
		return
	}
	if ex.GRPC() && ex.HTTP2() { // either side of a gRPC call may be idle indefinitely, as in a WebSocket
		ex.Settings().BodyTimeout = 0
		ex.limits.body = 0
		ex.uploadPace.Rate = 0
		// The client may also read slowly. Its session still has a timeout on the socket.
		if ex.client.isStream() {
			ex.limits.send = 0
			ex.downloadPace.Rate = 0
		}
	}
	conns := l.idleConnsOf(&ex.Attempt, ex.Settings().TLS)
	if (ex.Pool.KeepsSessions() || ex.Pool.HasOwners()) && !ex.SurvivesBrokenConnection() {
		l.dropIfSilent(conns)
	}
	// A connection that starts with a PROXY header is tied to one client.
	if ex.Settings().SendProxy == 0 && l.reuseNode(ex, conns) {
		l.sendRequest(ex, input)
		return
	}
	l.saveInput(ex.client, input)
	l.dial(ex, conns) // continues in dialDone or dialFailed
}

// sendRequest writes the request head and the available part of the body to the node.
func (l *loop) sendRequest(ex *exchange, input []byte) {
	client := ex.client
	node := ex.node
	u := &ex.upload
	node.state = responding
	ex.parser.Limits = h1.Limits{Head: maxNodeHead, Fields: maxNodeHead}
	ex.parser.Reset(h1.Response)
	ex.phase = phaseResponseHead
	if ex.AwaitsStart() {
		l.withholdRequest(ex, input)
		return
	}
	if !ex.InSubrequest() {
		l.probeBeforeReading(ex)
	}

	out := l.writeBuf[:0]
	if node.tls == nil { // with TLS, the PROXY header was sent before the handshake
		out = ex.AppendProxy(out, l.localAddr(client, ex.Settings()))
	}
	out = append(ex.AppendRequest(out), u.replay...)
	held := ex.holdsBody()
	if held {
		l.saveInput(client, input)
		input = ex.nextHeld()
	}
	out, body, used, err := u.next(l, ex, out, input)
	l.keepWriteBuf(out)
	var errno syscall.Errno
	if err == nil {
		errno = l.writeBatched(node, out, body)
	}
	l.consumeBody(ex, input, used, held) // after the write, because this may free the buffer that holds body
	if err != nil {
		l.failAttempt(ex, core.StageSend, core.FaultClientFrames, err)
		return
	}
	if errno != 0 {
		l.failAttempt(ex, core.StageSend, core.FaultReset, errno)
		return
	}
	ex.Sent = true
	l.setRequestTimeouts(ex)
	if node.canRead {
		l.requeue(node) // the node sent data or closed during the dial
	}
	if !u.complete && (client.canRead || ex.holdsBody()) {
		l.upload(client, false)
	}
}

// setRequestTimeouts resets the client's and the node's timeouts after a write to the node.
func (l *loop) setRequestTimeouts(ex *exchange) {
	client := ex.client
	node := ex.node
	u := &ex.upload
	if !ex.InSubrequest() { // a subrequest does not advance the client's own request
		u.lastProgress = l.now
	}
	var more time.Duration // timeout for the client to send more of the body
	switch {
	case node.writeBlocked():
		ex.uploadPace.Moved(0, l.now) // the node is slow, not the client
		l.awaitNodeWrite(ex)
	case u.complete:
		u.sent = true
		if ex.phase != phaseResponseBody {
			l.awaitHead(ex)
		}
		if u.upgrading || u.early == responseEnded {
			l.requeue(node)
		}
		if client.hup {
			l.requeue(client) // for probeClient
		}
	default:
		if ex.phase != phaseResponseBody {
			l.awaitHead(ex)
		}
		ex.uploadPace.Wait(l.now)
		more = ex.limits.body
	}
	if !client.writeBlocked() { // otherwise the client's send timeout keeps running
		l.arm(client, more)
	}
}

// awaitNodeWrite restarts the timeout of a node that is not reading the request.
func (l *loop) awaitNodeWrite(ex *exchange) {
	if ex.node.holdsResponse() {
		l.extendHold(ex)
		return
	}
	l.arm(ex.node, ex.nodeWriteTimeout())
}

// nodeWriteTimeout returns how long a node may leave the request unread, or 0. Until it responds, the request may be in its queue.
func (ex *exchange) nodeWriteTimeout() time.Duration {
	s := ex.Settings()
	if s.BodyTimeout == 0 || ex.phase == phaseResponseBody {
		return s.BodyTimeout
	}
	return max(s.BodyTimeout, s.HeadTimeout)
}

// failAttempt ends the attempt with a fault and closes its node connection. Like every function
// that may end an attempt, it reports whether the attempt continues, so it always returns false.
func (l *loop) failAttempt(ex *exchange, stage core.Stage, fault core.Fault, err error) bool {
	return l.endAttempt(ex, stage, fault, err, false)
}

// endAttempt ends the attempt, and then retries, sends an error to the client, or finishes the
// exchange. If reuse is true, the node connection is kept for other requests.
func (l *loop) endAttempt(ex *exchange, stage core.Stage, fault core.Fault, err error, reuse bool) bool {
	l.endDial(&ex.dialing)
	if node := ex.node; node != nil {
		if fault == core.FaultReset {
			if node.isStream() && l.resendRefused(ex) {
				return false
			}
			fault, err = ex.explainReset(err, l.now)
			l.checkClient(ex)
			if l.wasUnaccepted(node, ex.Attempt.Live) && ex.canReplay(false) {
				stage = core.StageConnect
				fault = core.FaultRefused
				err = errUnaccepted
				ex.Sent = false
			}
		}
		if fault != core.NoFault {
			ex.Excused = l.causedByClient(ex, fault, err)
		}
		l.detachNode(ex, stage, fault, err, reuse)
	}
	pool := ex.Attempt.Pool
	ex.Replayable = ex.canReplay(ex.Reused && fault == core.FaultReset)
	step := ex.End(stage, fault, err, l.now)
	if fault != core.NoFault || step == core.StepRetry {
		l.noteActive()
	}
	if step != core.StepRetry && pool.Waiting.Load() > 0 {
		l.wakeQueue(pool)
	}
	switch {
	case ex.SubrequestPassed():
		l.subrequestPassed(ex)
	case ex.Answered && ex.Record.Fault != core.NoFault:
		l.failResponse(ex, err)
	case step == core.StepFail:
		l.sendLocalReply(ex, ex.Failed())
	case step == core.StepRetry:
		l.restartRequest(ex)
		l.attempt(ex, l.input(ex.client))
		if pool.Waiting.Load() > 0 {
			// Wake the queue only after the retry has chosen a node, because the retry is older than
			// the queued requests.
			l.wakeQueue(pool)
		}
	default:
		if ex.Uploading && !ex.upload.complete { // the rest of the body must not be read as a request
			ex.Close = true
		}
		l.releaseEnd(ex)
		l.endAfterFlush(ex, ex.Close && (ex.Uploading || ex.req.Persistent()))
	}
	return false
}

// detachNode keeps or closes the node connection of an attempt that has ended.
func (l *loop) detachNode(ex *exchange, stage core.Stage, fault core.Fault, err error, reuse bool) {
	node := ex.node
	if ex.Reused && !node.isStream() && stage <= core.StageHead && fault != core.NoFault {
		l.noteReuseFailed(ex, node, fault)
	}
	l.keepSessionInUse(ex)
	l.untrackResponse(ex, fault, err)
	ex.node = nil
	node.exchange = nil
	if node.isStream() && (err == errUnacked || (fault == core.FaultTimeout && l.unacked(node, true))) {
		l.stopNewStreams(node.stream.session) // TCP's next retransmission may be a long way off
	}
	switch {
	case node.isStream() && stage == core.StageDone:
		l.putStream(node)
	case node.isStream():
		l.close(node)
	case reuse && ex.Settings().SendProxy == 0:
		l.releaseNode(ex, node)
	case stage == core.StageHead && (err == errUnacked || fault == core.FaultTimeout || (fault == core.FaultClientGone && ex.Sent && l.unacked(node, true))):
		// After close the kernel would keep retransmitting, so an old PUT could arrive after a
		// newer one.
		l.abort(node)
	case !ex.upload.complete && (ex.upload.stopped || node.writeBlocked()):
		l.abort(node) // close would leave the unread part in the kernel for minutes
	default:
		l.close(node)
	}
}

// explainReset returns the underlying cause of a node connection that appeared to break with err.
func (ex *exchange) explainReset(err error, now mono.Time) (core.Fault, error) {
	fault := core.FaultReset
	if node := ex.node; node.isStream() && node.stream.err != nil {
		fault, err = ex.explainStream(node.stream, now)
	} else if node.tls != nil && node.tls.err != nil {
		err = node.tls.err
	}
	if isAlert(err) && ex.phase != phaseResponseBody {
		return core.FaultTLS, pki.Explain(err)
	}
	return fault, err
}

// restartRequest prepares the request to be sent again.
func (l *loop) restartRequest(ex *exchange) {
	ex.phase = phaseStarting
	ex.uploadPace.Moved(0, l.now) // this delay is not the client's fault
	if !ex.client.writeBlocked() {
		l.arm(ex.client, 0)
	}
	ex.upload.retry()
}
