package engine

import (
	"errors"
	"syscall"

	"roost/internal/core"
	"roost/internal/traffic/proxy"
)

// This file handles connection events other than readability (loop.go). Each handler dispatches on
// the connection's state.
//
//	flushed          all unsent output has been written
//	partialWrite     some unsent output has been written
//	writeFailed      the connection broke
//	timedOut         the deadline set by arm has expired
//	forceAbort       abort the connection, whatever its state
//	housekeeping     periodic work on queues, idle connections and removed nodes

// flushed resumes the work that was waiting for c's output to drain. It returns false if c has been
// closed or has moved on to other work.
func (l *loop) flushed(c *conn) bool {
	if c.state == tunneling {
		return l.tunnelFlushed(c)
	}
	if c.state == responding {
		ex := c.exchange
		l.setRequestTimeouts(ex)
		if !ex.upload.complete && (ex.client.canRead || ex.ReqBody.Raw() > 0 || ex.holdsBody()) {
			l.upload(ex.client, false)
		}
		return !c.closed && c.exchange == ex
	}
	switch c.state {
	case lingering:
		if c.closeAfterFlush {
			l.close(c)
			return false
		}
		if c.writeClosed {
			l.shutdownWrite(c)
		} else {
			l.closeWrite(c)
		}
	case handshaking:
		l.handshake(c)
		return !c.closed
	case multiplexing:
		l.markDirty(c.stream.session)
		if c.canRead {
			l.requeue(c)
		}
	case awaitingRequest, readingHead:
		if c.input != nil {
			l.requeue(c)
		}
	case exchanging:
		ex := c.exchange
		if ex.phase == phaseFlushing {
			l.endAfterFlush(ex, ex.linger)
			return false
		}
		if ex.phase.ownsDeadline() {
			break // keep the current deadline
		}
		l.arm(c, 0)
		if node := ex.node; node != nil && node.state == responding {
			if ex.phase == phaseResponseBody {
				l.arm(node, ex.Settings().BodyTimeout)
			} else {
				l.awaitHead(ex)
			}
			if !ex.upload.complete && !node.writeBlocked() {
				l.arm(c, ex.limits.body) // wait for more of the request body
			}
			l.requeue(node) // the node was not read while the client was blocked
		}
	}
	return true
}

// partialWrite restarts the write timeout, because the peer is making progress.
func (l *loop) partialWrite(c *conn) {
	switch c.state {
	case tunneling:
		l.setTunnelTimeout(c.tunnel, c)
	case exchanging:
		if p := c.exchange.phase; p.readsKey() || p == phaseKeyLookup {
			break
		}
		c.exchange.downloadPace.Wait(l.now)
		l.arm(c, c.exchange.limits.send)
	case multiplexing:
		c.stream.session.lastProgress = l.now
		c.stream.session.lastData = l.now
		l.markDirty(c.stream.session)
	case responding:
		l.awaitNodeWrite(c.exchange)
	}
}

func (l *loop) writeFailed(c *conn, errno syscall.Errno) {
	switch {
	case c.state == multiplexing:
		l.sessionBroke(c, errno)
	case c.state == handshaking:
		l.handshakeBroke(c, errno)
	case c.state == tunneling && c.tunnel.session != nil:
		l.tcpFailed(c.tunnel, core.StageConnect, core.FaultClientGone, errClientLeft)
	case c.state == tunneling:
		l.tunnelBroke(c.tunnel, c, errno)
	case c.state == respondingLate:
		l.endLate(c, 0, core.FaultReset)
	case c.toNode && c.inOutbox: // no part of the request was sent
		c.exchange.Sent = false
		l.failAttempt(c.exchange, core.StageSend, core.FaultReset, errno)
	case c.toNode:
		l.stopUpload(c.exchange)
	case c.state == exchanging && c.exchange.outlivesClient():
		l.dropClientOutput(c)
	case c.state == exchanging:
		l.clientGone(c.exchange)
	case c.exchange != nil: // while the head is being read, only the TLS layer writes
		l.freeExchange(c.exchange)
		l.close(c)
	default:
		l.close(c)
	}
}

var (
	errHeadTimeout         = errors.New("timed out waiting for the response head")
	errUnacked             = errors.New("the node's host does not acknowledge TCP data")
	errResponseBodyTimeout = errors.New("timed out reading the response body")
)

func (l *loop) timedOut(c *conn) {
	defer l.recoverPanic(c)
	switch c.state {
	case awaitingRequest, lingering:
		l.close(c)
	case idle:
		l.idleTimedOut(c)
	case readingHead:
		ex := c.exchange
		l.rejectRequest(ex, ex.RejectLate(ex.snapshot, &ex.peer, ex.Record.Start))
	case exchanging:
		l.clientTimeout(c.exchange)
	case connecting:
		l.connectTimeout(dialingOf(c))
	case responding:
		l.nodeTimeout(c.exchange)
	case respondingLate:
		l.checkLate(c)
	case handshaking:
		l.handshakeTimeout(c)
	case multiplexing:
		l.sessionTimeout(c.stream.session)
	case peeking:
		l.firstBytesTimeout(c)
	case tunneling:
		l.tunnelTimeout(c)
	}
}

func (l *loop) nodeTimeout(ex *exchange) {
	u := &ex.upload
	uploads := !u.complete && l.now.Sub(u.lastProgress) < ex.Settings().BodyTimeout
	switch {
	case ex.Withheld:
		l.checkStart(ex)
	case u.early == responseHeld || u.early == responseDue:
		l.holdTimeout(ex)
	case ex.node.writeBlocked() && ex.phase == phaseResponseHead: // nodeWriteTimeout includes the time for the head
		l.failAttempt(ex, core.StageHead, core.FaultTimeout, errHeadTimeout)
	case ex.node.writeBlocked() && u.responseEnd != nil:
		l.failAttempt(ex, core.StageBody, core.FaultTimeout, errUploadUnread)
	case ex.node.writeBlocked():
		l.stopUpload(ex) // the response may go on
	case ex.client.writeBlocked(): // the client is slow, not the node
		l.arm(ex.node, l.offerLargeBuffer(ex))
		if ex.client.deadline == 0 {
			ex.downloadPace.Wait(l.now)
			l.arm(ex.client, ex.limits.send)
		}
	case ex.awaitsWorker(): // the node is not being read; pieceEncoded restarts the timeout
	case u.early == responseEnded: // uploadTimeout limits the client's pause
	case ex.phase == phaseResponseBody && (uploads || l.mayStayQuiet(ex)): // in bidirectional streaming, one side may be idle
		l.arm(ex.node, ex.Settings().BodyTimeout)
	case ex.phase == phaseResponseBody:
		l.failAttempt(ex, core.StageBody, core.FaultTimeout, errResponseBodyTimeout)
	case !u.sent:
		l.awaitHead(ex) // the request body has its own timeouts
	case l.horizon.at < ex.headDeadline && ex.TakesTurns() && ex.canReplay(false):
		l.endSlowTurn(ex)
	case l.horizon.at < ex.headDeadline:
		ex.Attempt.Live.NoteOpenRequest(ex.node.created, l.now)
		if !l.failIfSilent(ex) {
			l.retryIfUnacked(ex, false)
		}
	default:
		l.failAttempt(ex, core.StageHead, core.FaultTimeout, errHeadTimeout)
	}
}

// forceAbort resets a client connection together with its exchange or tunnel, or resets an idle
// node connection.
func (l *loop) forceAbort(c *conn) {
	if !c.closed && c.state == multiplexing {
		l.endSession(c.stream.session, errAborted)
		l.abort(c)
	}
	if c.closed || (c.toNode && c.state != idle) {
		return // an active node connection is closed with its client
	}
	if c.tunnel != nil {
		l.abortTunnel(c)
		return
	}
	if ex := c.exchange; ex != nil {
		l.stopWaiting(ex)
		if node := ex.node; node != nil {
			l.untrackResponse(ex, core.FaultClientGone, errAborted)
			ex.node = nil
			node.exchange = nil
			if c.accounting == wasShed {
				l.abort(node) // close would leave the unsent data in the kernel
			}
			l.close(node)
		}
		if ex.snapshot == nil { // otherwise there is nothing to record yet
			ex.Attempt.Ended = ex.Attempt.Ended || ex.Attempt.Live == nil
			ex.End(core.StageBody, core.FaultClientGone, errAborted, l.now)
			if ex.Record.Status == 0 {
				ex.AppendReply(nil, proxy.LocalReply{}, l.now)
			}
			ex.Record.Aborted = true
			l.record(ex)
		}
		l.freeExchange(ex)
	}
	l.abort(c)
}

var errAborted = errors.New("aborted by the balancer")

// housekeeping runs periodic tasks, each at its own interval.
func (l *loop) housekeeping() {
	if l.now.Sub(l.lastHousekeeping) < queueCheckEvery && l.now >= l.lastHousekeeping {
		return
	}
	l.lastHousekeeping = l.now
	l.recheckStreamMemory()
	l.runWaiters(true)
	for pool := range l.queues {
		l.pollQueue(pool)
	}
	snapshot := l.engine.opts.Snapshot.Load()
	if snapshot == nil {
		return
	}
	if l.now.Sub(l.lastSweep) >= sweepEvery {
		l.lastSweep = l.now
		l.sweepIdle(snapshot, l.idleConns)
		l.sweepIdle(snapshot, l.relayedConns)
		l.trimIdle()
		l.engine.nodeTLS.sweep(snapshot)
		l.trimFreeLists()
		l.shrinkExchanges(l.now.Add(-sweepEvery))
	}
	if l.responsesDue && l.now.Sub(l.lastResponseCheck) >= checkResponsesEvery {
		l.lastResponseCheck = l.now
		l.checkResponses()
	}
	if l.now.Sub(l.lastEviction) >= evictEvery {
		l.lastEviction = l.now
		l.evict(snapshot)
		l.endSilentConns()
		l.retryUnreachable(snapshot)
	}
}
