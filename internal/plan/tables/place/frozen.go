package place

import (
	"errors"
	"slices"

	"roost/internal/core"
)

// Holders returns the sorted names of the nodes to which t gives keys without a pin. t.CanFreeze must be true.
func Holders(t *core.Table) (ids []core.NodeID) {
	holds := make([]bool, len(t.Roster))
	for slot := range uint32(t.Slots()) {
		holds[t.SlotHome(slot)] = true
	}
	for _, ex := range exceptionsOf(t) {
		holds[t.HomeWithoutPin(ex.Key)] = true
	}
	for ref := range holds {
		if holds[ref] {
			ids = append(ids, t.Roster[ref].ID)
		}
	}
	slices.Sort(ids)
	return ids
}

// adaptToFrozen is like adaptToShards for a frozen pool. in.Shards must be the Holders of prev.
func adaptToFrozen(prev *core.Table, in *Input) error {
	if !prev.CanFreeze() || prev.Hash != in.Hash {
		return errors.New("there is no table to freeze")
	}
	in.Policy.WalkFloor = core.FrozenWalkFloor
	return adaptToShards(in)
}

// keepHomes sets the rows of a frozen table. changed lists the nodes whose weight has changed since prev.
func (d *draft) keepHomes(prev *core.Table, changed []core.NodeRef) {
	if prev.IsFrozen() && len(changed) == 0 {
		d.copyRows(prev)
		return
	}
	d.rankRows()
	for slot := range d.rows {
		row := &d.rows[slot]
		home := prev.SlotHome(uint32(slot))
		if at := slices.Index(row[:], home); at >= 0 {
			row[at] = row[0]
		}
		row[0] = home
	}
}
