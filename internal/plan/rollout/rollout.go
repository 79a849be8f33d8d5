// Package rollout recognizes from a pool's successive tables that its nodes are being replaced.
//
// A node that joins is reserved for a moment: it gets no slots, in case another node is about to
// leave. A node that leaves is remembered as a vacancy, in case another is about to join. Package
// place gives vacancies to newcomers. If a node leaves too late for that, the next newcomers wait
// longer, so a slow rollout moves extra keys only in its first step.
//
// Every balancer follows the tables, so a new leader continues a rollout. Nothing is stored: after a
// restart, reserved nodes get their shares.
package rollout

import (
	"cmp"
	"maps"
	"math"
	"slices"
	"time"

	"roost/internal/core"
	"roost/internal/plan/place"
)

const (
	// firstHold is how long a node is reserved once it is ready. Kubernetes and scripts stop the next
	// node within a second.
	firstHold = int64(3 * time.Second)
	// maxGap is the longest time from a join to a departure that counts as a replacement. A longer one
	// would mistake autoscaling for a rollout.
	maxGap = int64(time.Minute)
	// window is how long vacancies and a longer hold last. It covers the start of a slow server.
	window = int64(10 * time.Minute)
	// newFor is how long after the last join nodes count as newcomers. A drain of sessions can take an hour.
	newFor = int64(2 * time.Hour)
)

// State is the recent history of one pool. It is immutable, and the zero value is empty.
type State struct {
	table     *core.Table
	waiting   map[core.NodeID]int64 // open nodes without slots, with the time of their join
	vacancies []vacancy             // oldest first
	unmatched []int64               // join times of nodes that have waited in vain
	hold      int64                 // added to firstHold until holdUntil
	holdUntil int64

	newcomers map[core.NodeID]int64 // by time of their join
	lastJoin  int64
}

type vacancy struct {
	place.Vacancy
	at   int64
	lent bool // other nodes hold its slots, and may be uneven until it ends
}

// Gains lists the nodes that got their first slots in a table. The value is true for an heir.
type Gains map[core.NodeID]bool

// standing is a node's part in a table.
type standing struct{ open, hasSlots bool }

func standings(t *core.Table) map[core.NodeID]standing {
	hasSlots := make([]bool, len(t.Roster))
	for slot := range uint32(t.Slots()) {
		if home := t.Row(slot)[0]; home != core.NoNode {
			hasSlots[home] = true
		}
	}
	all := make(map[core.NodeID]standing, len(t.Roster))
	for ref, n := range t.Roster {
		all[n.ID] = standing{place.IsOpen(&n), hasSlots[ref]}
	}
	return all
}

// Next returns the state after table t has taken effect. Nodes that join before the pool is in use are
// no newcomers.
func (s State) Next(t *core.Table, inUse bool, now int64) (State, Gains) {
	prev := s.table
	if prev == nil || prev.Hash != t.Hash || prev.SlotBits > t.SlotBits || t.Policy.Owner != core.Shared {
		return State{table: t}, nil
	}
	was := standings(prev)
	is := standings(t)
	next := State{table: t, hold: s.hold, holdUntil: s.holdUntil, waiting: map[core.NodeID]int64{}}
	if inUse {
		next.trackNewcomers(&s, was, is, now)
	}
	gains := Gains{}
	for id, n := range is {
		joinedAt, waited := s.waiting[id]
		switch {
		case n.open && n.hasSlots && !was[id].hasSlots:
			gains[id] = false
		case n.open && !n.hasSlots && waited:
			next.waiting[id] = joinedAt
		case n.open && !n.hasSlots && !was[id].open:
			next.waiting[id] = now
		}
	}
	next.unmatched = slices.DeleteFunc(slices.Clone(s.unmatched), func(at int64) bool { return now-at > maxGap })
	for _, v := range s.vacancies {
		if now-v.at < window && !next.findHeir(&v.Vacancy, gains, now) && !is[v.Node].open {
			next.vacancies = append(next.vacancies, vacancy{v.Vacancy, v.at, !is[v.Node].hasSlots})
		}
	}
	for _, v := range place.Vacated(prev, t.Roster, s.open(now)) {
		switch {
		case next.findHeir(&v, gains, now):
		case len(next.unmatched) > 0: // its replacement has already taken a share
			next.hold = (now - next.unmatched[0]) * 3 / 2
			next.holdUntil = now + window
			next.unmatched = next.unmatched[1:]
		default:
			next.vacancies = append(next.vacancies, vacancy{v, now, !is[v.Node].hasSlots})
		}
	}
	for id, isHeir := range gains {
		if joinedAt, waited := s.waiting[id]; waited && !isHeir {
			next.unmatched = append(next.unmatched, joinedAt)
		}
	}
	slices.Sort(next.unmatched)
	return next, gains
}

// findHeir reports whether most slots of a vacancy have gone to nodes that had none, and marks those.
func (s *State) findHeir(v *place.Vacancy, gains Gains, now int64) bool {
	var heirs []core.NodeID
	others := 0
	for slot := range v.Slots(s.table.SlotBits) {
		others++
		if home := s.table.Row(slot)[0]; home != core.NoNode {
			if _, gained := gains[s.table.Roster[home].ID]; gained {
				heirs = append(heirs, s.table.Roster[home].ID)
				others--
			}
		}
	}
	if len(heirs) <= others {
		return false
	}
	for _, id := range heirs {
		gains[id] = true
	}
	if now < s.holdUntil {
		s.holdUntil = now + window // the rollout goes on
	}
	return true
}

// trackNewcomers adds the nodes that have joined. When a newcomer leaves, the next rollout has begun,
// and those of the last one are old.
func (s *State) trackNewcomers(last *State, was, is map[core.NodeID]standing, now int64) {
	s.newcomers = map[core.NodeID]int64{}
	s.lastJoin = last.lastJoin
	if now-last.lastJoin < newFor {
		maps.Copy(s.newcomers, last.newcomers)
	}
	oldUntil := int64(math.MinInt64)
	for id, at := range last.newcomers {
		if !is[id].open {
			oldUntil = max(oldUntil, at, now-maxGap)
		}
	}
	maps.DeleteFunc(s.newcomers, func(_ core.NodeID, at int64) bool { return at <= oldUntil })
	for id, n := range is {
		if n.open && !was[id].open {
			s.newcomers[id] = now
			s.lastJoin = now
		}
	}
}

// IsNewcomer reports whether a node should get the sessions and conversations of nodes that leave.
// None should while far more nodes have left than joined.
func (s *State) IsNewcomer(id core.NodeID) bool {
	_, ok := s.newcomers[id]
	return ok && len(s.vacancies) <= len(s.newcomers)
}

func (s *State) open(now int64) (all []place.Vacancy) {
	for _, v := range s.vacancies {
		if now-v.at < window {
			all = append(all, v.Vacancy)
		}
	}
	return all
}

// Handover returns the input for the table after prev. It reserves the nodes that are still waiting,
// and returns when the first reservation or vacancy ends, or 0. readyAt returns since when a node has
// been healthy, or now if it is not.
func (s *State) Handover(prev *core.Table, readyAt func(core.NodeID) int64, now int64) (h *place.Handover, due int64) {
	if prev == nil || s.table == nil || s.table.Digest != prev.Digest {
		return nil, 0
	}
	h = &place.Handover{Vacancies: s.open(now)}
	if i := slices.IndexFunc(s.vacancies, func(v vacancy) bool { return v.lent && now-v.at < window }); i >= 0 {
		due = s.vacancies[i].at + window
	}
	hold := firstHold
	if now < s.holdUntil {
		hold += s.hold
	}
	for id, joinedAt := range s.waiting {
		if end := min(max(joinedAt, readyAt(id)), joinedAt+window) + hold; now < end {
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
func (s State) Expire(now int64) State {
	for len(s.vacancies) > 0 && now-s.vacancies[0].at >= window {
		s.vacancies = s.vacancies[1:]
	}
	return s
}
