package engine

import (
	"cmp"
	"time"

	"roost/internal/core"
	"roost/internal/traffic/protocol/redirect"
)

// In a pool with moves enabled or with data, an event stream or streaming gRPC call is a long connection
// (long_conn.go), and leaves its node together with the other connections of its key.
//
//	followResponse     the response head has arrived; track an event stream immediately
//	checkResponses     periodically track gRPC calls that stay open, and end overdue moves
//	moveResponse       start a move: forwardResponse stops at the next message boundary
//	stopResponse       end the response so that the client reconnects
//	untrackResponse    the node connection is closing, for any reason

// longResponse is an exchange's state as a long connection.
type longResponse struct {
	phase          responsePhase
	hasDeadline    bool   // the gRPC call has a deadline
	rekeyed        bool   // a change of key made the response a stray
	isSubscription bool   // see mayStayQuiet
	since          coarse // when the head arrived, or when the move began
}

type responsePhase uint8

const (
	ordinary  responsePhase = iota
	undecided               // a gRPC call that may be unary
	tracked
)

const (
	checkResponsesEvery = 500 * time.Millisecond
	// streamAge is how long the response of a gRPC call must stay open to count as a stream.
	streamAge = 2 * time.Second
	// boundaryWait is how long a response that has to move may take to finish its current message.
	boundaryWait = 5 * time.Second
)

// followResponse starts tracking a streaming response. It is called before the response head is
// forwarded, with the head's text.
func (l *loop) followResponse(ex *exchange, head string) {
	followsKey := ex.Settings().Moves.Rate > 0 || ex.Settings().Keeps == core.KeepsData
	if !followsKey || ex.InSubrequest() {
		return
	}
	switch ex.FollowStream(&ex.res, head) {
	case redirect.NoStream:
	case redirect.GRPC:
		ex.long = longResponse{phase: undecided, hasDeadline: ex.HasDeadline(), since: l.coarseNow()}
		l.responsesDue = true
	default:
		l.trackResponse(ex)
	}
}

func (l *loop) trackResponse(ex *exchange) {
	ex.long.phase = tracked
	l.trackLong(ex.node, ex.Pool.ID)
}

func (l *loop) checkResponses() {
	l.responsesDue = false
	for i := len(l.exchanges) - 1; i >= 0; i-- {
		if i < len(l.exchanges) && l.exchanges[i].long.phase != ordinary { // the end of one may have ended others
			l.checkResponse(l.exchanges[i])
		}
	}
}

func (l *loop) checkResponse(ex *exchange) {
	defer l.recoverPanic(ex.client)
	switch {
	case ex.long.phase == undecided && l.isStreamingCall(ex):
		l.trackResponse(ex)
	case ex.ResBody.Stopping && l.since(ex.long.since) >= boundaryWait:
		l.stopResponse(ex)
	case ex.long.phase == undecided || ex.ResBody.Stopping:
		l.responsesDue = true
	}
}

// isStreamingCall reports whether a gRPC call is streaming rather than unary. The two look the same
// on the wire until the call ends. A unary response is one message followed immediately by
// trailers, however long that message takes to transfer.
func (l *loop) isStreamingCall(ex *exchange) bool {
	messages := ex.ResBody.Stream.Messages
	switch {
	case l.since(ex.long.since) < streamAge:
		return false
	case messages > 1:
		return true
	case messages == 0 && ex.long.hasDeadline: // a slow unary call or an upload whose node sent the head early
		return false
	}
	quiet := l.now.Sub(max(ex.lastProgress, ex.upload.lastProgress)) >= streamAge
	return quiet && ex.BetweenMessages() && !ex.client.writeBlocked() && !ex.node.writeBlocked() && !ex.node.canRead
}

// moveResponse ends a tracked response at its next message boundary, or immediately if urgent is
// true. to and cause are recorded in the access log.
func (l *loop) moveResponse(ex *exchange, to core.NodeID, cause core.MoveCause, urgent bool) {
	ex.Record.Moved = true
	ex.Record.MovedTo = to
	ex.Record.MoveCause = cause
	ex.ResBody.Stopping = true
	ex.long.since = l.coarseNow()
	if urgent || ex.BetweenMessages() {
		l.stopResponse(ex)
	} else {
		l.responsesDue = true
	}
}

// stopResponse ends the response to the client and cancels the request on the node. Like
// endAttempt, it always returns false.
func (l *loop) stopResponse(ex *exchange) bool {
	ex.Record.ClosedBy = core.ClosedByRoost
	if !ex.BetweenMessages() {
		ex.Record.Aborted = true
		ex.Record.Cause = causeMidMessage
	}
	if out := ex.AppendStreamEnd(l.writeBuf[:0]); len(out) > 0 {
		if errno := l.write(ex.client, out, nil); errno != 0 {
			return l.failAttempt(ex, core.StageBody, core.FaultClientGone, errno)
		}
	}
	return l.endAttempt(ex, core.StageBody, core.NoFault, nil, false)
}

// untrackResponse is called before an exchange releases its node connection. fault and err describe
// how the attempt ended.
func (l *loop) untrackResponse(ex *exchange, fault core.Fault, err error) {
	if ex.long.phase == tracked {
		l.untrackLong(ex.node)
		by := core.ClosedByRoost
		switch {
		case fault == core.NoFault || fault == core.FaultReset:
			by = core.ClosedByNode
		case fault == core.FaultClientGone && err != errAborted:
			by = closerOf(ex.client)
		}
		ex.Record.ClosedBy = cmp.Or(ex.Record.ClosedBy, by)
	}
	ex.long = longResponse{}
}
