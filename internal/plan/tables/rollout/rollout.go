// Package rollout recognizes from a pool's successive tables that its nodes are being replaced.
//
// A node that joins waits for a moment without slots, and inherits those of a node that leaves
// meanwhile. A node that leaves without an heir is remembered as a vacancy, and gets its slots back if
// it returns. Package place moves the slots.
//
// Every balancer follows the tables, so a new leader continues a rollout. Nothing is stored: after a
// restart, waiting nodes get their shares.
package rollout

import (
	"cmp"
	"maps"
	"math"
	"slices"
	"time"

	"roost/internal/core"
	"roost/internal/core/mono"
	"roost/internal/plan/tables/place"
)

const (
	// hold is how long a node waits once it is ready. Kubernetes and scripts stop the next node within
	// a second.
	hold = 3 * time.Second
	// maxGap is how long after a join more nodes may be expected to join. When a newcomer leaves, only the nodes that
	// joined after it, and within the last maxGap, remain newcomers.
	maxGap = time.Minute
	// window is how long a departure is remembered. It covers the restart of a slow server.
	window = 10 * time.Minute
	// newFor is how long after the last join nodes count as newcomers. A drain of sessions can take an hour.
	newFor = 2 * time.Hour
)

// State is the recent history of one pool. It is immutable, and the zero value is empty.
type State struct {
	table     *core.Table
	waiting   map[core.NodeID]mono.Time // open nodes without slots, with the time of their join
	vacancies []vacancy                 // oldest first

	newcomers map[core.NodeID]mono.Time // nodes that have joined lately, with the time of their join
	leavers   map[core.NodeID]mono.Time // nodes that have left lately, with the time of their departure
	lastJoin  mono.Time
	settled   map[core.NodeID]bool // newcomers that already have their sessions
}

type vacancy struct {
	place.Vacancy
	at   mono.Time
	lent bool // other nodes hold the slots, and their shares may be uneven until the vacancy ends
}

// Gains lists the nodes that got their first slots in a table. The value is true for an heir.
type Gains map[core.NodeID]bool

// standing is a node's state in a table. owed means that the node is entitled to at least one slot. It is false if the
// node's weight is too small for a slot, or if the table places by name.
type standing struct{ open, hasSlots, owed bool }

func standings(t *core.Table) map[core.NodeID]standing {
	hasSlots := make([]bool, len(t.Roster))
	for slot := range uint32(t.Slots()) {
		if home := t.Row(slot)[0]; home != core.NoNode {
			hasSlots[home] = true
		}
	}
	var weights uint64
	for ref, n := range t.Roster {
		if n.IsOpen() || hasSlots[ref] { // package place gives a share to no other node
			weights += uint64(n.Weight)
		}
	}
	all := make(map[core.NodeID]standing, len(t.Roster))
	for ref, n := range t.Roster {
		owed := !t.PlacesByName() && uint64(n.Weight)*uint64(t.Slots()) >= weights
		all[n.ID] = standing{n.IsOpen(), hasSlots[ref], owed}
	}
	return all
}

// Next returns the state after table t has taken effect. Nodes that join before the pool is in use are
// no newcomers.
func (s State) Next(t *core.Table, inUse bool, now mono.Time) (State, Gains) {
	prev := s.table
	if prev == nil || prev.Hash != t.Hash || prev.SlotBits > t.SlotBits || t.Policy.Owner != core.Shared {
		return State{table: t}, nil
	}
	was := standings(prev)
	is := standings(t)
	next := State{table: t, waiting: map[core.NodeID]mono.Time{}}
	if inUse {
		next.trackNewcomers(&s, was, is, now)
	}
	gains := Gains{}
	for id, n := range is {
		joinedAt, waited := s.waiting[id]
		switch {
		case !n.open:
		case n.hasSlots && !was[id].hasSlots:
			gains[id] = false
		case n.hasSlots || !n.owed:
		case waited:
			next.waiting[id] = joinedAt
		case !was[id].open:
			next.waiting[id] = now
		}
	}
	for _, v := range s.Expire(now).vacancies {
		if is[v.Node].open {
			gains.findHeirs(t, &v.Vacancy)
		} else {
			next.vacancies = append(next.vacancies, vacancy{v.Vacancy, v.at, !is[v.Node].hasSlots})
		}
	}
	for _, v := range place.Vacated(prev, t.Roster, s.open(now)) {
		if !gains.findHeirs(t, &v) {
			next.vacancies = append(next.vacancies, vacancy{v, now, !is[v.Node].hasSlots})
		}
	}
	return next, gains
}

// findHeirs reports whether most slots of a vacancy have gone to nodes that had no slots. If so, it marks those nodes as heirs.
func (g Gains) findHeirs(t *core.Table, v *place.Vacancy) bool {
	var heirs []core.NodeID
	others := 0
	for slot := range v.Slots(t.SlotBits) {
		others++
		if home := t.Row(slot)[0]; home != core.NoNode {
			if _, gained := g[t.Roster[home].ID]; gained {
				heirs = append(heirs, t.Roster[home].ID)
				others--
			}
		}
	}
	if len(heirs) <= others {
		return false
	}
	for _, id := range heirs {
		g[id] = true
	}
	return true
}

// trackNewcomers adds the nodes that have joined or left. When a newcomer leaves, the next rollout has
// begun, and the nodes of the previous rollout are forgotten.
func (s *State) trackNewcomers(last *State, was, is map[core.NodeID]standing, now mono.Time) {
	s.newcomers = map[core.NodeID]mono.Time{}
	s.leavers = map[core.NodeID]mono.Time{}
	s.lastJoin = last.lastJoin
	if now.Sub(last.lastJoin) < newFor {
		maps.Copy(s.newcomers, last.newcomers)
	}
	maps.Copy(s.leavers, last.leavers)
	oldUntil := mono.Time(math.MinInt64)
	for id, at := range last.newcomers {
		if !is[id].open {
			oldUntil = max(oldUntil, at, now.Add(-maxGap))
		}
	}
	maps.DeleteFunc(s.newcomers, func(_ core.NodeID, at mono.Time) bool { return at <= oldUntil })
	maps.DeleteFunc(s.leavers, func(_ core.NodeID, at mono.Time) bool { return at <= max(oldUntil, now.Add(-window)) })
	for id, n := range is {
		if n.open && !was[id].open {
			s.newcomers[id] = now
			s.lastJoin = now
		}
	}
	for id, n := range was {
		if n.open && !is[id].open {
			s.leavers[id] = now
		}
	}
}

// Settle returns the state in which a lone newcomer adopts no sessions if it already has more than half of its share,
// because the sessions of a departing node would overfill it. The state is unchanged while a rollout seems to be under way.
// Call Settle after Next.
//
// count returns the sessions that each node has served lately. Only the time since the last join counts, because
// a node that has restarted under its name has lost its earlier sessions.
func (s State) Settle(count func(within time.Duration) map[core.NodeID]int, now mono.Time) State {
	if len(s.newcomers) == 0 || s.isUnderWay(now) {
		return s
	}
	sessions := count(now.Sub(s.lastJoin))
	var all, weights float64
	for _, n := range s.table.Roster {
		if n.IsOpen() {
			all += float64(sessions[n.ID])
			weights += float64(n.Weight)
		}
	}
	s.settled = map[core.NodeID]bool{}
	for _, n := range s.table.Roster {
		s.settled[n.ID] = float64(sessions[n.ID]) > all*float64(n.Weight)/weights/2
	}
	return s
}

// isUnderWay reports whether the joins so far look like a rollout, rather than like the restart or the addition of one
// node. An unclear case counts as a rollout: an uneven pool recovers, but a session that moves twice is lost twice.
func (s *State) isUnderWay(now mono.Time) bool {
	sinceJoin := now.Sub(s.lastJoin)
	moreMayJoin := sinceJoin < maxGap
	replacesTheLeaver := len(s.leavers) == 1 && sinceJoin < window
	return len(s.newcomers) > 1 || moreMayJoin || replacesTheLeaver
}

// IsNewcomer reports whether a node should get the sessions and conversations of nodes that leave.
// It is false for all nodes while more than twice as many have left as joined.
func (s *State) IsNewcomer(id core.NodeID) bool {
	_, ok := s.newcomers[id]
	return ok && !s.settled[id] && len(s.leavers) <= 2*len(s.newcomers)
}

// IsWaiting reports whether a node has joined, and has yet to get its slots.
func (s *State) IsWaiting(id core.NodeID) bool {
	_, ok := s.waiting[id]
	return ok
}

func (s *State) open(now mono.Time) (all []place.Vacancy) {
	for _, v := range s.Expire(now).vacancies {
		all = append(all, v.Vacancy)
	}
	return all
}

// Handover returns the input for the table after prev. It reserves the nodes that are still waiting,
// and returns when the first reservation or vacancy ends, or 0. readyAt returns since when a node has
// been healthy, or now if it is not.
func (s *State) Handover(prev *core.Table, readyAt func(core.NodeID) mono.Time, now mono.Time) (h *place.Handover, due mono.Time) {
	if prev == nil || s.table == nil || s.table.Digest != prev.Digest {
		return nil, 0
	}
	if prev.PlacesByName() { // no node waits or inherits there
		return nil, 0
	}
	h = &place.Handover{Vacancies: s.open(now)}
	if i := slices.IndexFunc(s.vacancies, func(v vacancy) bool { return v.lent && now.Sub(v.at) < window }); i >= 0 {
		due = s.vacancies[i].at.Add(window)
	}
	for id, joinedAt := range s.waiting {
		if end := min(max(joinedAt, readyAt(id)), joinedAt.Add(window)).Add(hold); now < end {
			h.Reserved = append(h.Reserved, id)
			due = min(cmp.Or(due, end), end)
		}
	}
	slices.SortFunc(h.Reserved, func(a, b core.NodeID) int { return cmp.Or(cmp.Compare(readyAt(a), readyAt(b)), cmp.Compare(a, b)) })
	return h, due
}

// IsDue reports whether a reservation or a vacancy has ended, so that the table must be built again. h is
// the result of Handover.
func (s *State) IsDue(h *place.Handover) bool {
	return h != nil && (len(h.Reserved) < len(s.waiting) || len(h.Vacancies) < len(s.vacancies))
}

// Expire returns the state without the vacancies that have ended.
func (s State) Expire(now mono.Time) State {
	for len(s.vacancies) > 0 && now.Sub(s.vacancies[0].at) >= window {
		s.vacancies = s.vacancies[1:]
	}
	return s
}
