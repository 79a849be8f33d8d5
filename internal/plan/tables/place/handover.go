package place

import (
	"iter"
	"slices"

	"roost/internal/core"
)

// Handover lets the nodes that join a pool inherit the slots of those that leave it, so that a
// rollout moves each key once. A slot's previous home also becomes its second home, and so keeps the
// keys that a warming node does not admit yet.
type Handover struct {
	// Vacancies holds the slots of nodes that left in earlier tables. Only the node that left can get its vacancy back:
	// a newcomer that took the vacancy would have no room for the slots of the next node to leave.
	Vacancies []Vacancy
	// Reserved lists nodes that have no slots, and get slots only by inheriting them. They inherit in this order.
	Reserved []core.NodeID
	// ReservesNew also reserves the nodes that join now.
	ReservesNew bool
}

// Vacancy holds the slots that a node had when it was drained or removed.
type Vacancy struct {
	Node   core.NodeID
	Weight uint32
	slots  []uint32
	bits   uint8
}

// Slots yields the vacancy's slots in a table with the given SlotBits.
func (v *Vacancy) Slots(bits uint8) iter.Seq[uint32] {
	return func(yield func(uint32) bool) {
		for _, slot := range v.slots {
			for s := slot << (bits - v.bits); s < (slot+1)<<(bits-v.bits); s++ {
				if !yield(s) {
					return
				}
			}
		}
	}
}

// Vacated returns the vacancies of the nodes that are open in prev, but not in roster. They exclude
// slots that such a node only held for one of the earlier vacancies.
func Vacated(prev *core.Table, roster []core.RosterNode, earlier []Vacancy) (out []Vacancy) {
	open := make(map[core.NodeID]bool, len(roster))
	for i := range roster {
		open[roster[i].ID] = roster[i].IsOpen()
	}
	place := make([]int, len(prev.Roster)) // by NodeRef: 1-based index into out
	for ref, n := range prev.Roster {
		if n.IsOpen() && !open[n.ID] {
			out = append(out, Vacancy{Node: n.ID, Weight: n.Weight, bits: prev.SlotBits})
			place[ref] = len(out)
		}
	}
	if len(out) == 0 {
		return nil
	}
	lent := make([]bool, prev.Slots())
	for _, v := range earlier {
		for slot := range v.Slots(prev.SlotBits) {
			lent[slot] = true
		}
	}
	for slot := range uint32(prev.Slots()) {
		if at := place[prev.Row(slot)[0]]; at > 0 && !lent[slot] {
			out[at-1].slots = append(out[at-1].slots, slot)
		}
	}
	return slices.DeleteFunc(out, func(v Vacancy) bool { return len(v.slots) == 0 })
}

// handOver gives each returning node its vacancy back, and passes the slots of each node that leaves now to an open
// node without slots. It marks the nodes to which rebalance must give no further slots.
func (d *draft) handOver(prev *core.Table, h *Handover) {
	d.keepsSecond = true
	refs := make(map[core.NodeID]core.NodeRef, len(d.nodes))
	serving := false // an open node has slots
	for _, c := range d.nodes {
		if n := &d.roster[c.ref]; n.IsOpen() {
			refs[n.ID] = c.ref
			serving = serving || d.slots[c.ref] > 0
		}
	}
	var heirs []core.NodeRef
	for _, id := range h.Reserved {
		if ref, ok := refs[id]; ok && d.slots[ref] == 0 {
			heirs = append(heirs, ref)
			d.settled[ref] = serving // otherwise no node is left to wait for
		}
	}
	for _, c := range d.nodes {
		if int(c.ref) >= len(prev.Roster) || !prev.Roster[c.ref].IsOpen() {
			heirs = append(heirs, c.ref)
			d.settled[c.ref] = serving && h.ReservesNew && d.slots[c.ref] == 0
		}
	}
	inherit := func(ref core.NodeRef, v *Vacancy) {
		d.takeVacancy(ref, v)
		d.settled[ref] = d.roster[ref].Weight <= v.Weight
		d.shrinks = d.shrinks || d.roster[ref].Weight < v.Weight
	}
	var vacancies []Vacancy
	for _, v := range h.Vacancies {
		if ref, returns := refs[v.Node]; !returns {
			vacancies = append(vacancies, v)
		} else if d.slots[ref] == 0 {
			inherit(ref, &v)
		}
	}
	leaving := Vacated(prev, d.roster, nil)
	for _, ref := range heirs {
		if len(leaving) > 0 && d.slots[ref] == 0 && !d.roster[ref].Closed {
			inherit(ref, &leaving[0])
			leaving = leaving[1:]
		}
	}
	vacancies = append(vacancies, leaving...)
	d.vacant = len(vacancies) > 0
	for i := range vacancies {
		d.lend(prev, &vacancies[i])
	}
}

// lend gives the slots of a node that was removed after a drain to the nodes that already serve them.
func (d *draft) lend(prev *core.Table, v *Vacancy) {
	isOpen := func(ref core.NodeRef) bool { return ref != core.NoNode && d.roster[ref].IsOpen() }
	for slot := range v.Slots(d.bits) {
		if d.homes[slot] != core.NoNode {
			continue
		}
		row := prev.Row(slot >> (d.bits - prev.SlotBits))
		if i := slices.IndexFunc(row[:], isOpen); i > 0 && prev.Roster[row[0]].Closed && d.slots[row[i]] > 0 {
			d.changeHome(slot, row[i])
		}
	}
}

func (d *draft) takeVacancy(ref core.NodeRef, v *Vacancy) {
	for slot := range v.Slots(d.bits) {
		if d.homes[slot] != ref {
			d.changeHome(slot, ref)
		}
	}
}
