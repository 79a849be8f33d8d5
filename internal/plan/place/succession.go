package place

import (
	"slices"

	"roost/internal/core"
)

// Succession restricts a table to the moves that the replacement of nodes requires. No open node loses a slot of its own:
//
//  1. A node that returns gets its vacancy back.
//  2. Each other open node without slots takes the oldest vacancy, including those of the nodes that leave now. If there
//     is none, it stays without slots, and gets only the keys of nodes that fail.
//  3. The remaining slots of removed nodes are lent to the nodes that have slots.
//
// It does not apply to a table that changes a node's weight, nor if one node would keep all keys beside a new one.
type Succession struct {
	Vacancies []Vacancy // of earlier tables, oldest first
}

func (d *draft) succeed(prev *core.Table, s *Succession) {
	var vacancies []Vacancy
	for _, v := range slices.Concat(s.Vacancies, Vacated(prev, d.roster, s.Vacancies)) {
		ref := slices.IndexFunc(d.roster, func(n core.RosterNode) bool { return n.ID == v.Node && n.IsOpen() })
		if ref < 0 {
			vacancies = append(vacancies, v)
		} else {
			d.takeVacancy(core.NodeRef(ref), &v)
		}
	}
	for ref := range d.roster {
		if len(vacancies) > 0 && d.lacksSlots(core.NodeRef(ref)) {
			d.takeVacancy(core.NodeRef(ref), &vacancies[0])
			vacancies = vacancies[1:]
		}
	}
	for i := range vacancies {
		d.lend(prev, &vacancies[i])
	}
	if d.servingNodes() == 1 && d.hasEmptyNode() {
		d.rebalance(prev)
		return
	}
	d.setLimits(func(ref core.NodeRef) bool { return d.slots[ref] > 0 })
	d.assignHomeless()
}

func (d *draft) takeVacancy(ref core.NodeRef, v *Vacancy) {
	for slot := range v.Slots(d.bits) {
		if d.homes[slot] != ref {
			d.changeHome(slot, ref)
		}
	}
}

func (d *draft) lacksSlots(ref core.NodeRef) bool { return d.roster[ref].IsOpen() && d.slots[ref] == 0 }

func (d *draft) servingNodes() (n int) {
	for ref := range d.roster {
		if d.roster[ref].IsOpen() && d.slots[ref] > 0 {
			n++
		}
	}
	return n
}

func (d *draft) hasEmptyNode() bool {
	return slices.ContainsFunc(d.nodes, func(c candidate) bool { return d.lacksSlots(c.ref) })
}

// reweighs reports whether a node of prev stays in t with another weight.
func reweighs(prev, t *core.Table, changed []core.NodeRef) bool {
	return slices.ContainsFunc(changed, func(ref core.NodeRef) bool {
		return int(ref) < len(prev.Roster) && prev.Roster[ref].Weight > 0 && t.Roster[ref].Weight > 0
	})
}
