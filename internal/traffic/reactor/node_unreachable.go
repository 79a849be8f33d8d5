package reactor

import (
	"syscall"
	"time"

	"roost"
)

// A node that does not respond may be busy, or out of reach. The kernel knows: a machine acknowledges at once what it
// is sent, however busy its programs are. A request that waits at a node out of reach is retried elsewhere, if that may
// be done.
//
//	awaitHead          the node's time to respond begins
//	retryIfUnacked     it does not respond: ask the kernel, every second
//	retryUnreachable   other balancers or probes have found nodes out of reach: ask for all requests that wait there

const (
	// firstAckCheck is when the kernel is first asked, and how often while all is well. By then it has retransmitted two
	// times what is not acknowledged (RFC 6298).
	firstAckCheck = time.Second
	// ackCheckEvery is how often while nothing is acknowledged: there may soon be another node for the request, or
	// another way.
	ackCheckEvery = 200 * time.Millisecond
	// retryWindow is how long after a node was found out of reach the requests that wait there are looked at. Later
	// ones go elsewhere.
	retryWindow = time.Second
)

// awaitHead gives the node its time to respond, from now on.
func (l *loop) awaitHead(ex *exchange) {
	ex.headDeadline = never
	if ex.Settings().HeadTimeout > 0 {
		ex.headDeadline = l.mono + int64(ex.Settings().HeadTimeout)
	}
	if ex.node.writeBlocked() { // first it has the time of a body, to take the rest of the request
		l.arm(ex.node, ex.Settings().BodyTimeout)
		return
	}
	l.armHeadTimeout(ex, firstAckCheck)
}

// armHeadTimeout has nodeTimeout called after a time, or when the time to respond is over.
func (l *loop) armHeadTimeout(ex *exchange, after time.Duration) {
	l.arm(ex.node, max(1, min(after, time.Duration(ex.headDeadline-l.mono)))) // 0 would be no limit
}

// retryIfUnacked retries a request elsewhere if the node's machine acknowledges nothing. suspect: others have found the
// node out of reach.
func (l *loop) retryIfUnacked(ex *exchange, suspect bool) {
	if !l.unacked(ex.node, suspect) {
		l.armHeadTimeout(ex, firstAckCheck)
		return
	}
	if !l.retryElsewhere(ex) {
		l.armHeadTimeout(ex, ackCheckEvery)
	}
}

// retryElsewhere ends the attempt if there is another node, or another way, for the request.
func (l *loop) retryElsewhere(ex *exchange) bool {
	ex.Replayable = ex.canReplay(false)
	fault, retry := ex.RetryUnacked(l.engine.opts.Snapshot.Load(), l.random(), l.now)
	if retry {
		l.failAttempt(ex, roost.StageHead, fault, errUnacked) // also while it connects: StageConnect would cost a try
	}
	return retry
}

// canReplay reports whether the request can be sent again. A client that has closed its side most likely left, as
// programs do after a timeout: it gets the response of the current attempt if it is still there, but no node starts
// work for it again. stale: the connection to the node was closed, so that no node has started.
func (ex *exchange) canReplay(stale bool) bool {
	u := &ex.upload
	return u.replayable && (!ex.Sent || len(u.replay) <= ex.Pool.Settings.ReplayBody && (stale || !ex.client.hup))
}

// checkClient finds out whether the client has closed its side, before a retry: the event that says so may come after the node's.
func (l *loop) checkClient(ex *exchange) {
	c := ex.client
	if c.hup || c.isStream() || c.input != nil || !ex.Sent || !ex.upload.complete || ex.Answered {
		return
	}
	if c.input = l.buffers.get(1); c.tls != nil { // the loop's own buffer has the response
		c.tls.socket.drained = false
	}
	next, errno := l.readInput(c, 1)
	if l.saveInput(c, next); errno != 0 && errno != syscall.EAGAIN {
		c.readAgain()
	}
}

// retryUnreachable looks at the requests that wait at nodes just found out of reach, so that not each has to find out
// by itself.
func (l *loop) retryUnreachable(snapshot *roost.Snapshot) {
	l.leaveDeadOwners(snapshot)
	if snapshot != l.lastSnapshot {
		if l.lastSnapshot != nil && newlyUnreachable(l.lastSnapshot, snapshot) {
			l.retryUntil = l.mono + int64(retryWindow)
		}
		l.lastSnapshot = snapshot
	}
	if l.mono >= l.retryUntil {
		return
	}
	nodes := map[*roost.Live]bool{}
	for i := range snapshot.Pools {
		for j := range snapshot.Pools[i].Nodes {
			if n := &snapshot.Pools[i].Nodes[j]; unreachable(n) && n.Live.InFlight.Load() > 0 {
				nodes[n.Live] = true
			}
		}
	}
	if len(nodes) == 0 {
		return
	}
	for i := len(l.exchanges) - 1; i >= 0; i-- {
		if i < len(l.exchanges) { // the end of one may have ended others
			if ex := l.exchanges[i]; (ex.node != nil || ex.dialing.waits == waitsSession) && nodes[ex.Attempt.Live] {
				l.retryOne(ex)
			}
		}
	}
}

func (l *loop) retryOne(ex *exchange) {
	defer l.recoverPanic(ex.client)
	switch {
	case ex.node == nil || ex.node.state == connecting:
		if l.mono-ex.dialing.began >= int64(ackCheckEvery) { // else it may have come here from the node out of reach
			l.retryElsewhere(ex)
		}
	case ex.node.state == responding:
		if ex.upload.sent && !ex.inResponseBody && !ex.node.writeBlocked() && !ex.client.writeBlocked() {
			l.retryIfUnacked(ex, true)
		}
	}
}

func unreachable(n *roost.NodeView) bool { return n.Verdict == roost.Dead || n.Via != nil }

// newlyUnreachable reports whether a node is out of reach in a snapshot that was not in the one before. New pools have
// no requests that wait.
func newlyUnreachable(before, after *roost.Snapshot) bool {
	for i := range after.Pools {
		if i == len(before.Pools) {
			return false
		}
		was, is := before.Pools[i].Nodes, after.Pools[i].Nodes
		for j := range is {
			if unreachable(&is[j]) && (j >= len(was) || was[j].Live != is[j].Live || !unreachable(&was[j]) || was[j].Via != is[j].Via) {
				return true
			}
		}
	}
	return false
}
