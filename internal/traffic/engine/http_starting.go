package engine

import (
	"roost/internal/core"
	"roost/internal/traffic/proxy"
)

// A browser's navigation to a service that is starting connects, which wakes the program, but is sent only when the program
// is ready. See proxy/starting_page.go.

// withholdRequest begins that wait. input holds the client's unconsumed bytes.
func (l *loop) withholdRequest(ex *exchange, input []byte) {
	l.saveInput(ex.client, input)
	ex.Withhold()
	ex.upload.complete = true // the request has no body
	l.arm(ex.node, 1)
}

// checkStart runs at each tick of the loop's timers while a request is withheld.
func (l *loop) checkStart(ex *exchange) {
	switch {
	case !ex.AwaitsStart():
		ex.Withheld = false
		l.sendRequest(ex, l.input(ex.client))
	case ex.HasWaitedForStart(l.now):
		l.failAttempt(ex, core.StageSend, core.FaultClientGone, proxy.ErrStillStarting) // this fault does not blame the node
	default:
		l.arm(ex.node, 1)
	}
}
