package place

import (
	"bytes"
	"compress/flate"
	"errors"
	"fmt"
	"io"
	"math/bits"
	"slices"

	"roost"
)

// An encoded table consists of, in order: magic; the table's fields, including its digest; its
// exceptions; the row entries that could not be predicted, bit-packed and padded to whole bytes;
// the prediction indexes of all row entries, deflated; and the SHA-256 of all that. Numbers are
// unsigned varints, and strings are length-prefixed.
//
// Rows make up nearly all of a table, and most can be recomputed because they list nodes by rank.
// The codec therefore predicts each row, and writes each entry as one byte: its index among the
// remaining predictions, usually 0. Only entries left over from earlier tables in slots that were
// split cost more.
const (
	magic = "roost table v1\x00"
	// maxRanked is the largest product of nodes and slots for which rows are predicted by ranking:
	// 1,024 nodes in 65,536 slots. At that size Encode and Decode each take a quarter of a second,
	// or three times as long if weights differ. The rows of larger tables are written without
	// ranking.
	maxRanked = 1 << 26
	// explicit marks an entry that is not among the predictions.
	explicit = 2 * roost.RowLen
)

// Encode serializes a table for a store or another balancer. Any table from Build round-trips
// through [Decode]. Stride is omitted because it follows from the roster's length.
func Encode(t *roost.Table) []byte {
	w := writer{[]byte(magic)}
	w.b = append(w.b, t.Digest[:]...)
	w.head(t)
	w.num(uint64(len(t.Roster)))
	for i := range t.Roster {
		w.node(&t.Roster[i])
	}
	w.num(uint64(t.SlotBits))
	exceptions := exceptionsOf(t)
	w.num(uint64(len(exceptions)))
	for i := range exceptions {
		w.exception(&exceptions[i])
	}
	refs, guesses := encodeRows(t)
	w.text(string(refs))
	w.b = append(w.b, guesses...)
	return w.seal()
}

func encodeRows(t *roost.Table) (refs, guesses []byte) {
	var out bytes.Buffer
	deflate, err := flate.NewWriter(&out, flate.DefaultCompression)
	if err != nil {
		panic(err) // the compression level is a valid constant
	}
	g := newGuesser(t)
	var packed bitWriter
	var page []byte
	for slot := range uint32(t.Slots()) {
		list := g.row(slot)
		for _, ref := range t.Row(slot)[:g.rowLen] {
			at := slices.Index(list, ref)
			if at < 0 {
				page = append(page, explicit)
				packed.put(min(uint64(ref), uint64(len(t.Roster))), g.refBits)
				continue
			}
			page = append(page, byte(at))
			list = slices.Delete(list, at, at+1)
		}
		if slot%roost.PageSlots == roost.PageSlots-1 {
			deflate.Write(page) // writes to a bytes.Buffer cannot fail
			page = page[:0]
		}
	}
	deflate.Close()
	return packed.bytes(), out.Bytes()
}

// guesser predicts a slot's row from the data that precedes the row in an encoded table.
type guesser struct {
	t       *roost.Table
	ranking *ranking // nil if the table exceeds maxRanked
	rowLen  int      // number of nodes in each row
	refBits int      // width of an explicit NodeRef
	list    []roost.NodeRef
}

func newGuesser(t *roost.Table) *guesser {
	k := newRanking(t)
	g := &guesser{t: t, rowLen: min(len(k.nodes), roost.RowLen), refBits: bits.Len(uint(len(t.Roster)))}
	if uint64(len(k.nodes))<<t.SlotBits <= maxRanked {
		g.ranking = &k
	}
	return g
}

// row returns the predictions for a row, most likely first: the slot's top-ranked nodes, then the
// row of the slot that it was last split from. The caller may modify the slice but must not retain
// it.
func (g *guesser) row(slot uint32) []roost.NodeRef {
	var best [roost.RowLen]roost.NodeRef
	n := 0
	if g.ranking != nil {
		n = g.ranking.best(slot, best[:], none)
	}
	g.list = append(g.list[:0], best[:n]...)
	if slot > 0 {
		for _, ref := range g.t.Row(slot & (slot - 1))[:g.rowLen] {
			if !slices.Contains(best[:n], ref) {
				g.list = append(g.list, ref)
			}
		}
	}
	return g.list
}

// Decode parses the output of Encode. It is safe on arbitrary input, and returns an error if the
// data is corrupt, has another version, or is not a usable table. It allocates at most 64 MiB for
// rows plus a small multiple of len(b), and its ranking work is bounded by maxRanked.
func Decode(b []byte) (*roost.Table, error) {
	body, err := unseal(magic, b)
	if err != nil {
		return nil, fmt.Errorf("decode table: %w", err)
	}
	t, err := decode(body)
	if err != nil {
		return nil, fmt.Errorf("decode table: %w", err)
	}
	if sum := digest(t); sum != t.Digest {
		return nil, fmt.Errorf("decode table: computed checksum %s does not match stored checksum %s: the writer uses a different placement algorithm", sum, t.Digest)
	}
	return t, nil
}

// decode parses the bytes between magic and checksum. It does not verify the digest.
func decode(body []byte) (*roost.Table, error) {
	d := decoder{b: body}
	t := &roost.Table{}
	d.copy(t.Digest[:])
	d.head(t)
	for range d.count("nodes") {
		t.Roster = append(t.Roster, d.node())
	}
	t.SlotBits = d.slotBits()
	d.checkNames(t.Roster)
	exceptions := d.exceptions(len(t.Roster))
	refs := d.take(d.num())
	if d.err == nil {
		d.err = decodeRows(t, refs, d.b)
	}
	if d.err == nil {
		d.err = checkRows(t)
	}
	if d.err != nil {
		return nil, d.err
	}
	setExceptions(t, exceptions, func(i uint32) *roost.Page { return t.Pages[i] })
	t.Stride = strides(len(t.Roster))
	return t, nil
}

func decodeRows(t *roost.Table, refs, guesses []byte) error {
	g := newGuesser(t)
	packed := bitReader{b: refs}
	rest := bytes.NewReader(guesses)
	inflate := flate.NewReader(rest)
	places := make([]byte, roost.PageSlots*g.rowLen)
	for slot := range uint32(t.Slots()) {
		if slot%roost.PageSlots == 0 {
			if _, err := io.ReadFull(inflate, places); err != nil {
				return fmt.Errorf("rows from slot %d: %w", slot, err)
			}
			t.Pages = append(t.Pages, new(roost.Page))
		}
		row := t.Row(slot)
		*row = emptyRow()
		list := g.row(slot)
		for i, at := range places[int(slot%roost.PageSlots)*g.rowLen:][:g.rowLen] {
			switch {
			case int(at) < len(list):
				row[i] = list[at]
				list = slices.Delete(list, int(at), int(at)+1)
			case at == explicit:
				ref, ok := packed.take(g.refBits)
				if !ok {
					return fmt.Errorf("row of slot %d: entry %d is truncated", slot, i)
				}
				row[i] = roost.NodeRef(ref)
			default:
				return fmt.Errorf("row of slot %d: entry %d has index %d, but there are only %d candidates", slot, i, at, len(list))
			}
		}
	}
	if n, err := inflate.Read(make([]byte, 1)); n > 0 || err != io.EOF || rest.Len() > 0 || !packed.empty() {
		return errors.New("trailing data after the last row")
	}
	return nil
}
