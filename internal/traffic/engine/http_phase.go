package engine

import (
	"errors"

	"roost/internal/core"
	"roost/internal/traffic/proxy"
)

// phase is the event that an exchange is waiting for. It decides the meaning of the client's
// deadline, and how the exchange ends if the client leaves.
//
// An exchange passes through four groups of phases, and may skip any phase:
//
//	starting ──▶ a wait without an attempt ──▶ an attempt ──▶ flushing
//	    ▲                  │ over                  │ retry
//	    └──────────────────┴───────────────────────┘
//
// A wait without an attempt returns to phaseStarting when it ends, and another wait may follow. An
// attempt goes from phaseConnecting, by way of the dial's waits, to phaseResponseHead and
// phaseResponseBody. A local reply leads to phaseFlushing from any phase.
//
// To add a reason to wait, add a constant before phaseConnecting and a case in clientTimeout. If
// the wait holds a place in a list, release it in stopWaiting. To wait for another goroutine, use
// suspend (http_await.go).
//
// A TCP session dials with the same code, and so uses phaseParked to phaseResolving too.
type phase uint8

const (
	// Without an attempt.
	phaseStarting      phase = iota // reading the request head, or between two waits
	phasePassword                   // a worker is verifying the password (http_auth.go)
	phaseKeyInMessage               // reading the first WebSocket message (key_message.go)
	phaseKeyInBody                  // reading the request body for its key, or to buffer it (key_body.go)
	phaseKeyLookup                  // looking up the key's group (key_lookup.go)
	phaseRecall                     // asking other balancers for the session (key_recall.go)
	phaseUnknownNode                // the session's node may be in a table that has yet to arrive (key_recall.go)
	phaseQueued                     // all nodes are full (http_queue.go)
	phaseParked                     // the balancers have yet to agree on the owner's health, or to find a path to it (park)
	phaseThrottled                  // in a node's backlog of new long connections (move_throttle.go)
	phaseLateResponses              // all nodes have had their turn, and some have yet to respond (http_late.go)

	// With an attempt.
	phaseConnecting   // connecting to the node, or calling the route's redirect callback first
	phaseSharedDial   // another request is dialing the node and will share the connection
	phaseRelayLimit   // a relayed connection must be released, or a new one allowed (relay.go)
	phaseResolving    // resolving the node's host name
	phaseResponseHead // sending the request, and waiting for the final response head
	phaseResponseBody // the head has been forwarded; the request body may still be uploading

	// After the last attempt.
	phaseFlushing // the response is complete, but not yet flushed to the client
)

func (p phase) hasAttempt() bool { return phaseConnecting <= p && p < phaseFlushing }

// ownsDeadline reports whether the client's deadline times the wait, rather than unsent output.
func (p phase) ownsDeadline() bool {
	return p.readsKey() || p == phaseUnknownNode || p == phaseQueued || p == phaseResolving
}

// readsKey reports whether the client has yet to send the key.
func (p phase) readsKey() bool { return p == phaseKeyInMessage || p == phaseKeyInBody }

// awaitsNode reports whether a dial waits without an attempt, and chooses a node again afterwards.
func (p phase) awaitsNode() bool { return p == phaseParked || p == phaseThrottled }

var (
	errClientGone         = errors.New("the client closed or reset the connection")
	errClientWriteTimeout = errors.New("timed out writing the response to the client")
)

// clientTimeout handles the expiry of the client's deadline. That deadline also covers waits during
// which the exchange has no node connection.
func (l *loop) clientTimeout(ex *exchange) {
	switch ex.phase {
	case phaseKeyInBody:
		if !l.extendForOtherStreams(ex) {
			l.endWait(ex, ex.MessageLate(false))
		}
	case phaseKeyInMessage, phaseKeyLookup:
		l.endWait(ex, ex.MessageLate(false))
	case phaseRecall, phaseUnknownNode:
		l.chooseAgain(ex)
	case phaseQueued:
		l.sendLocalReply(ex, ex.Refused(l.dequeue(ex)))
	case phaseResolving:
		l.dialFailed(&ex.dialing, core.FaultResolve, errConnectTimeout)
	case phasePassword, phaseParked, phaseThrottled, phaseLateResponses, phaseFlushing: // only unsent output sets the deadline
		l.sendTimeout(ex)
	case phaseConnecting, phaseSharedDial, phaseRelayLimit, phaseResponseHead, phaseResponseBody:
		l.transferTimeout(ex)
	}
}

// transferTimeout handles a client that stopped reading or sending during an attempt.
func (l *loop) transferTimeout(ex *exchange) {
	silence := l.now.Sub(ex.lastProgress) // time since the node last made progress
	switch {
	case ex.client.writeBlocked():
		l.sendTimeout(ex)
	case ex.phase == phaseResponseBody && silence < ex.limits.body:
		l.arm(ex.client, ex.limits.body-silence) // in bidirectional streaming, one side may be idle
	case !ex.upload.complete:
		l.uploadTimeout(ex)
	}
}

// sendTimeout handles a client that has read no output within the send timeout.
func (l *loop) sendTimeout(ex *exchange) {
	if l.blockedByOtherStreams(ex.client, ex.limits.send) {
		l.arm(ex.client, ex.limits.send)
		return
	}
	delivered, left := l.stillDelivers(ex.client, ex.limits.send)
	if left <= 0 || ex.downloadPace.Moved(delivered-ex.delivered, l.now) {
		l.clientTooSlow(ex, errClientWriteTimeout)
		return
	}
	ex.delivered = delivered
	ex.downloadPace.Wait(l.now)
	l.arm(ex.client, left)
}

// clientTooSlow ends an exchange whose client reads too slowly, or not at all.
func (l *loop) clientTooSlow(ex *exchange, err error) {
	if ex.phase.hasAttempt() {
		l.failAttempt(ex, core.StageBody, core.FaultClientSlow, err)
	} else {
		l.clientGone(ex)
	}
}

// clientGone ends an exchange whose client's connection broke.
func (l *loop) clientGone(ex *exchange) {
	ex.noteGaveUp(l.now)
	switch {
	case ex.phase == phaseFlushing:
		l.abortResponse(ex)
	case ex.phase.hasAttempt():
		l.failAttempt(ex, core.StageHead, core.FaultClientGone, errClientGone)
	default:
		l.endWait(ex, proxy.LocalReply{})
	}
}

// endWait ends an exchange that is waiting without an attempt, and sends reply to its client.
func (l *loop) endWait(ex *exchange, reply proxy.LocalReply) {
	l.stopWaiting(ex)
	l.sendLocalReply(ex, reply)
}

// stopWaiting takes an exchange out of the list in which it waits without an attempt, if any.
func (l *loop) stopWaiting(ex *exchange) {
	switch ex.phase {
	case phaseQueued:
		l.dequeue(ex)
	case phaseParked, phaseThrottled:
		l.endDial(&ex.dialing)
	}
}
