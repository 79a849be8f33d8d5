package reactor

import (
	"slices"
	"time"

	"roost"
)

// An exchange or a TCP session may have to wait before it can dial. That is rare, so all that do are in one list.
//
//	wait         put it there
//	runWaiters   let each try again: every queueCheckEvery, and when a connection was made or given back
//	park         wait for the key's owner, in a list of its own

// waitReason is what a dial waits for.
type waitReason uint8

const (
	notWaiting   waitReason = iota
	waitsOwner              // balancers agree whether its key's owner is dead, or find a way to it; or it is in a backlog. There is no attempt
	waitsSession            // another request dials the node, and will share the connection
	waitsRelay              // a connection through another balancer is given back, or may be made (relay.go)
)

const (
	// maxParked is how many requests may wait for owners on a loop. Further ones fail, as all would without a wait.
	maxParked = 1024
	// maxParkedTunnels is the same for long connections: all those of a node come back at once when it dies.
	maxParkedTunnels = 1 << 16
)

// pendingDial names a dial that may be over by the time it is looked at.
type pendingDial struct {
	dialing *dialing
	id      int32
}

func (p pendingDial) isOver() bool { return p.dialing.id != p.id }

func (l *loop) wait(d *dialing, why waitReason) {
	d.waits = why
	l.waiters = append(l.waiters, pendingDial{d, d.id})
}

// runWaiters keeps their order. Those that wait for owners try only with all.
func (l *loop) runWaiters(all bool) {
	l.waitersDue = false
	n := len(l.waiters)
	for i := range n {
		if w := l.waiters[i]; !w.isOver() {
			l.runWaiter(w.dialing)
		}
	}
	l.waiters = slices.Delete(l.waiters, 0, n)
	if all {
		l.runParked()
	}
}

// runParked lets maxParked go on at most, so that the turn stays short.
func (l *loop) runParked() {
	n, before := len(l.parkedDials), l.parked
	for i := range n {
		switch w := l.parkedDials[i]; {
		case w.isOver():
		case before-l.parked >= maxParked:
			l.parkedDials = append(l.parkedDials, w)
		default:
			l.runWaiter(w.dialing)
		}
	}
	l.parkedDials = slices.Delete(l.parkedDials, 0, n)
}

func (l *loop) runWaiter(d *dialing) {
	defer l.recoverPanic(d.client)
	if d.waits != waitsOwner {
		d.waits = notWaiting
		l.continueDial(d)
		return
	}
	since := d.throttledAt
	l.endDial(d)
	d.throttledAt = since
	if snapshot := l.engine.opts.Snapshot.Load(); d.tunnel != nil {
		d.tunnel.session.Refresh(snapshot)
		l.connectTCP(d.tunnel)
	} else {
		d.exchange.Refresh(snapshot)
		l.attempt(d.exchange, l.input(d.client))
	}
}

// park reports false if the pool's time for that is over, or too many wait.
func (l *loop) park(d *dialing, pool *roost.PoolView) bool {
	if d.parkedAt == 0 {
		d.parkedAt = l.mono
	}
	full := l.parked-l.parkedTunnels == maxParked
	if d.isLong() {
		full = l.parkedTunnels == maxParkedTunnels
	}
	if full || time.Duration(l.mono-d.parkedAt) >= pool.Table.Policy.HoldFor {
		return false
	}
	l.countParked(d, 1)
	d.waits = waitsOwner
	l.parkedDials = append(l.parkedDials, pendingDial{d, d.id})
	return true
}

func (l *loop) countParked(d *dialing, n int) {
	if l.parked += n; d.isLong() {
		l.parkedTunnels += n
	}
}
