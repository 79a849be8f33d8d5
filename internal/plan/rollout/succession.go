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
	isTaken := func(v place.Vacancy) bool { return is[v.Node].open || gains.findHeirs(t, &v) }
	return place.Succession{Vacancies: slices.DeleteFunc(all, isTaken)}
}
