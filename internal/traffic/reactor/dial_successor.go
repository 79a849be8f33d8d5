package reactor

import (
	"errors"
	"slices"

	"roost"
)

// A long connection may be waiting on an owner that is unreachable, or that hangs and completes no
// handshake or upgrade. Once the balancers agree that the owner is unhealthy, the connection is
// sent to the successor without waiting for its timeout.

var errNodeUnhealthy = errors.New("the balancers agree that the node is unhealthy")

func (l *loop) redialFromDeadOwners(snapshot *roost.Snapshot) {
	l.ownerDials = slices.DeleteFunc(l.ownerDials, pendingDial.isOver)
	dead := awaitedDead(snapshot)
	if dead == nil {
		return
	}
	hasSuccessor := func(a *roost.Attempt) bool {
		pool := dead[a.Live]
		return pool != nil && !a.Ended && pool.Table.Owner(pool.Liveness, a.Key) != roost.NoNode
	}
	for _, p := range l.ownerDials {
		if !p.isOver() && !p.dialing.resolving && hasSuccessor(p.dialing.attempt) {
			l.redial(p.dialing)
		}
	}
	for i := len(l.exchanges) - 1; i >= 0; i-- {
		if i < len(l.exchanges) { // ending one exchange may have ended others
			if ex := l.exchanges[i]; ex.node != nil && ex.node.state == responding && ex.AsksUpgrade() && hasSuccessor(&ex.Attempt) {
				l.resendUpgrade(ex)
			}
		}
	}
}

// awaitedDead returns the unhealthy owners that have attempts in flight, mapped to their pools.
func awaitedDead(snapshot *roost.Snapshot) (dead map[*roost.Live]*roost.PoolView) {
	for i := range snapshot.Pools {
		pool := &snapshot.Pools[i]
		for j := 0; j < len(pool.Nodes) && pool.Table.Policy.Owner != roost.Shared; j++ {
			if live := pool.Nodes[j].Live; pool.Liveness.IsDead(roost.NodeRef(j)) && live.InFlight.Load() > 0 {
				if dead == nil {
					dead = map[*roost.Live]*roost.PoolView{}
				}
				dead[live] = pool
			}
		}
	}
	return dead
}

func (l *loop) redial(d *dialing) {
	defer l.recoverPanic(d.client)
	l.dialFailed(d, roost.FaultConnect, errNodeUnhealthy)
}

func (l *loop) resendUpgrade(ex *exchange) {
	defer l.recoverPanic(ex.client)
	if ex.upload.sent && !ex.inResponseBody && !ex.client.writeBlocked() {
		l.failAttempt(ex, roost.StageHead, roost.FaultConnect, errNodeUnhealthy)
	}
}
