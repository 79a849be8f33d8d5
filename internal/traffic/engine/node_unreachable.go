package engine

import (
	"syscall"
	"time"

	"roost/internal/core"
)

// A node that does not respond may be either busy or unreachable. TCP can tell the difference,
// because a host acknowledges data promptly however busy its programs are. A request that is
// waiting on an unreachable node is retried elsewhere if that is allowed, and otherwise keeps waiting
// until node_silence.go gives its connection up.
// An HTTP/2 request cannot be withdrawn, so only GET and HEAD are retried there. These retries need no
// budget, because they cannot overload an unreachable node.
//
//	awaitHead           start the response timeout
//	retryIfUnacked      no response yet: check for acknowledgments every second
//	retryUnreachable    peers or health checks have found unreachable nodes: check all
//	                    requests that are waiting on them

const (
	// firstAckCheck is the delay before the first check for acknowledgments, and the interval
	// between checks while data is acknowledged. By then the kernel has retransmitted
	// unacknowledged data twice (RFC 6298).
	firstAckCheck = time.Second
	// ackCheckEvery is the interval between checks while data is unacknowledged. It is short
	// because another node or a relay path may soon become available.
	ackCheckEvery = 200 * time.Millisecond
	// retryWindow is how long waiting requests are checked after their node is found unreachable.
	// Later requests are routed elsewhere.
	retryWindow = time.Second
)

// awaitHead starts, or restarts, the timeout for the response head.
func (l *loop) awaitHead(ex *exchange) {
	if ex.node.holdsResponse() {
		l.extendHold(ex) // the head has arrived
		return
	}
	ex.headDeadline = never
	if ex.Settings().HeadTimeout > 0 {
		ex.headDeadline = l.now.Add(ex.Settings().HeadTimeout)
	}
	if ex.InSubrequest() { // the subrequest's timeout also covers sending it
		ex.headDeadline = min(ex.headDeadline, l.now.Add(ex.SubrequestTimeLeft(l.now)))
	} else if ex.node.writeBlocked() {
		l.arm(ex.node, ex.nodeWriteTimeout())
		return
	}
	l.armHeadTimeout(ex, firstAckCheck)
}

// armHeadTimeout schedules nodeTimeout after the given delay, or at the head deadline if that is
// earlier.
func (l *loop) armHeadTimeout(ex *exchange, after time.Duration) {
	// The minimum is 1, because 0 would clear the deadline.
	l.arm(ex.node, max(1, min(after, ex.headDeadline.Sub(l.now))))
}

// retryIfUnacked retries a request elsewhere if the node's host has stopped acknowledging data.
// reported is true if the node is already reported as unreachable.
func (l *loop) retryIfUnacked(ex *exchange, reported bool) {
	if !l.unacked(ex.node, reported) {
		l.armHeadTimeout(ex, firstAckCheck)
		return
	}
	if !l.retryElsewhere(ex) {
		l.armHeadTimeout(ex, ackCheckEvery)
	}
}

// retryElsewhere fails the attempt if another node or path is available for the request, and
// reports whether it did.
func (l *loop) retryElsewhere(ex *exchange) bool {
	ex.Replayable = ex.canReplay(false)
	fault, retry := ex.RetryUnacked(l.engine.opts.Snapshot.Load(), l.random(), l.now)
	if retry {
		// Use StageHead even while connecting, because StageConnect would use up a try.
		l.failAttempt(ex, core.StageHead, fault, errUnacked)
	}
	return retry
}

// canReplay reports whether the request can be sent again. A client that has half-closed has
// probably left, as programs do after a timeout. It still gets the current attempt's response, but
// no node should redo the work for it, unless the request is for all nodes. stale is true if a reused
// node connection turned out to be closed, so that no node has started the request.
func (ex *exchange) canReplay(stale bool) bool {
	u := &ex.upload
	isWanted := stale || !ex.client.hup || ex.IsForAllNodes()
	return u.replayable && (!ex.Sent || (len(u.replay) <= int(ex.Pool.Settings.ReplayBody) && isWanted))
}

// checkClient checks whether the client has half-closed before a retry. The client's event may
// arrive after the node's.
func (l *loop) checkClient(ex *exchange) {
	c := ex.client
	if c.hup || c.isStream() || c.input != nil || !ex.Sent || !ex.upload.complete || ex.Answered {
		return
	}
	// Use a separate buffer, because the loop's read buffer holds the response.
	c.input = l.buffers.Get(1)
	if c.tls != nil {
		c.tls.socket.drained = false
	}
	next, errno := l.readInput(c, 1)
	l.saveInput(c, next)
	if errno != 0 && errno != syscall.EAGAIN {
		c.readAgain()
	}
}

// retryUnreachable checks the requests that are waiting on newly unreachable nodes, so that each
// does not have to detect the failure separately.
func (l *loop) retryUnreachable(snapshot *core.Snapshot) {
	l.redialFromDeadOwners(snapshot)
	if snapshot != l.lastSnapshot {
		if l.lastSnapshot != nil && newlyUnreachable(l.lastSnapshot, snapshot) {
			l.retryUntil = l.now.Add(retryWindow)
		}
		l.lastSnapshot = snapshot
	}
	if l.now >= l.retryUntil {
		return
	}
	nodes := map[*core.Live]*core.NodeView{}
	for i := range snapshot.Pools {
		for j := range snapshot.Pools[i].Nodes {
			if n := &snapshot.Pools[i].Nodes[j]; unreachable(n) && n.Live.InFlight.Load() > 0 {
				nodes[n.Live] = n
			}
		}
	}
	if len(nodes) == 0 {
		return
	}
	for i := len(l.exchanges) - 1; i >= 0; i-- {
		if i < len(l.exchanges) { // ending one exchange may have ended others
			if ex := l.exchanges[i]; (ex.node != nil || ex.phase == phaseSharedDial) && nodes[ex.Attempt.Live] != nil {
				l.retryOne(ex, nodes[ex.Attempt.Live])
			}
		}
	}
}

func (l *loop) retryOne(ex *exchange, n *core.NodeView) {
	defer l.recoverPanic(ex.client)
	switch {
	case ex.node == nil || ex.node.state == connecting:
		// A younger dial may have just been retried away from an unreachable node.
		if l.now.Sub(ex.dialing.began) >= ackCheckEvery {
			l.retryElsewhere(ex)
		}
	case ex.node.state != responding || !ex.upload.sent || ex.phase == phaseResponseBody || ex.node.writeBlocked() || ex.client.writeBlocked():
	case ex.Attempt.Via == nil && n.Via != nil: // only a peer reaches the node
		l.retryElsewhere(ex) // the request may have been acknowledged just before the path broke
	default:
		l.retryIfUnacked(ex, true)
	}
}

func unreachable(n *core.NodeView) bool { return n.Health == core.Unhealthy || n.Via != nil }

// newlyUnreachable reports whether any node is unreachable in after that was not in before. New
// pools are skipped, because they have no waiting requests.
func newlyUnreachable(before, after *core.Snapshot) bool {
	for i := range after.Pools {
		if i == len(before.Pools) {
			return false
		}
		was, is := before.Pools[i].Nodes, after.Pools[i].Nodes
		for j := range is {
			if unreachable(&is[j]) && (j >= len(was) || !equallyUnreachable(&was[j], &is[j])) {
				return true
			}
		}
	}
	return false
}

// equallyUnreachable reports whether the requests that wait on an unreachable node have no new alternative.
func equallyUnreachable(was, is *core.NodeView) bool {
	sameChoices := was.Via == is.Via && was.InGrace == is.InGrace
	return was.Live == is.Live && unreachable(was) && sameChoices
}
