package engine

import (
	"cmp"
	"slices"
	"time"

	"roost/internal/core"
	"roost/internal/traffic/proxy"
)

// An exchange or TCP session may have to wait before it can dial. This is rare, so all waiting
// dials share one list.
//
//	wait          add a dial to the list
//	runWaiters    retry each dial: every queueCheckEvery, and when a connection
//	              is established or released
//	park          wait for the key's owner or for a ready node, in a separate list

const (
	// maxParked is the maximum number of requests per loop that wait for an owner. Further requests
	// fail immediately, as they would without parking.
	maxParked = 1024
	// maxParkedTunnels is the corresponding limit for long connections. When a node fails, all of
	// its clients reconnect at once.
	maxParkedTunnels = 1 << 16
	// maxParkedHeld is the limit for held tenants, who wait long, and must not take the places of others.
	// Each listener has a limit for them too; see hasRoomForHeld.
	maxParkedHeld = 1 << 14
)

// pendingDial is a reference to a dial that may have ended since the reference was taken.
type pendingDial struct {
	dialing *dialing
	id      int32
}

func (p pendingDial) isOver() bool { return p.dialing.id != p.id }

func (l *loop) wait(d *dialing, why phase) {
	*d.phase = why
	l.waiters = append(l.waiters, pendingDial{d, d.id})
}

// runWaiters retries the waiting dials in order. Parked dials are retried only if all is true.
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

// runParked retries the parked dials. It lets at most maxParked of them proceed, to keep the turn
// short.
func (l *loop) runParked() {
	clear(l.awaitedTransfers)
	n := len(l.parkedDials)
	before := l.parked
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
	if !d.phase.awaitsNode() {
		*d.phase = phaseConnecting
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

// park makes d wait for its key's owner, for the node of its session, or for a ready node. It returns false if the pool's hold time has elapsed or
// too many dials are parked.
func (l *loop) park(d *dialing, pool *core.PoolView, obstacle core.Obstacle) bool {
	if isHeld := obstacle == core.TenantHeld; isHeld != d.isHeld { // each of the two waits has its own limit
		d.isHeld = isHeld
		d.parkedAt = 0
	}
	if !l.mayPark(d, proxy.ParkLimit(pool, obstacle)) {
		return false
	}
	l.addParked(d)
	return true
}

// mayPark reports whether there is room for d, and it has been parked for less than limit in all.
func (l *loop) mayPark(d *dialing, limit time.Duration) bool {
	full := l.parked-l.parkedTunnels-l.parkedHeld == maxParked
	switch {
	case d.isHeld:
		isNew := d.parkedAt == 0 // a retry keeps its place, which another loop could otherwise take
		full = l.parkedHeld == maxParkedHeld || (isNew && !l.hasRoomForHeld(d.client))
	case d.isLong():
		full = l.parkedTunnels == maxParkedTunnels
	}
	return !full && l.now.Sub(cmp.Or(d.parkedAt, l.now)) < limit
}

func (l *loop) addParked(d *dialing) {
	d.parkedAt = cmp.Or(d.parkedAt, l.now)
	l.countParked(d, 1)
	*d.phase = phaseParked
	l.parkedDials = append(l.parkedDials, pendingDial{d, d.id})
}

func (l *loop) countParked(d *dialing, n int) {
	l.parked += n
	switch {
	case d.isHeld:
		l.parkedHeld += n
		d.client.listener.held.Add(int64(n))
	case d.isLong():
		l.parkedTunnels += n
	}
}
