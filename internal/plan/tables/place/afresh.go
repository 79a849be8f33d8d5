package place

import (
	"cmp"
	"slices"

	"roost/internal/core"
)

// A first table depends only on its nodes. With Input.Afresh, each later table is a first table too, so that a balancer which
// has lost its state agrees with one that has seen every change. That moves a few more slots than necessary, and no node inherits any.

// staysAfresh reports whether t, which follows prev, must be a first table. A table that has a history goes on building on it,
// because starting over would move its keys. So does one of a large pool, whose slots are split.
func staysAfresh(prev, t *core.Table, in *Input, changed []core.NodeRef) bool {
	mayDiffer := len(changed) > 0 || in.Handover != nil
	if !in.Afresh || !mayDiffer || t.SlotBits > core.MinSlotBits {
		return false
	}
	first := new(Workspace).newDraft(prev)
	if len(first.nodes) == 0 {
		return true
	}
	first.buildAfresh()
	for slot, home := range first.homes {
		if prev.SlotHome(uint32(slot)) != home {
			return false
		}
	}
	return true
}

// buildAfresh is like buildFirst for a roster in any order.
func (d *draft) buildAfresh() {
	slices.SortFunc(d.nodes, func(a, b candidate) int {
		return cmp.Or(cmp.Compare(b.weight, a.weight), cmp.Compare(d.roster[a.ref].ID, d.roster[b.ref].ID))
	})
	d.groups = groupsOf(d.nodes)
	d.buildFirst()
}
