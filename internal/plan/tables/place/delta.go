package place

import (
	"bufio"
	"bytes"
	"compress/flate"
	"encoding/binary"
	"fmt"
	"io"
	"slices"

	"roost/internal/core"
)

// A delta consists of, in order: magic; the digests of the two tables; the new table's scalar
// fields; the changed roster entries; the slot bits; the removed and added exceptions; the changed
// rows, deflated; and the SHA-256 of all that.
//
// Unlike [Encode], a delta uses no ranking; the old table serves as the prediction. A changed row
// is written as its distance from the previous changed row, then one byte per entry, then the
// NodeRefs of new entries. Each byte is the entry's index among the remaining entries of the old
// row, usually 0, or newEntry.
const (
	magicDelta = "roost delta v1\x00"
	// newEntry marks an entry that is not in the old row.
	newEntry = core.RowLen
)

// Delta encodes the changes from old to next, a later table of the same pool, for a balancer that
// has old. Adding or removing one of 1,000 nodes takes a few KB and a few milliseconds. For tables
// that have little in common, as after a change of the hash, Encode's output is smaller.
func Delta(old, next *core.Table) []byte {
	w := writer{[]byte(magicDelta)}
	w.b = append(append(w.b, old.Digest[:]...), next.Digest[:]...)
	w.head(next)
	w.roster(old.Roster, next.Roster)
	w.num(uint64(next.SlotBits))
	gone, added := exceptionsDiffer(old, next)
	w.num(uint64(len(gone)))
	for _, k := range gone {
		w.key(k)
	}
	w.num(uint64(len(added)))
	for i := range added {
		w.exception(&added[i])
	}
	w.b = append(w.b, rowsDiffer(old, next)...)
	return w.seal()
}

// roster writes the new roster's length and its changed entries.
func (w *writer) roster(old, next []core.RosterNode) {
	var changed []int
	for ref := range next {
		if ref >= len(old) || next[ref] != old[ref] {
			changed = append(changed, ref)
		}
	}
	w.num(uint64(len(next)))
	w.num(uint64(len(changed)))
	for _, ref := range changed {
		w.num(uint64(ref))
		w.node(&next[ref])
	}
}

// exceptionsDiffer returns the keys of removed exceptions, and the added or changed exceptions,
// both sorted by key.
func exceptionsDiffer(old, next *core.Table) (gone []core.KeyHash, added []core.Exception) {
	a, b := exceptionsOf(old), exceptionsOf(next)
	for len(a) > 0 || len(b) > 0 {
		switch {
		case len(b) == 0 || (len(a) > 0 && a[0].Key < b[0].Key):
			gone = append(gone, a[0].Key)
			a = a[1:]
		case len(a) == 0 || b[0].Key < a[0].Key:
			added = append(added, b[0])
			b = b[1:]
		default:
			if !sameException(a[0], b[0]) {
				added = append(added, b[0])
			}
			a, b = a[1:], b[1:]
		}
	}
	return gone, added
}

// rowBefore returns the old row to compare a slot's row with: that of the slot it was split from.
// If the table has shrunk, which happens only in a new era, it returns the row of the first slot
// that was merged into this one.
func rowBefore(old, next *core.Table, slot uint32) *core.Row {
	if next.SlotBits < old.SlotBits {
		return old.Row(slot << (old.SlotBits - next.SlotBits))
	}
	return old.Row(slot >> (next.SlotBits - old.SlotBits))
}

func rowsDiffer(old, next *core.Table) []byte {
	var out bytes.Buffer
	// Searching for repeats as well would save a quarter of the size, but take ten times as long
	// when the slots double.
	deflate, err := flate.NewWriter(&out, flate.HuffmanOnly)
	if err != nil {
		panic(err) // the compression level is a valid constant
	}
	var row []byte
	passed := uint64(0) // unchanged rows since the last changed one
	for slot := range uint32(next.Slots()) {
		was, is := *rowBefore(old, next, slot), next.Row(slot)
		if was == *is {
			passed++
			continue
		}
		row = binary.AppendUvarint(row[:0], passed)
		passed = 0
		left := was[:]
		places := len(row)
		row = append(row, make([]byte, core.RowLen)...)
		for i, ref := range is {
			at := slices.Index(left, ref)
			if at < 0 {
				row[places+i] = newEntry
				row = binary.BigEndian.AppendUint16(row, uint16(ref))
				continue
			}
			row[places+i] = byte(at)
			left = slices.Delete(left, at, at+1)
		}
		deflate.Write(row) // writes to a bytes.Buffer cannot fail
	}
	deflate.Close()
	return out.Bytes()
}

// Patch applies the output of [Delta] to old and returns the new table, which shares unchanged
// pages with old. It does not modify old. It is safe on arbitrary input, and returns an error if
// the delta is corrupt, has a different base table, or does not yield a usable table. The caller
// should then fetch the whole table. Patch uses no more memory than [Decode].
func Patch(old *core.Table, delta []byte) (*core.Table, error) {
	body, err := unseal(magicDelta, delta)
	if err != nil {
		return nil, fmt.Errorf("patch table: %w", err)
	}
	t, err := patch(old, body)
	if err != nil {
		return nil, fmt.Errorf("patch table: %w", err)
	}
	if sum := digest(t); sum != t.Digest {
		return nil, fmt.Errorf("patch table: checksum is %s, want %s: the delta's writer uses a different placement algorithm", sum, t.Digest)
	}
	return t, nil
}

// patch parses the bytes between magic and checksum. It does not verify the new table's digest.
func patch(old *core.Table, body []byte) (*core.Table, error) {
	d := decoder{b: body}
	t := &core.Table{}
	var from core.Digest
	d.copy(from[:])
	if d.err == nil && from != old.Digest {
		return nil, fmt.Errorf("delta applies to table %s, not %s", from, old.Digest)
	}
	d.copy(t.Digest[:])
	d.head(t)
	if d.err == nil && t.Pool != old.Pool {
		return nil, fmt.Errorf("delta changes the pool from %q to %q", old.Pool, t.Pool)
	}
	t.Roster = d.roster(old.Roster)
	t.SlotBits = d.slotBits()
	// Without this check, a few bytes could allocate millions of slots.
	if t.SlotBits > max(old.SlotBits, slotBits(len(t.Roster))) {
		d.fail("%d slot bits are too many for %d nodes", t.SlotBits, len(t.Roster))
	}
	gone := make(map[core.KeyHash]bool)
	for range d.count("exceptions") {
		gone[d.key()] = true
	}
	added := d.exceptions(len(t.Roster))
	if d.err != nil {
		return nil, d.err
	}

	own := inheritPages(Paged(old), t)
	if err := patchRows(old, t, own, d.b); err != nil {
		return nil, err
	}
	if err := checkRows(t); err != nil {
		return nil, err
	}
	exceptions := added
	for _, ex := range exceptionsOf(old) {
		_, again := slices.BinarySearchFunc(added, ex.Key, byKey)
		if gone[ex.Key] || again {
			continue
		}
		if i := slices.IndexFunc(ex.Homes, func(ref core.NodeRef) bool { return int(ref) >= len(t.Roster) }); i >= 0 {
			return nil, fmt.Errorf("exception for key %x refers to node %d, but there are only %d nodes", uint64(ex.Key), ex.Homes[i], len(t.Roster))
		}
		exceptions = append(exceptions, ex)
	}
	slices.SortFunc(exceptions, func(a, b core.Exception) int { return byKey(a, b.Key) })
	setExceptions(t, exceptions, own)
	pack(t)
	setRing(t)
	return t, nil
}

// roster reads what writer.roster wrote.
func (d *decoder) roster(old []core.RosterNode) []core.RosterNode {
	n := int(d.upTo("number of nodes", core.MaxNodes))
	roster := append([]core.RosterNode(nil), old[:min(n, len(old))]...)
	roster = append(roster, make([]core.RosterNode, n-len(roster))...)
	for range d.count("changed nodes") {
		ref := d.num()
		if ref >= uint64(n) {
			d.fail("invalid index %d of a changed node (%d nodes)", ref, n)
			return nil
		}
		roster[ref] = d.node()
	}
	d.checkNames(roster)
	return roster
}

// inheritPages initializes t's pages from old, setting each slot's row to rowBefore. Pages may be
// shared with old, so it returns a copy-on-write function that yields a page of t that may be
// modified.
func inheritPages(old, t *core.Table) (own func(page uint32) *core.Page) {
	if t.SlotBits == old.SlotBits {
		t.Pages = slices.Clone(old.Pages)
		return func(page uint32) *core.Page {
			if t.Pages[page] == old.Pages[page] {
				changed := *old.Pages[page]
				t.Pages[page] = &changed
			}
			return t.Pages[page]
		}
	}
	for range t.Slots() / core.PageSlots {
		t.Pages = append(t.Pages, new(core.Page))
	}
	for slot := range uint32(t.Slots()) {
		*t.Row(slot) = *rowBefore(old, t, slot)
	}
	return func(page uint32) *core.Page { return t.Pages[page] }
}

// patchRows applies what rowsDiffer wrote.
func patchRows(old, t *core.Table, own func(page uint32) *core.Page, deflated []byte) error {
	rest := bytes.NewReader(deflated)
	inflate := bufio.NewReader(flate.NewReader(rest))
	for slot := uint64(0); ; slot++ {
		passed, err := binary.ReadUvarint(inflate)
		if err == io.EOF && rest.Len() == 0 {
			return nil
		}
		if err != nil {
			return fmt.Errorf("rows after slot %d: %w", slot, err)
		}
		if passed >= uint64(t.Slots()) || slot+passed >= uint64(t.Slots()) {
			return fmt.Errorf("changed row is beyond the last of %d slots", t.Slots())
		}
		slot += passed
		if err := patchRow(inflate, *rowBefore(old, t, uint32(slot)), &own(uint32(slot >> core.PageBits)).Rows[slot%core.PageSlots]); err != nil {
			return fmt.Errorf("row of slot %d: %w", slot, err)
		}
	}
}

func patchRow(from *bufio.Reader, was core.Row, row *core.Row) error {
	var places [core.RowLen]byte
	for i := range places {
		var err error
		places[i], err = from.ReadByte()
		if err != nil {
			return fmt.Errorf("truncated data: %w", err)
		}
	}
	left := was[:]
	for i, at := range places {
		switch {
		case int(at) < len(left):
			row[i] = left[at]
			left = slices.Delete(left, int(at), int(at)+1)
		case at == newEntry:
			high, _ := from.ReadByte() // the next read repeats any error
			low, err := from.ReadByte()
			if err != nil {
				return fmt.Errorf("truncated data: %w", err)
			}
			row[i] = core.NodeRef(high)<<8 | core.NodeRef(low)
		default:
			return fmt.Errorf("entry %d has index %d, but only %d candidates remain", i, at, len(left))
		}
	}
	return nil
}
