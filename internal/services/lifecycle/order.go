package lifecycle

import (
	"cmp"
	"slices"

	"roost/internal/core"
)

// Order decides which deployments may proceed:
//
//  1. A service waits for the first attempt of the services that it depends on, so that its new version
//     meets theirs. It proceeds even if that attempt fails.
//  2. The members of a group that overlaps go one at a time. Those that are not serving go last, so that
//     they get only a version that has started elsewhere. Other groups go all at once.
//  3. A failure ends the attempts of the whole group, and all its members try again at the same time.

// Member is the state of one service's Deployment. A service that is in no group forms its own.
type Member struct {
	ID, Group core.ServiceID
	DependsOn []core.ServiceID
	Phase     Phase
	Overlaps  bool
	Serves    bool
	Restarts  bool // its clients wait for a start, which has neither failed nor become overdue
	Setback
}

// Member returns the input for Order.
func (d *Deployment) Member(all Instances) Member {
	current, _ := all.Machines()
	s, first := &d.Service, current[0]
	starts := first.State == Starting && !first.Late || first.AwaitsTurn
	return Member{ID: s.ID, Group: cmp.Or(s.Group, s.ID), DependsOn: s.DependsOn, Phase: d.Phase, Setback: d.Setback,
		Overlaps: d.overlaps(first), Serves: first.Serves(), Restarts: first.isStopping() || starts && first.Problem == ""}
}

// Follow applies a decision of Order that was based on was, unless the deployment has moved on since.
func (d *Deployment) Follow(all Instances, was, next Member) {
	if d.Phase != was.Phase || next.Phase == was.Phase {
		return
	}
	d.enter(all, next.Phase)
	d.Setback = next.Setback
	d.Doubted = d.Doubted || next.Phase == RolledBack
}

// Order returns the members with their next phases. It must be called again when a phase has changed,
// soon if a member is still Queued, and at the RetryAt of one that is RolledBack.
func Order(now int64, all []Member) []Member {
	next := slices.Clone(all)
	groups := map[core.ServiceID][]*Member{}
	deps := dependencies{members: map[core.ServiceID]*Member{}, found: map[core.ServiceID]unrest{}}
	for i := range next {
		m := &next[i]
		if m.Phase == RolledBack && now >= m.RetryAt {
			m.Phase = Queued
		}
		groups[m.Group] = append(groups[m.Group], m)
		deps.members[m.ID] = &all[i]
	}
	for i := range next {
		if group := groups[next[i].Group]; group[0] == &next[i] {
			orderGroup(group, deps)
		}
	}
	return next
}

func orderGroup(group []*Member, deps dependencies) {
	queued := inPhase(group, Queued)
	rollBack := func(cause *Member) {
		for _, m := range slices.Concat(queued, inPhase(group, Failing)) {
			m.Phase = RolledBack
			m.Setback = cause.Setback
		}
	}
	switch failing, keptOld := inPhase(group, Failing), firstServing(inPhase(group, RolledBack)); {
	case len(failing) > 0:
		rollBack(failing[0])
	case len(queued) == 0 || deps.holdUp(queued[0]):
	case !queued[0].Overlaps:
		for _, m := range queued {
			m.Phase = Replacing
		}
	case len(inPhase(group, Replacing)) > 0:
	case firstServing(queued) != nil:
		firstServing(queued).Phase = Replacing
	case keptOld != nil:
		rollBack(keptOld)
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

// unrest describes a service and all that it depends on. The highest value among them counts.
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
	found   map[core.ServiceID]unrest
}

// holdUp reports whether a deployment must wait for the service's dependencies. A service that stops first
// does not wait for their restart, because its own open connections would delay that.
func (d dependencies) holdUp(m *Member) bool {
	below := d.below(m)
	return below == deploying || below == restarting && m.Overlaps
}

// below returns the highest unrest of the services that m depends on, directly or not.
func (d dependencies) below(m *Member) (highest unrest) {
	if known, ok := d.found[m.ID]; ok {
		return known
	}
	d.found[m.ID] = visiting
	for _, id := range m.DependsOn {
		if other := d.members[id]; other != nil && d.found[id] != visiting { // an agent's files may have a cycle
			highest = max(highest, other.unrest(), d.below(other))
		}
	}
	d.found[m.ID] = highest
	return highest
}

func (m *Member) unrest() unrest {
	switch {
	case m.Phase != Deployed && m.Problem == "":
		return deploying
	case m.Restarts:
		return restarting
	}
	return settled
}
