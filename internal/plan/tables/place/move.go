package place

import (
	"slices"

	"roost/internal/core"
)

// Move returns a table in which the given slots and keys have new first homes, which must have a
// weight. A slot's former home becomes its second home. A key gets a [core.MovedGroup] exception,
// or loses its exception if its home is [core.NoNode]. Move returns prev if there is nothing to
// move.
func Move(prev *core.Table, slots map[uint32]core.NodeRef, keys map[core.KeyHash]core.NodeRef) *core.Table {
	if len(slots)+len(keys) == 0 {
		return prev
	}
	prev = Paged(prev)
	t := *prev
	t.Pages = slices.Clone(prev.Pages)
	open := func(slot uint32) *core.Page {
		i := slot >> core.PageBits
		if t.Pages[i] == prev.Pages[i] {
			page := *prev.Pages[i]
			page.Exceptions = slices.Clone(page.Exceptions)
			t.Pages[i] = &page
		}
		return t.Pages[i]
	}
	for slot, home := range slots {
		row := &open(slot).Rows[slot%core.PageSlots]
		at := slices.Index(row[:], home)
		if at < 0 {
			at = core.RowLen - 1
		}
		copy(row[1:at+1], row[:at])
		row[0] = home
	}
	for key, home := range keys {
		page := open(t.SlotOf(key))
		exceptions := slices.DeleteFunc(page.Exceptions, func(ex core.Exception) bool { return ex.Key == key })
		if home != core.NoNode {
			exceptions = append(exceptions, core.Exception{Key: key, Cause: core.MovedGroup, Homes: []core.NodeRef{home}})
		}
		page.SetExceptions(exceptions)
	}
	pack(&t)
	t.Digest = digest(&t)
	return &t
}

// Divide returns a table with 1<<bits slots in which every key keeps its homes. It returns prev if
// prev already has that many. The result must be sent with [Encode], because [Patch] accepts more
// slots only for more nodes.
func Divide(prev *core.Table, bits uint8) *core.Table {
	if bits <= prev.SlotBits {
		return prev
	}
	t := *prev
	t.SlotBits = bits
	t.SetRows(nil, nil)
	t.Pages = make([]*core.Page, t.Slots()/core.PageSlots)
	for i := range t.Pages {
		t.Pages[i] = new(core.Page)
	}
	for slot := range uint32(t.Slots()) {
		*t.Row(slot) = *prev.Row(slot >> (bits - prev.SlotBits))
	}
	setExceptions(&t, exceptionsOf(prev), func(page uint32) *core.Page { return t.Pages[page] })
	pack(&t)
	t.Digest = digest(&t)
	return &t
}
