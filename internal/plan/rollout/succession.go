package rollout

import (
	"slices"

	"roost/internal/core"
	"roost/internal/plan/place"
)

// NextSuccession returns the vacancies that are open after table t has followed prev, which may be nil. Unlike those of
// a State, they last until some node takes them.
func NextSuccession(s place.Succession, prev, t *core.Table) place.Succession {
	switch {
	case prev == nil || prev.Hash != t.Hash || prev.SlotBits > t.SlotBits:
		return place.Succession{}
	case prev == t, len(s.Vacancies) == 0 && slices.Equal(prev.Roster, t.Roster):
		return s
	}
	was, is := standings(prev), standings(t)
	gains := Gains{}
	for id, n := range is {
		if n.hasSlots && !was[id].hasSlots {
			gains[id] = false
		}
	}
	all := slices.Concat(s.Vacancies, place.Vacated(prev, t.Roster, s.Vacancies))
	for _, v := range all {
		delete(gains, v.Node) // it has returned to its own
	}
	// The first node of an emptied pool gets all slots, but fills only one vacancy, and stands in for the others.
	fillable := len(gains)
	if slices.ContainsFunc(prev.Roster, func(n core.RosterNode) bool { return n.IsOpen() }) {
		fillable = len(all)
	}
	var next place.Succession
	for _, v := range all {
		switch {
		case is[v.Node].open:
		case fillable > 0 && gains.findHeirs(t, &v):
			fillable--
		default:
			next.Vacancies = append(next.Vacancies, v)
		}
	}
	return next
}
