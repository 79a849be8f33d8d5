package engine

import (
	"errors"
	"slices"

	"roost/internal/core"
)

// A long connection may be waiting on an owner that is unreachable, or that hangs and completes no
// handshake or upgrade. Once the balancers agree that the owner is dead, the connection is
// sent to the successor without waiting for its timeout.

var errNodeDead = errors.New("the balancers agree that the node is unhealthy")

func (l *loop) redialFromDeadOwners(snapshot *core.Snapshot) {
	l.ownerDials = slices.DeleteFunc(l.ownerDials, pendingDial.isOver)
	dead := awaitedDead(snapshot)
	if dead == nil {
		return
	}
	hasSuccessor := func(a *core.Attempt) bool {
		pool := dead[a.Live]
		return pool != nil && !a.Ended && pool.Table.Owner(pool.Liveness, a.Key) != core.NoNode
	}
	for _, p := range l.ownerDials {
		if !p.isOver() && *p.dialing.phase != phaseResolving && hasSuccessor(p.dialing.attempt) {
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

// awaitedDead returns the dead owners that have attempts in flight, mapped to their pools.
func awaitedDead(snapshot *core.Snapshot) (dead map[*core.Live]*core.PoolView) {
	for i := range snapshot.Pools {
		pool := &snapshot.Pools[i]
		for j := 0; j < len(pool.Nodes) && pool.Table.Policy.Owner != core.Shared; j++ {
			if live := pool.Nodes[j].Live; pool.Liveness.IsDead(core.NodeRef(j)) && live.InFlight.Load() > 0 {
				if dead == nil {
					dead = map[*core.Live]*core.PoolView{}
				}
				dead[live] = pool
			}
		}
	}
	return dead
}

func (l *loop) redial(d *dialing) {
	defer l.recoverPanic(d.client)
	l.dialFailed(d, core.FaultConnect, errNodeDead)
}

func (l *loop) resendUpgrade(ex *exchange) {
	defer l.recoverPanic(ex.client)
	if ex.upload.sent && ex.phase != phaseResponseBody && !ex.client.writeBlocked() {
		l.failAttempt(ex, core.StageHead, core.FaultConnect, errNodeDead)
	}
}
