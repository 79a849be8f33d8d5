package play

import (
	"slices"

	"roost/sim/scenes/scene"
)

// An Exception names a class of violations that Roost accepts, because the cure would do more harm.
type Exception string

const (
	// SessionsStay: sessions have rightly left a failed node, or have begun before it was back, and overload another.
	// Moving them would log their users out.
	SessionsStay Exception = "sessions do not move back"

	// RoomsFollowChecks: a room's node fails its requests, but no check. One room's requests may be the cause, and each
	// balancer sees other requests, so only checks and failed connections can give a room another owner.
	RoomsFollowChecks Exception = "rooms follow checks"

	// RoomsStay: a rollout has left the rooms unevenly spread, and status reports that. Only an operator may even them out,
	// because a room that moves loses its state.
	RoomsStay Exception = "rooms stay after a rollout"

	// LikeOverload: a session's node hangs but passes its checks, and its clients give up before Roost's timeout. An
	// overloaded node looks the same. Its users would be logged out, and take the overload to the next node.
	LikeOverload Exception = "like an overload"

	// MostNodesFail: over half of the nodes fail requests, but pass their checks. Only some are ejected for that, or a broken
	// key could empty the pool.
	MostNodesFail Exception = "most nodes fail"

	// MayBeStandby: no sound node passes its check, and one says in its response that it cannot serve. It gets no POST, because a
	// standby looks the same, and would lose the write.
	MayBeStandby Exception = "may be a standby"

	// BriefLapses: a node flaps, and has no check, or its silences rarely outlast the connect timeout of a request. Most requests are
	// only late, and a balancer with few of them cannot tell that from a slow node.
	BriefLapses Exception = "brief lapses"

	// ChecksQueue: checks wait behind requests, so an overloaded node fails them, and its load goes on to overload another. Ignoring
	// such checks would keep a hung node in service. limits.in_flight prevents the queue.
	ChecksQueue Exception = "checks wait in a queue"

	// PlacedTwice: a session has just lost its node, and its first requests go to two others. It has no state there yet.
	PlacedTwice Exception = "placed twice"

	// NewGroup: the first request of a room or tenant arrives just as its empty slot moves. The leader learns of it a second
	// too late. Only a round trip to the leader before each first request could prevent that.
	NewGroup Exception = "new group"

	// LikeLongPolls: clients give up at a node that still answers others. Cancelled long polls look the same.
	LikeLongPolls Exception = "like long polls"

	// ColdStarts: nodes have restarted empty or have missed keys, and cold starts take the slots of limits.in_flight. Keys then also start
	// on other nodes than their homes, which prolongs that. Waiting for the homes would leave slots idle.
	ColdStarts Exception = "cold starts"

	// Probation: a node that has served badly is still kept out or limited, and status says so. Only lost calls could
	// show sooner that it works again. The pool must recover all the same. In a cluster, a session that begins on that
	// node through one balancer may meanwhile be moved by another.
	Probation Exception = "probation"
)

func exceptIf(condition bool, e Exception) Exception {
	if condition {
		return e
	}
	return ""
}

func (o *observer) exceptionForMove(u *user) Exception {
	const placing = 5 // seconds
	const censusLag = 1.5
	if o.Scene.HasOwners() && u.movedAt > scene.CountsFrom && u.servedAt-u.movedAt < censusLag {
		return NewGroup
	}
	if o.Scene.InFlight == 0 && o.historyOf(u.process.node).tooSlowAt > max(o.now-placing, 0) {
		return ChecksQueue
	}
	if o.isStillEjected(u.process.node) {
		return Probation
	}
	return exceptIf(!o.Scene.HasOwners() && u.movedAt > scene.CountsFrom && u.servedAt-u.movedAt < placing, PlacedTwice)
}

// isStillEjected reports whether a node has lost its sessions earlier, and some balancer of a cluster still lists an unhealthy node.
func (o *observer) isStillEjected(n *node) bool {
	hadFailed := !o.Scene.HasOwners() && o.historyOf(n).forfeitedAt > 0
	return hadFailed && o.Scene.Balancers > 1 && slices.Contains(o.alarms(), "node_unhealthy")
}

// passesChecks reports whether a node, which may be nil, has lately passed a check.
func (o *observer) passesChecks(n *node) bool {
	const lately = 5 // seconds
	return n != nil && o.now-o.historyOf(n).passedAt < lately
}

// mostNodesFail reports whether over half of the nodes fail requests, but pass their checks.
func (o *observer) mostNodesFail() bool {
	failing := 0
	for _, n := range o.listed {
		if !n.isSound() && n.flapping == 0 && o.passesChecks(n) {
			failing++
		}
	}
	return 2*failing > len(o.listed)
}

// requestRate returns the tries a second that one balancer has lately had for a node.
func (o *observer) requestRate(n *node) float64 {
	const seconds = 30
	var tries float64
	for _, t := range slices.Backward(o.tries) {
		if t.sentAt < o.now-seconds {
			break
		}
		if t.node() == n {
			tries++
		}
	}
	return tries / seconds / float64(o.Scene.Balancers)
}

// exceptionForKey judges a key that fails at a node, which may be nil.
func (o *observer) exceptionForKey(at *node) Exception {
	const connectTimeout = 2 // seconds
	isBrief := func(e scene.Event) bool {
		return e.Action == scene.Flap && (o.Scene.NoCheck || o.requestRate(at)*(e.Size-connectTimeout) < 1)
	}
	hangsUnnoticed := o.passesChecks(at) && at.listens() && at.process.hung > 0
	mostHaveFailed := o.stranded.mostFailedAt > 0 && o.now-o.stranded.mostFailedAt < longestFailover
	const rising = 5 // seconds in which a node passes enough checks to return
	hasDeclined := o.stranded.declinedAt > 0 && o.now-o.stranded.declinedAt < rising
	switch {
	case o.Scene.Posts > 0 && hasDeclined:
		return MayBeStandby
	case o.Scene.Kind == scene.Rooms && o.passesChecks(at):
		return RoomsFollowChecks
	case mostHaveFailed:
		return MostNodesFail
	case o.Scene.HasSessions() && hangsUnnoticed:
		return LikeOverload
	}
	hadLapse := o.passesChecks(at) && o.now-o.historyOf(at).silentAt < relapseWithin
	return exceptIf(hadLapse && slices.ContainsFunc(o.Scene.Events, isBrief), BriefLapses)
}

func (o *observer) exceptionForRecovery(lost float64) Exception {
	const missesKeysAfter = 30 // seconds
	// A node that is slow, or flaps, goes on getting its keys.
	isLongAbsence := func(e scene.Event) bool {
		return e.For >= missesKeysAfter && e.Action != scene.Slow && e.Action != scene.Flap
	}
	hasColdNode := o.hasEmptyNode() || slices.ContainsFunc(o.Scene.Events, isLongAbsence)
	if o.Scene.InFlight > 0 && o.Scene.ColdWait > 0 && hasColdNode {
		return ColdStarts
	}
	isStillTooSlow := func(n *node) bool { return o.historyOf(n).tooSlowAt > o.faultsEnd()+recoveryTime }
	if o.Scene.InFlight == 0 && !o.Scene.HasSessions() && slices.ContainsFunc(o.listed, isStillTooSlow) {
		return ChecksQueue
	}
	const rightfulAfter = 3 // seconds for which only some nodes could serve
	const shortOutage = 5   // seconds for which the manual lets requests wait
	mostlyCrowded := 2*o.recovery.lostAtCrowdedNode > lost
	someWereReplaced := len(o.nodes) > len(o.listed)
	couldNotWait := o.recovery.allDown > shortOutage || (o.recovery.allDown > 0 && (o.Scene.Tries == 1 || o.Scene.Fallback != ""))
	movedRightly := o.recovery.partlyDown >= rightfulAfter || couldNotWait || someWereReplaced || o.logouts == 0
	cannotMoveBack := o.Scene.Kind != scene.Rooms
	return exceptIf(mostlyCrowded && movedRightly && cannotMoveBack, SessionsStay)
}

func (o *observer) exceptionForCalm(p statusPeriod) Exception {
	return exceptIf(2*p.leftAtWorkingNode > p.failed, LikeLongPolls)
}

func (o *observer) exceptionForAlarm(codes []string) Exception {
	hadRollout := len(o.nodes) > o.Scene.Nodes
	if hadRollout && slices.Contains(codes, "groups_uneven") {
		codes = slices.DeleteFunc(slices.Clone(codes), func(code string) bool { return code == "groups_uneven" })
		if len(codes) == 0 {
			return RoomsStay
		}
	}
	isOther := func(code string) bool { return code != "node_suspect" && code != "node_unhealthy" }
	return exceptIf(!slices.ContainsFunc(codes, isOther) && o.now > o.faultsEnd(), Probation)
}
