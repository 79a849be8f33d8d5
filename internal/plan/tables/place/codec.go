package place

import (
	"bytes"
	"compress/flate"
	"errors"
	"fmt"
	"io"
	"math/bits"
	"slices"

	"roost/internal/core"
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
	// fastSlotBits is the table size from which a search for the best compression would be the largest
	// cost of a change.
	fastSlotBits = 15
	// explicit marks an entry that is not among the predictions.
	explicit = 2 * core.RowLen
)

// Encode serializes a table for a store or another balancer. Any table from Build round-trips
// through [Decode]. Ring and Stride are omitted because they follow from the roster.
func Encode(t *core.Table) []byte { return new(Workspace).Encode(t) }

// Encode is like the function [Encode].
func (ws *Workspace) Encode(t *core.Table) []byte {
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
	refs, guesses := ws.encodeRows(t)
	w.text(string(refs))
	w.b = append(w.b, guesses...)
	return w.seal()
}

func (ws *Workspace) encodeRows(t *core.Table) (refs, guesses []byte) {
	var out bytes.Buffer
	level := flate.DefaultCompression
	if t.SlotBits >= fastSlotBits {
		level = flate.BestSpeed
	}
	if ws.deflate == nil || ws.level != level {
		ws.level = level
		ws.deflate, _ = flate.NewWriter(nil, level) // fails only for an invalid level
	}
	ws.deflate.Reset(&out)
	var packed bitWriter
	places := make([]byte, core.PageSlots*min(countNodes(t), core.RowLen))
	var g *guesser
	if !isPredictable(t) || !isRanked(t) { // otherwise all places are 0
		g = newGuesser(t, ws.Ranks)
	}
	for first := uint32(0); int(first) < t.Slots(); first += core.PageSlots {
		if g != nil {
			g.placePage(t, first, places, &packed)
		}
		ws.deflate.Write(places) // writes to a bytes.Buffer cannot fail
	}
	ws.deflate.Close()
	return packed.bytes(), out.Bytes()
}

// placePage sets the places of the entries in the page that begins at slot first, and adds the unpredicted ones to packed.
func (g *guesser) placePage(t *core.Table, first uint32, places []byte, packed *bitWriter) {
	g.rankPage(first)
	clear(places)
	for s := range core.PageSlots {
		slot := first + uint32(s)
		row := t.Row(slot)
		if g.ranking != nil && *row == g.ranked[s] {
			continue // the usual case: each entry is the first remaining prediction
		}
		list := g.row(slot, t.Row(splitFrom(slot)))
		for i, ref := range row[:g.rowLen] {
			at := slices.Index(list, ref)
			if at < 0 {
				places[s*g.rowLen+i] = explicit
				packed.put(min(uint64(ref), uint64(len(t.Roster))), g.refBits)
				continue
			}
			places[s*g.rowLen+i] = byte(at)
			list = slices.Delete(list, at, at+1)
		}
	}
}

// isPredictable reports whether the rows of t are predicted by ranking.
func isPredictable(t *core.Table) bool { return uint64(countNodes(t))<<t.SlotBits <= maxRanked }

// guesser predicts a slot's row from the data that precedes the row in an encoded table.
type guesser struct {
	ranking *ranking   // nil if the table exceeds maxRanked
	ranked  pageRows   // top-ranked nodes in the slots of the current page, if ranking is set
	cached  []core.Row // top-ranked nodes of all slots, from Ranks; may be nil
	rowLen  int        // number of nodes in each row
	refBits int        // width of an explicit NodeRef
	list    [2 * core.RowLen]core.NodeRef
}

func newGuesser(t *core.Table, cache *Ranks) *guesser {
	k := newRanking(t)
	g := &guesser{rowLen: min(len(k.nodes), core.RowLen), refBits: bits.Len(uint(len(t.Roster)))}
	if isPredictable(t) {
		g.ranking = &k
		if cache != nil && len(k.nodes) >= minCached {
			g.cached = cache.update(t, &k)
		}
	}
	return g
}

// rankPage makes the page that begins at slot first the current page.
func (g *guesser) rankPage(first uint32) {
	if g.cached != nil {
		copy(g.ranked[:], g.cached[first:])
	} else if g.ranking != nil {
		g.ranking.rank(first, g.ranked[:])
	}
}

// splitFrom returns the slot that a slot was last split from, or 0 for slot 0.
func splitFrom(slot uint32) uint32 { return slot & (slot - 1) }

// row returns the predictions for a row of the current page, most likely first: the slot's
// top-ranked nodes, then parent, the row of splitFrom(slot). The caller may modify the slice but
// must not retain it.
func (g *guesser) row(slot uint32, parent *core.Row) []core.NodeRef {
	var best []core.NodeRef
	if g.ranking != nil {
		best = g.ranked[slot%core.PageSlots][:g.rowLen]
	}
	list := append(g.list[:0], best...)
	if slot > 0 {
		for _, ref := range parent[:g.rowLen] {
			if !slices.Contains(best, ref) {
				list = append(list, ref)
			}
		}
	}
	return list
}

// Decode parses the output of Encode. It is safe on arbitrary input, and returns an error if the
// data is corrupt, has another version, or is not a usable table. It allocates at most 64 MiB for
// rows plus a small multiple of len(b), and its ranking work is bounded by maxRanked.
func Decode(b []byte) (*core.Table, error) { return new(Workspace).Decode(b) }

// Decode is like the function [Decode].
func (ws *Workspace) Decode(b []byte) (*core.Table, error) {
	body, err := unseal(magic, b)
	if err != nil {
		return nil, fmt.Errorf("decode table: %w", err)
	}
	t, isRankingAlone, err := ws.decode(body)
	if err != nil {
		return nil, fmt.Errorf("decode table: %w", err)
	}
	// The ranking by name is a format, and cannot differ between releases. To hash its 65,536 rows would take most of a start.
	if isRankingAlone && t.PlacesByName() {
		return t, nil
	}
	if sum := digest(t); sum != t.Digest {
		return nil, fmt.Errorf("decode table: computed checksum %s does not match stored checksum %s: the writer uses a different placement algorithm", sum, t.Digest)
	}
	return t, nil
}

// decode parses the bytes between magic and checksum. It does not verify the digest. isRankingAlone is set if the
// table is packed, and all its rows follow from the roster.
func (ws *Workspace) decode(body []byte) (t *core.Table, isRankingAlone bool, err error) {
	d := decoder{b: body}
	t = &core.Table{}
	d.copy(t.Digest[:])
	d.head(t)
	for range d.count("nodes") {
		t.Roster = append(t.Roster, d.node())
	}
	t.SlotBits = d.slotBits()
	d.checkNames(t.Roster)
	exceptions := d.exceptions(len(t.Roster))
	refs := d.take(d.num())
	switch asPacked := len(exceptions) == 0 && hasFewNodes(t); {
	case d.err != nil:
	case asPacked && len(refs) == 0 && isPredictable(t) && ws.inflatesToZeros(d.b, countNodes(t)*t.Slots()):
		ws.packRanked(t, new(newRanking(t)))
		isRankingAlone = true
	default:
		d.err = ws.decodeRows(t, refs, d.b, asPacked)
	}
	if d.err != nil {
		return nil, false, d.err
	}
	setExceptions(t, exceptions, func(i uint32) *core.Page { return t.Pages[i] })
	setRing(t)
	return t, isRankingAlone, nil
}

// inflatesToZeros reports whether guesses holds exactly n places, which are all 0.
func (ws *Workspace) inflatesToZeros(guesses []byte, n int) bool {
	rest := ws.beginInflating(guesses)
	var places, zeros [4096]byte
	for {
		read, err := ws.inflate.Read(places[:])
		n -= read
		if n < 0 || !bytes.Equal(places[:read], zeros[:read]) {
			return false
		}
		if err != nil {
			return n == 0 && err == io.EOF && rest.Len() == 0
		}
	}
}

// beginInflating makes ws.inflate read from deflated, and returns the reader of that input.
func (ws *Workspace) beginInflating(deflated []byte) *bytes.Reader {
	rest := bytes.NewReader(deflated)
	if ws.inflate == nil {
		ws.inflate = flate.NewReader(rest)
	} else {
		ws.inflate.(flate.Resetter).Reset(rest, nil) // returns no error
	}
	return rest
}

// decodeRows sets the rows of t, in the packed form if asPacked is set, and verifies them.
func (ws *Workspace) decodeRows(t *core.Table, refs, guesses []byte, asPacked bool) error {
	rest := ws.beginInflating(guesses)
	g := newGuesser(t, ws.Ranks)
	checker := newRowChecker(t)
	explicitRefs := bitReader{b: refs}
	places := make([]byte, core.PageSlots*g.rowLen)
	var p packer
	earlierRow := t.Row
	if asPacked {
		p = newPacker(t)
		earlierRow = p.row
	}
	for first := uint32(0); int(first) < t.Slots(); first += core.PageSlots {
		if _, err := io.ReadFull(ws.inflate, places); err != nil {
			return fmt.Errorf("rows from slot %d: %w", first, err)
		}
		g.rankPage(first)
		rows := g.ranked
		for s := 0; s < core.PageSlots; s++ {
			if g.ranking != nil { // skip the rows that are as ranked
				at := s * g.rowLen
				for at < len(places) && places[at] == 0 {
					at++
				}
				if at == len(places) {
					break
				}
				s = at / g.rowLen
			}
			slot := first + uint32(s)
			parent := &rows[splitFrom(uint32(s))]
			if s == 0 && slot > 0 {
				parent = earlierRow(splitFrom(slot)) // on an earlier page
			}
			var err error
			rows[s], err = decodeRow(g.row(slot, parent), places[s*g.rowLen:][:g.rowLen], &explicitRefs, g.refBits)
			if err != nil {
				return fmt.Errorf("row of slot %d: %w", slot, err)
			}
			if err := checker.check(slot, &rows[s]); err != nil {
				return err
			}
		}
		if asPacked {
			p.add(rows[:])
		} else {
			t.Pages = append(t.Pages, &core.Page{Rows: rows})
		}
	}
	if n, err := ws.inflate.Read(make([]byte, 1)); n > 0 || err != io.EOF || rest.Len() > 0 || !explicitRefs.empty() {
		return errors.New("trailing data after the last row")
	}
	if asPacked {
		p.finish(t)
	}
	return nil
}

// decodeRow returns the row whose entries have the given places among the predictions in list.
func decodeRow(list []core.NodeRef, places []byte, explicitRefs *bitReader, refBits int) (core.Row, error) {
	row := emptyRow()
	for i, at := range places {
		switch {
		case int(at) < len(list):
			row[i] = list[at]
			list = slices.Delete(list, int(at), int(at)+1)
		case at == explicit:
			ref, ok := explicitRefs.take(refBits)
			if !ok {
				return row, fmt.Errorf("entry %d is truncated", i)
			}
			row[i] = core.NodeRef(ref)
		default:
			return row, fmt.Errorf("entry %d has index %d, but there are only %d candidates", i, at, len(list))
		}
	}
	return row, nil
}
