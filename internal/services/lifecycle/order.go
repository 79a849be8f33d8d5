package lifecycle

import (
	"cmp"
	"slices"
	"time"

	"roost/internal/core"
)

// Order decides which deployments may proceed:
//
//  1. A running service waits until new connections to its dependencies reach their new versions. It
//     proceeds if their first attempt fails, or is overdue.
//  2. The members of a group that overlaps go one at a time. Those that are not serving go last, so that
//     they get only a version that has started elsewhere. Other groups go all at once.
//  3. A failure ends the attempts of the whole group, and all its members try again at the same time.
//  4. The first failure does not count if a dependency was restarting. The next attempt follows that restart.

// restartWait limits how long the attempt after an excused failure waits for a dependency's restart (rule 4), because
// dependencies that take turns may restart all the time.
const restartWait = 30 * time.Second

// Member is the state of one service's Deployment. A service that is in no group forms its own.
type Member struct {
	ID, Group core.ServiceID
	DependsOn []core.ServiceID
	Phase     Phase
	Overlaps  bool
	Serves    bool
	Overdue   bool // its successor has not got ready in the usual time
	Restarts  bool // its clients wait for a start, which has neither failed nor become overdue
	Setback
}

// Member returns the input for Order.
func (d *Deployment) Member(all Instances) Member {
	current, successor := all.Machines()
	s := &d.Service
	first := current[0]
	starts := (first.State == Starting && !first.Late) || first.AwaitsTurn
	return Member{ID: s.ID, Group: cmp.Or(s.Group, s.ID), DependsOn: s.DependsOn, Phase: d.Phase, Setback: d.Setback,
		Overlaps: d.overlaps(first), Serves: first.Serves(), Restarts: first.IsStopping() || (starts && first.Problem == ""),
		Overdue: successor != nil && successor.Late}
}

// AwaitsRetry reports whether another attempt follows at RetryAt.
func (m *Member) AwaitsRetry() bool { return m.Phase == RolledBack && !m.Final }

// Follow applies a decision of Order that was based on was, unless the deployment has moved on since.
func (d *Deployment) Follow(all Instances, was, next Member) {
	if d.Phase != was.Phase || next.Phase == was.Phase {
		return
	}
	d.enter(all, next.Phase)
	d.Setback = next.Setback
	d.HasFailed = d.HasFailed || next.Phase == RolledBack
	if d.Final {
		markStale(all, false)
	}
}

// Order returns the members with their next phases. It must be called again when a phase has changed,
// soon if a member is still Queued, and at the RetryAt of each member that AwaitsRetry.
func Order(now int64, all []Member) []Member {
	next := slices.Clone(all)
	groups := map[core.ServiceID][]*Member{}
	deps := dependencies{members: map[core.ServiceID]*Member{}, overdue: map[core.ServiceID]bool{}, found: map[core.ServiceID]unrest{}}
	for i := range next {
		m := &next[i]
		if m.AwaitsRetry() && now >= m.RetryAt {
			m.Phase = Queued
		}
		groups[m.Group] = append(groups[m.Group], m)
		deps.members[m.ID] = &all[i]
		deps.overdue[m.Group] = deps.overdue[m.Group] || m.Overdue
	}
	for i := range next {
		if group := groups[next[i].Group]; group[0] == &next[i] {
			orderGroup(now, group, deps)
		}
	}
	return next
}

// orderGroup sets the next phases of one group's members. A failure ends the attempts of the whole group (rules 3 and 4).
// Otherwise the queued members proceed once the dependencies allow it, and one at a time if versions overlap (rules 1 and 2).
func orderGroup(now int64, group []*Member, deps dependencies) {
	queued := inPhase(group, Queued)
	endAttempts := func(next Phase, s Setback) {
		for _, m := range slices.Concat(queued, inPhase(group, Failing)) {
			m.Phase = next
			m.Setback = s
		}
	}
	switch failing, keptOld := inPhase(group, Failing), firstServing(inPhase(group, RolledBack)); {
	case len(failing) > 0 && deps.excuse(failing[0]):
		endAttempts(Queued, Setback{Excused: true, RetryAt: now + int64(restartWait)})
	case len(failing) > 0:
		endAttempts(RolledBack, failing[0].Setback)
	case len(queued) == 0:
	case firstServing(group) != nil && deps.holdUp(now, queued[0]):
	case !queued[0].Overlaps:
		for _, m := range queued {
			m.Phase = Replacing
		}
	case len(inPhase(group, Replacing)) > 0:
	case firstServing(queued) != nil:
		firstServing(queued).Phase = Replacing
	case keptOld != nil:
		endAttempts(RolledBack, keptOld.Setback)
	default:
		queued[0].Phase = Replacing
	}
}

func inPhase(group []*Member, p Phase) []*Member {
	return slices.DeleteFunc(slices.Clone(group), func(m *Member) bool { return m.Phase != p })
}

func firstServing(members []*Member) *Member {
	if at := slices.IndexFunc(members, func(m *Member) bool { return m.Serves }); at >= 0 {
		return members[at]
	}
	return nil
}

// unrest describes whether a service is restarting or deploying. For several dependencies, the highest value counts.
type unrest uint8

const (
	settled    unrest = iota
	restarting        // a new connection waits, and then reaches the new version
	deploying         // a new connection may still reach the old version
	visiting          // not known yet
)

// dependencies finds the unrest below each service.
type dependencies struct {
	members map[core.ServiceID]*Member
	overdue map[core.ServiceID]bool // by group
	found   map[core.ServiceID]unrest
}

// holdUp reports whether a deployment must wait for the service's dependencies. It waits for a dependency's restart only
// after an excused failure. The first attempt does not wait, because the old version may be unable to work after that restart.
func (d dependencies) holdUp(now int64, m *Member) bool {
	below := d.below(m)
	awaitsRestart := m.Excused && now < m.RetryAt
	return below == deploying || (below == restarting && awaitsRestart)
}

// excuse reports whether the failure of a successor may be due to a dependency, and so does not count.
func (d dependencies) excuse(m *Member) bool {
	return m.Attempts == 1 && !m.Excused && d.below(m) == restarting
}

// below returns the highest unrest of the services that m depends on, directly or not.
func (d dependencies) below(m *Member) (highest unrest) {
	if known, ok := d.found[m.ID]; ok {
		return known
	}
	d.found[m.ID] = visiting
	for _, id := range m.DependsOn {
		if other := d.members[id]; other != nil && d.found[id] != visiting { // an agent's files may have a cycle
			highest = max(highest, d.unrestOf(other), d.below(other))
		}
	}
	d.found[m.ID] = highest
	return highest
}

// unrestOf returns the unrest of m alone. A deployment that has failed or is overdue does not count as deploying, so that
// the services that depend on m can proceed (rule 1).
func (d dependencies) unrestOf(m *Member) unrest {
	switch {
	case m.Phase != Deployed && m.Problem == "" && !d.overdue[m.Group]:
		return deploying
	case m.Restarts:
		return restarting
	}
	return settled
}
