package engine

import (
	"slices"
	"syscall"

	"roost/internal/core"
	"roost/internal/core/mono"
	"roost/internal/traffic/protocol/h1"
	"roost/internal/traffic/proxy"
)

// A request for all nodes reaches them in turn (proxy/send_to_all.go). A turn ends with the node's response, or after
// firstAckCheck without one. The node's connection then stays open beside the next attempts, only to read a status.
//
//	endSlowTurn     the node has had the request for firstAckCheck
//	awaitLate       all nodes have had their turn, and some have yet to respond
//	readLate        such a node's connection is readable
//	checkLate       called every firstAckCheck, until the head timeout
//	closeLate       the result is known; the last one leads to the reply
//	dropLate        the exchange has ended

// lateResponse is a response that a node still owes after its turn.
type lateResponse struct {
	attempt  proxy.LateAttempt
	node     *conn
	deadline mono.Time
}

func (ex *exchange) hasLateResponses() bool { return ex.extras != nil && len(ex.extras.late) > 0 }

// endSlowTurn goes on to the next node.
func (l *loop) endSlowTurn(ex *exchange) {
	node := ex.node
	if l.unacked(node, false) && l.retryElsewhere(ex) {
		return
	}
	node.state = respondingLate
	ex.node = nil
	extras := ex.useExtras()
	extras.late = append(extras.late, lateResponse{attempt: ex.SetAside(l.now), node: node, deadline: ex.headDeadline})
	l.restartRequest(ex)
	l.checkLate(node)
	l.attempt(ex, l.input(ex.client))
}

// awaitLate waits for the late responses. Only the client needs them, so the wait ends if it has left.
func (l *loop) awaitLate(ex *exchange) {
	client := ex.client
	ex.phase = phaseLateResponses
	ex.upload.sent = true
	if client.isStream() && client.stream.err != nil {
		l.clientGone(ex)
		return
	}
	l.probeClient(client)
}

// lateResponse returns the entry of a connection in the state respondingLate.
func (c *conn) lateResponse() *lateResponse {
	all := c.exchange.extras.late
	return &all[slices.IndexFunc(all, func(r lateResponse) bool { return r.node == c })]
}

// readLate reads until the node's final response head is complete.
func (l *loop) readLate(node *conn) {
	b, errno := l.readInput(node, maxNodeHead)
	if errno == syscall.EAGAIN {
		return
	}
	parser := h1.Parser{Limits: h1.Limits{Head: maxNodeHead, Fields: maxNodeHead}}
	head := &l.lateHead
	for {
		parser.Reset(h1.Response)
		done, err := parser.Parse(b, head)
		switch {
		case err != nil:
			l.endLate(node, 0, core.FaultProtocol)
		case done && head.Status < 200:
			b = b[head.Size:]
			continue
		case done:
			l.endLate(node, head.Status, core.NoFault)
		case errno != 0:
			l.endLate(node, 0, core.FaultReset)
		default:
			l.saveInput(node, b)
			if node.canRead {
				l.requeue(node)
			}
		}
		return
	}
}

// checkLate ends the wait for a node that has timed out. An unhealthy node gets the same time, because it may stop its work when
// the connection closes.
func (l *loop) checkLate(node *conn) {
	if deadline := node.lateResponse().deadline; l.horizon.at >= deadline {
		l.endLate(node, 0, core.FaultTimeout)
	} else {
		l.arm(node, max(1, min(firstAckCheck, deadline.Sub(l.now))))
	}
}

func (l *loop) endLate(node *conn, status uint16, fault core.Fault) {
	node.exchange.EndLate(&node.lateResponse().attempt, status, fault, l.now)
	l.closeLate(node)
}

// closeLate closes the connection of a late attempt that has ended, and replies to the client after the last one.
func (l *loop) closeLate(node *conn) {
	ex := node.exchange
	ex.extras.late = slices.DeleteFunc(ex.extras.late, func(r lateResponse) bool { return r.node == node })
	l.releaseLate(node)
	if ex.phase == phaseLateResponses && !ex.hasLateResponses() {
		l.sendLocalReply(ex, ex.Refused(core.AllNodesTried))
	}
}

// dropLate gives up the late responses of an exchange that has ended.
func (l *loop) dropLate(ex *exchange) {
	for i := range ex.extras.late {
		ex.GiveUpLate(&ex.extras.late[i].attempt)
		l.releaseLate(ex.extras.late[i].node)
	}
	clear(ex.extras.late)
	ex.extras.late = ex.extras.late[:0]
}

// releaseLate closes a late connection. A hung node can still read the request when it recovers.
func (l *loop) releaseLate(node *conn) {
	node.exchange = nil
	l.close(node)
	l.noteActive()
}
