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

// An encoded table is, in this order: magic; the fields of the table, its digest among them; its exceptions; the row
// entries that could not be guessed, in whole bytes; all row entries as guesses, deflated; the SHA-256 of all that.
// Numbers are unsigned varints, texts follow their length.
//
// Rows are nearly all of a table, and most can be computed: nodes stand in them by rank. What a slot's row holds is thus
// guessed, and an entry is one byte, its place among the guesses that are left, mostly 0. Only what history left behind
// in slots that were split costs more.
const (
	magic = "roost table v1\x00"
	// maxRanked is how many nodes times slots are ranked to guess rows: 1,024 nodes in 65,536 slots, a quarter of a
	// second for Encode and for Decode, three of them when weights differ. The rows of larger tables are written as they
	// are.
	maxRanked = 1 << 26
	// explicit stands for an entry that no guess has.
	explicit = 2 * roost.RowLen
)

// Encode returns a table as bytes, for a store or another balancer. What Build makes comes back from [Decode] as it was;
// Stride is not written, it follows from the roster's length.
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
		panic(err) // the level is a constant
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
			deflate.Write(page) // a bytes.Buffer takes all
			page = page[:0]
		}
	}
	deflate.Close()
	return packed.bytes(), out.Bytes()
}

// guesser says which nodes a slot's row likely holds, from what comes before the row in an encoded table.
type guesser struct {
	t       *roost.Table
	ranking *ranking // nil: of too many nodes in too many slots
	rowLen  int      // entries of a row that hold a node: all have as many
	refBits int      // of an explicit NodeRef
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

// row returns the guesses for a row, the likeliest first: the slot's best nodes, then those of the slot that it was last
// split from. The caller may change the slice and must not keep it.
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

// Decode returns the table that Encode was given. It takes any bytes: what is damaged, of another version, or no table
// that could be routed by, is an error. It uses memory for 64 MiB of rows at most, beside a small multiple of len(b),
// and time for ranking maxRanked nodes.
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
		return nil, fmt.Errorf("decode table: it has checksum %s and says %s: who wrote it places keys by other rules", sum, t.Digest)
	}
	return t, nil
}

// decode reads what stands between magic and checksum. The digest is as written.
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
					return fmt.Errorf("row of slot %d: entry %d is cut off", slot, i)
				}
				row[i] = roost.NodeRef(ref)
			default:
				return fmt.Errorf("row of slot %d: entry %d is guess %d of %d", slot, i, at, len(list))
			}
		}
	}
	if n, err := inflate.Read(make([]byte, 1)); n > 0 || err != io.EOF || rest.Len() > 0 || !packed.empty() {
		return errors.New("there is more than its rows need")
	}
	return nil
}
