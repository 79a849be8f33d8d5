package place

import (
	"slices"

	"roost"
)

// Move returns a table in which the given slots and keys have new first homes, which must have a
// share. A slot's former home becomes its second home. A key gets a [roost.MovedGroup] exception,
// or loses its exception if its home is [roost.NoNode]. Move returns prev if there is nothing to
// move.
func Move(prev *roost.Table, slots map[uint32]roost.NodeRef, keys map[roost.KeyHash]roost.NodeRef) *roost.Table {
	if len(slots)+len(keys) == 0 {
		return prev
	}
	prev = Paged(prev)
	t := *prev
	t.Pages = slices.Clone(prev.Pages)
	open := func(slot uint32) *roost.Page {
		i := slot >> roost.PageBits
		if t.Pages[i] == prev.Pages[i] {
			page := *prev.Pages[i]
			page.Exceptions = slices.Clone(page.Exceptions)
			t.Pages[i] = &page
		}
		return t.Pages[i]
	}
	for slot, home := range slots {
		row := &open(slot).Rows[slot%roost.PageSlots]
		at := slices.Index(row[:], home)
		if at < 0 {
			at = roost.RowLen - 1
		}
		copy(row[1:at+1], row[:at])
		row[0] = home
	}
	for key, home := range keys {
		page := open(t.SlotOf(key))
		exceptions := slices.DeleteFunc(page.Exceptions, func(ex roost.Exception) bool { return ex.Key == key })
		if home != roost.NoNode {
			exceptions = append(exceptions, roost.Exception{Key: key, Cause: roost.MovedGroup, Homes: []roost.NodeRef{home}})
		}
		page.SetExceptions(exceptions)
	}
	pack(&t)
	t.Digest = digest(&t)
	return &t
}

// Divide returns a table with 1<<bits slots in which every key keeps its homes. It returns prev if
// prev already has that many. The result must be sent with [Encode], because [Patch], in this and
// earlier releases, accepts more slots only for more nodes.
func Divide(prev *roost.Table, bits uint8) *roost.Table {
	if bits <= prev.SlotBits {
		return prev
	}
	t := *prev
	t.SlotBits = bits
	t.SetRows(nil, nil)
	t.Pages = make([]*roost.Page, t.Slots()/roost.PageSlots)
	for i := range t.Pages {
		t.Pages[i] = new(roost.Page)
	}
	for slot := range uint32(t.Slots()) {
		*t.Row(slot) = *prev.Row(slot >> (bits - prev.SlotBits))
	}
	setExceptions(&t, exceptionsOf(prev), func(page uint32) *roost.Page { return t.Pages[page] })
	pack(&t)
	t.Digest = digest(&t)
	return &t
}
