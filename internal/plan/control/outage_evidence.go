package control

import (
	"time"

	"roost/internal/core"
	"roost/internal/core/mono"
	"roost/internal/plan/health"
	"roost/internal/plan/outage"
)

// witnesses is the number of other nodes that are checked at once when a node falls silent.
const witnesses = 3

// recordCheck adds a check to the record of n's outage. before is the node's health before that check.
func (w *World) recordCheck(now mono.Time, p *pool, n *node, r *core.ProbeResult, before core.Health) {
	o := outage.Observation{At: now, Timeout: p.conf.Health.Timeout, Unhealthy: before == core.Unhealthy}
	switch {
	case r.OK:
	case r.Refused && r.Connected:
		o.Symptom = outage.Errors
	case r.Refused:
		o.Symptom = outage.Refusal
	case r.Connected:
		o.Symptom = outage.Hang
	default:
		o.Symptom = outage.Silence
	}
	n.outage.NoteCheck(o, p.checksTraffic(n))
	w.hurryChecks(now, p, n)
}

// recordRequests is like recordCheck, for the requests of one tick.
func (w *World) recordRequests(now mono.Time, p *pool, n *node, passive *health.Passive) {
	// The engine waits a second for the acknowledgment of a request.
	o := outage.Observation{At: now, Timeout: max(p.conf.Settings.ConnectTimeout, time.Second), Unhealthy: n.health.State == core.Unhealthy}
	switch {
	case passive.Rejected:
		o.Symptom = outage.Refusal
	case passive.ConnectFail > 0:
		o.Symptom = outage.Silence
	case passive.Good > passive.Aborted:
	case passive.Errors+passive.Broken > 0:
		o.Symptom = outage.Errors
	default:
		return // clients also leave the streams of a dead node
	}
	n.outage.NoteRequests(o)
	w.hurryChecks(now, p, n)
}

// holdsState reports whether the pool's keys lose something for good when they move.
func (p *pool) holdsState() bool { return p.hasOwners() || p.conf.Settings.Keeps == core.KeepsSessions }

// hurryChecks requests the checks that decide whether the silence of n counts, because its clients are waiting.
func (w *World) hurryChecks(now mono.Time, p *pool, n *node) {
	canDecide := p.holdsState() && !p.others.Absent && p.healthSettings(n).Kind != core.HealthNone
	if !canDecide || !n.outage.NeedsChecks() || n.via != nil {
		return
	}
	// A node that is only slow to answer its checks still serves, and extra checks would use up its health.fall.
	awaited := n.outage.IsDown() || n.health.State == core.Unhealthy
	w.do(ProbeNow{Pool: p.conf.ID, Node: n.conf.ID, Awaited: awaited})
	if !n.outage.NeedsWitness() {
		return
	}
	p.needsWitness = true
	for i, asked := 1, 0; i < len(p.nodes) && asked < witnesses; i++ {
		if o := p.nodes[(int(n.ref)+i)%len(p.nodes)]; p.canTakeOver(now, o) && !o.outage.IsSilent(now) {
			w.do(ProbeNow{Pool: p.conf.ID, Node: o.conf.ID, Awaited: awaited})
			asked++
		}
	}
}

// weighSilence compares n with the other nodes.
func (p *pool) weighSilence(now mono.Time, n *node) {
	if n.via != nil {
		n.outage.NoteRelayed(now)
	} else {
		n.outage.Compare(now, p.othersOf(n), n.health.State == core.Unhealthy)
	}
}

// surveyNodes updates the facts about the whole pool on which the verdicts for its failing nodes depend.
func (p *pool) surveyNodes(now mono.Time) {
	if !p.holdsState() {
		p.others, p.working, p.stranded, p.needsWitness = outage.Others{}, nil, false, false
		return
	}
	if p.working == nil {
		p.working = new(outage.Others)
	}
	p.survey(now, &p.others, func(n *node) bool { return p.canTakeOver(now, n) })
	p.survey(now, p.working, func(n *node) bool { return p.canTakeOver(now, n) || p.failsOnlyChecks(n) })
	anyOwner := false
	p.needsWitness = false
	for _, n := range p.nodes {
		anyOwner = anyOwner || p.table.Roster[n.ref].IsOpen() && !n.hasFailedForGood()
		p.needsWitness = p.needsWitness || n.listed && n.via == nil && n.outage.NeedsWitness()
	}
	p.stranded = !anyOwner
}

// survey updates others with the nodes for which chosen returns true.
func (p *pool) survey(now mono.Time, others *outage.Others, chosen func(*node) bool) {
	var respondedAt mono.Time
	present, allSilent := false, true
	for _, n := range p.nodes {
		if chosen(n) {
			present = true
			allSilent = allSilent && n.via == nil && n.outage.IsSilent(now)
			respondedAt = max(respondedAt, p.respondedAt(now, n))
		}
	}
	others.Update(now, present, allSilent, respondedAt)
}

// othersOf returns the nodes that could take over from n. A node that fails only its checks is better than one
// that is down, but not than one that fails them too.
func (p *pool) othersOf(n *node) *outage.Others {
	isDown := n.outage.IsDown()
	if p.hasOwners() { // as in canTakeOver
		isDown = n.outage.IsDownForAll()
	}
	if isDown && p.working != nil {
		return p.working
	}
	return &p.others
}

// failsOnlyChecks reports whether n rejects its checks, but serves its clients.
func (p *pool) failsOnlyChecks(n *node) bool {
	switch {
	case !n.listed || !p.table.Roster[n.ref].IsOpen():
		return false
	case p.hasOwners():
		return n.rooms == outage.RoomsServed && n.outage.RespondsToSome()
	}
	return n.outage.FailedOnlyCheckAt() != 0 && !p.isBarred(n)
}

// hasFailedForGood reports whether n has lost its keys, or would have if another node could take them.
func (n *node) hasFailedForGood() bool { return n.dead || n.rooms == outage.RoomsStranded }

// canTakeOver reports whether n could take the sessions or rooms of another node. For rooms, all balancers must
// come to the same result, so their agreement counts instead of this balancer's own findings.
func (p *pool) canTakeOver(now mono.Time, n *node) bool {
	isOpen := n.listed && p.table.Roster[n.ref].IsOpen()
	unproven := p.awaitsCheck(n) || n.health.State == core.Checking && n.outage.IsSilent(now)
	switch {
	case !isOpen || n.dead || unproven:
		return false
	case p.hasOwners():
		return !n.outage.HasFailedForAll()
	}
	return n.via != nil || n.health.State != core.Unhealthy && !n.outage.KeepsFailing(now)
}

// respondedAt returns when n was last known to be reachable, or 0 if it is silent.
func (p *pool) respondedAt(now mono.Time, n *node) mono.Time {
	switch {
	case n.via != nil:
		return now
	case n.outage.IsSilent(now):
		return 0
	case p.healthSettings(n).Kind == core.HealthNone:
		return now // only the requests of the silent node may be there to find out
	}
	return max(n.outage.PassedAt(), n.outage.FailedOnlyCheckAt(), n.live.LastData.Load())
}
