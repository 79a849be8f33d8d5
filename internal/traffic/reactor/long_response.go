package reactor

import (
	"cmp"
	"time"

	"roost"
	"roost/internal/traffic/redirect"
)

// In a pool with moves, an event stream or a streaming gRPC call is a long connection (long_conn.go), and moves with its group.
//
//	followResponse   the response's head has come; an event stream is tracked at once
//	checkResponses   periodically: track gRPC calls that stay open, and end overdue moves
//	moveResponse     it has to leave its node: forwardResponse stops at the next message boundary
//	stopResponse     end the response so that the client reconnects
//	untrackResponse  its connection to the node ends, for whatever reason

// longResponse is an exchange's state as a long connection.
type longResponse struct {
	phase       responsePhase
	hasDeadline bool   // of a gRPC call
	rekeyed     bool   // a new key has made it a stray
	since       coarse // when the head came, or the move began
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

// followResponse is called before the head of a response is forwarded. head is its text.
func (l *loop) followResponse(ex *exchange, head string) {
	if ex.Settings().Moves.Rate == 0 {
		return
	}
	switch ex.FollowStream(&ex.res, head) {
	case redirect.NoStream:
	case redirect.GRPC:
		ex.long = longResponse{phase: undecided, hasDeadline: ex.HasDeadline(), since: coarsely(l.mono)}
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
	case ex.long.phase == undecided && ex.isStreamingCall(l.mono):
		l.trackResponse(ex)
	case ex.ResBody.Stopping && l.mono-ex.long.since.nanos() >= int64(boundaryWait):
		l.stopResponse(ex)
	case ex.long.phase == undecided || ex.ResBody.Stopping:
		l.responsesDue = true
	}
}

// isStreamingCall tells a gRPC stream from a unary call, which looks the same on the wire until it has ended. A unary response is one
// message that trailers follow at once, however long the node or the client takes for it.
func (ex *exchange) isStreamingCall(now int64) bool {
	messages := ex.ResBody.Stream.Messages
	switch {
	case now-ex.long.since.nanos() < int64(streamAge):
		return false
	case messages > 1:
		return true
	case messages == 0 && ex.long.hasDeadline: // a slow unary call or an upload whose node sent the head early
		return false
	}
	quiet := now-max(ex.lastProgress, ex.upload.lastProgress) >= int64(streamAge)
	return quiet && ex.BetweenMessages() && !ex.client.writeBlocked() && !ex.node.writeBlocked() && !ex.node.canRead
}

// moveResponse ends a tracked response at its next message boundary, or at once if urgent. to and cause are for the access log.
func (l *loop) moveResponse(ex *exchange, to roost.NodeID, cause roost.MoveCause, urgent bool) {
	ex.Record.Moved, ex.Record.MovedTo, ex.Record.MoveCause = true, to, cause
	ex.ResBody.Stopping, ex.long.since = true, coarsely(l.mono)
	if urgent || ex.BetweenMessages() {
		l.stopResponse(ex)
	} else {
		l.responsesDue = true
	}
}

// stopResponse ends the response for the client, and cancels it at the node. Like endAttempt it returns false.
func (l *loop) stopResponse(ex *exchange) bool {
	ex.Record.ClosedBy = roost.ClosedByRoost
	if !ex.BetweenMessages() {
		ex.Record.Aborted, ex.Record.Cause = true, causeMidMessage
	}
	if out := ex.AppendStreamEnd(l.writeBuf[:0]); len(out) > 0 {
		if errno := l.write(ex.client, out, nil); errno != 0 {
			return l.failAttempt(ex, roost.StageBody, roost.FaultClientGone, errno)
		}
	}
	return l.endAttempt(ex, roost.StageBody, roost.NoFault, nil, false)
}

// untrackResponse is called before an exchange lets go of its connection to the node. fault and err ended the attempt.
func (l *loop) untrackResponse(ex *exchange, fault roost.Fault, err error) {
	if ex.long.phase == tracked {
		l.untrackLong(ex.node)
		by := roost.ClosedByRoost
		switch {
		case fault == roost.NoFault || fault == roost.FaultReset:
			by = roost.ClosedByNode
		case fault == roost.FaultClientGone && err != errCut:
			by = closerOf(ex.client)
		}
		ex.Record.ClosedBy = cmp.Or(ex.Record.ClosedBy, by)
	}
	ex.long = longResponse{}
}
