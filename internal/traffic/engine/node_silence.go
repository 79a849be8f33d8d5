package engine

import (
	"errors"
	"time"

	"roost/internal/core"
)

// TCP gives up on a silent machine only after a quarter of an hour. The engine does so sooner, by the evidence of
// each connection: a machine that runs acknowledges data and keep-alive probes, however busy its programs are. That
// needs no check and no verdict, so it also covers a node that was removed, has another address now, or keeps its keys.

const (
	// maxSilence is how long a connection may go unacknowledged.
	maxSilence = 25 * time.Second
	// lostSilence replaces maxSilence for a request that can be retried, if its node has lost its connections. Any
	// other request could only fail, although a machine that has merely paused would still complete it.
	lostSilence = time.Second
	// silenceCheckEvery is the interval between two searches for silent connections, unless the last one has found some.
	silenceCheckEvery = time.Second
	// silenceChecks is the number of working connections that one search examines, with a system call each.
	silenceChecks = 512
)

var errSilent = errors.New("the node's host has stopped acknowledging the connection")

// silence returns for how long the host of a node connection has acknowledged nothing.
func (l *loop) silence(node *conn) time.Duration {
	socket := node.socket()
	if socket == nil || socket.bridged {
		return 0
	}
	return l.kernel.Silence(socket.fd)
}

// failIfSilent ends an attempt that waits for the response head from a silent machine, and reports whether it did.
func (l *loop) failIfSilent(ex *exchange) bool {
	limit := maxSilence
	canRetry := ex.SurvivesBrokenConnection()
	if canRetry && ex.Attempt.Live.IsLost() {
		limit = lostSilence
	}
	if l.now.Sub(ex.Record.Start) < limit || l.silence(ex.node) < limit {
		return false
	}
	fault := core.FaultTimeout // the node may have processed the request
	if canRetry {
		fault = core.FaultConnect
	}
	l.failAttempt(ex, core.StageHead, fault, errUnacked)
	return true
}

// endSilentConns examines a part of each node's long connections, and ends those to a silent machine.
func (l *loop) endSilentConns() {
	if len(l.longConns) == 0 || l.now < l.nextSilenceCheck {
		return
	}
	share := max(silenceChecks/len(l.longConns), 1)
	ended := 0
	for i := len(l.longLists) - 1; i >= 0; i-- { // backwards, because the last list takes the place of an empty one
		if i >= len(l.longLists) {
			continue
		}
		list := l.longLists[i]
		for left := min(share, len(list.conns)); left > 0 && len(list.conns) > 0 && ended < maxEvictions; {
			list.examined = (list.examined + 1) % len(list.conns)
			if l.endIfSilent(l.slab.at(list.conns[list.examined])) {
				ended++
			} else {
				left--
			}
		}
	}
	if ended == 0 {
		l.nextSilenceCheck = l.now.Add(silenceCheckEvery)
	} else {
		l.wakeBy(l.now.Add(evictEvery))
	}
}

// endIfSilent spares a slow client, which still has buffered data to read.
func (l *loop) endIfSilent(node *conn) bool {
	client := node.client()
	if client.writeBlocked() || l.silence(node) < maxSilence {
		return false
	}
	defer l.recoverPanic(client)
	switch {
	case node.tunnel != nil:
		l.endTunnel(node.tunnel, true, errSilent.Error(), l.abort)
	case node.exchange.awaitsWorker():
		return false
	default:
		l.failAttempt(node.exchange, core.StageBody, core.FaultTimeout, errSilent)
	}
	return true
}
