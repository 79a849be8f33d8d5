package place

import (
	"cmp"
	"crypto/sha256"
	"encoding/binary"
	"fmt"
	"hash"
	"slices"

	"roost/internal/core"
)

// pages splits the rows into pages.
func (d *draft) pages() []*core.Page {
	pages := make([]*core.Page, 0, len(d.rows)/core.PageSlots)
	for rows := range slices.Chunk(d.rows, core.PageSlots) {
		pages = append(pages, &core.Page{Rows: [core.PageSlots]core.Row(rows)})
	}
	return pages
}

// placeExceptions adds an exception for each pin to t's pages. It carries over prev's other
// exceptions, unless a pin replaces them or the hash function has changed.
func placeExceptions(t, prev *core.Table, pins []core.PinIntent) error {
	placed := map[core.KeyHash]core.Exception{}
	if prev != nil && prev.Hash == t.Hash {
		for _, p := range prev.Pages {
			for _, ex := range p.Exceptions {
				if ex.Cause != core.Pin {
					if t.IsFrozen() {
						ex.Homes = []core.NodeRef{prev.HomeWithoutPin(ex.Key)}
					}
					placed[ex.Key] = ex
				}
			}
		}
	}
	refs := map[core.NodeID]core.NodeRef{}
	for ref, n := range t.Roster {
		refs[n.ID] = core.NodeRef(ref)
	}
	for _, pin := range pins {
		ex, err := pinException(t, refs, pin)
		if err != nil {
			return fmt.Errorf("pin %q: %w", pin.Key, err)
		}
		if other := placed[ex.Key]; other.Cause == core.Pin {
			return fmt.Errorf("pin %q: duplicate of pin %q", pin.Key, other.Name)
		}
		placed[ex.Key] = ex
	}
	byPage := map[*core.Page][]core.Exception{}
	for _, ex := range placed {
		p := t.Pages[t.SlotOf(ex.Key)>>core.PageBits]
		byPage[p] = append(byPage[p], ex)
	}
	for p, list := range byPage {
		p.SetExceptions(list)
	}
	return nil
}

// pinException builds a pin's exception. The pin may name a roster node that has no weight, so that
// it survives the node's absence.
func pinException(t *core.Table, refs map[core.NodeID]core.NodeRef, pin core.PinIntent) (core.Exception, error) {
	key := t.Hash.Sum([]byte(pin.Key))
	ex := core.Exception{Key: key, Cause: core.Pin, Name: pin.Key}
	switch {
	case pin.Key == "":
		return ex, fmt.Errorf("key is empty")
	case len(pin.Nodes) > 0 && pin.Homes > 0:
		return ex, fmt.Errorf("set either nodes or a number of homes, not both")
	case len(pin.Nodes) == 0 && pin.Homes == 0:
		return ex, fmt.Errorf("nodes or a number of homes is required")
	}
	for _, id := range pin.Nodes {
		ref, ok := refs[id]
		if !ok {
			return ex, fmt.Errorf("the pool has no node %q", id)
		}
		if slices.Contains(ex.Homes, ref) {
			return ex, fmt.Errorf("node %q is listed twice", id)
		}
		ex.Homes = append(ex.Homes, ref)
	}
	if pin.Homes > 0 {
		ex.Homes = firstNodes(t, key, int(pin.Homes))
	}
	return ex, nil
}

// firstNodes returns the first n nodes in a key's natural order, or all nodes if there are fewer. t
// must have no exceptions yet.
func firstNodes(t *core.Table, key core.KeyHash, n int) []core.NodeRef {
	var homes []core.NodeRef
	w := t.Walk(key)
	for len(homes) < n {
		ref, _ := w.Next()
		if ref == core.NoNode {
			break
		}
		if t.Roster[ref].Weight > 0 && !slices.Contains(homes, ref) {
			homes = append(homes, ref)
		}
	}
	return homes
}

func sameException(a, b core.Exception) bool {
	return a.Key == b.Key && a.Cause == b.Cause && a.Name == b.Name && slices.Equal(a.Homes, b.Homes)
}

func byKey(ex core.Exception, k core.KeyHash) int { return cmp.Compare(ex.Key, k) }

// exceptionsOf returns all exceptions of a table. They are sorted by key, because pages are in key
// order.
func exceptionsOf(t *core.Table) (out []core.Exception) {
	for _, p := range t.Pages {
		out = append(out, p.Exceptions...)
	}
	return out
}

// setExceptions distributes exceptions, which must be sorted by key, over t's pages. open returns a
// page that may be modified, and is called only for pages whose exceptions change.
func setExceptions(t *core.Table, exceptions []core.Exception, open func(page uint32) *core.Page) {
	for i, p := range t.Pages {
		n := 0
		for n < len(exceptions) && t.SlotOf(exceptions[n].Key)>>core.PageBits == uint32(i) {
			n++
		}
		if mine := exceptions[:n:n]; n == 0 && len(p.Exceptions) > 0 {
			open(uint32(i)).SetExceptions(nil)
		} else if !slices.EqualFunc(mine, p.Exceptions, sameException) {
			open(uint32(i)).SetExceptions(mine)
		}
		exceptions = exceptions[n:]
	}
}

// rowChecker verifies that rows are usable for routing. Each row must hold as many nodes as fit,
// with no duplicates and no removed nodes.
type rowChecker struct {
	live  []bool // by NodeRef
	nodes int    // number of live nodes
}

func newRowChecker(t *core.Table) rowChecker {
	c := rowChecker{live: make([]bool, len(t.Roster))}
	for ref := range t.Roster {
		c.live[ref] = t.Roster[ref].Weight > 0
		if c.live[ref] {
			c.nodes++
		}
	}
	return c
}

func (c *rowChecker) check(slot uint32, row *core.Row) error {
	for i, ref := range row {
		if (i < c.nodes && (int(ref) >= len(c.live) || !c.live[ref] || slices.Contains(row[:i], ref))) || (i >= c.nodes && ref != core.NoNode) {
			return fmt.Errorf("row of slot %d: entry %d is invalid", slot, i)
		}
	}
	return nil
}

// checkRows verifies all rows of a table.
func checkRows(t *core.Table) error {
	c := newRowChecker(t)
	for slot := range uint32(t.Slots()) {
		if err := c.check(slot, t.Row(slot)); err != nil {
			return err
		}
	}
	return nil
}

// sameContent reports whether two tables of a pool would have the same digest. It is much faster
// than computing one.
func sameContent(a, b *core.Table) bool {
	if a.Hash != b.Hash || a.Policy != b.Policy || a.SlotBits != b.SlotBits || !slices.Equal(a.Roster, b.Roster) {
		return false
	}
	return (isRanked(a) && isRanked(b) || sameRows(a, b)) && slices.EqualFunc(exceptionsOf(a), exceptionsOf(b), sameException)
}

func sameRows(a, b *core.Table) bool {
	for slot := range uint32(a.Slots()) {
		if *a.Row(slot) != *b.Row(slot) {
			return false
		}
	}
	return true
}

// reusePages makes t share identical pages with prev, to save memory while both tables are in use.
func reusePages(t, prev *core.Table) {
	if prev == nil || len(prev.Pages) != len(t.Pages) {
		return
	}
	for i, p := range t.Pages {
		if old := prev.Pages[i]; p.Rows == old.Rows && slices.EqualFunc(p.Exceptions, old.Exceptions, sameException) {
			t.Pages[i] = old
		}
	}
}

// digest returns the SHA-256 of the whole table except its epoch. Numbers are hashed big-endian,
// and strings and lists are length-prefixed.
func digest(t *core.Table) (sum core.Digest) {
	e := encoder{sum: sha256.New(), buf: make([]byte, 0, pageBytes+512)}
	e.text("roost table v1")
	e.text(string(t.Pool))
	e.num(uint64(t.Hash.Algo))
	e.text(string(t.Hash.Key[:]))
	e.num(uint64(t.Policy.Homes))
	e.num(uint64(t.Policy.Owner))
	e.num(uint64(t.Policy.HoldFor))
	e.num(uint64(t.Policy.WalkFloor))
	e.num(uint64(len(t.Roster)))
	for _, n := range t.Roster {
		e.text(string(n.ID))
		e.num(uint64(n.Weight))
		e.flag(n.Closed)
		e.text(n.Zone)
	}
	e.num(uint64(t.SlotBits))
	e.packed = make([]rowBytes, len(t.PackedRows()))
	for i := range e.packed {
		putRow(&e.packed[i], &t.PackedRows()[i])
	}
	for page := range t.Slots() / core.PageSlots {
		e.rows(t, uint32(page)*core.PageSlots)
		var exceptions []core.Exception
		if t.Pages != nil {
			exceptions = t.Pages[page].Exceptions
		}
		e.num(uint64(len(exceptions)))
		for _, ex := range exceptions {
			e.num(uint64(ex.Key))
			e.num(uint64(ex.Cause))
			e.text(ex.Name)
			e.num(uint64(len(ex.Homes)))
			e.refs(ex.Homes)
		}
	}
	e.flush()
	e.sum.Sum(sum[:0])
	return sum
}

type encoder struct {
	sum    hash.Hash
	buf    []byte     // not yet hashed
	packed []rowBytes // the table's PackedRows
}

func (e *encoder) num(v uint64) { e.buf = binary.BigEndian.AppendUint64(e.buf, v) }

func (e *encoder) flag(v bool) {
	if v {
		e.num(1)
	} else {
		e.num(0)
	}
}

func (e *encoder) text(s string) {
	e.num(uint64(len(s)))
	e.buf = append(e.buf, s...)
}

// pageBytes is the size of the encoded rows of a page.
const pageBytes = core.PageSlots * core.RowLen * 2

// rows writes the rows of the page that begins at slot first. It is a specialized version of refs,
// because rows make up nearly all of a table.
func (e *encoder) rows(t *core.Table, first uint32) {
	n := len(e.buf)
	e.buf = slices.Grow(e.buf, pageBytes)[:n+pageBytes]
	page := (*[pageBytes]byte)(e.buf[n:])
	for i := range core.PageSlots {
		b := (*rowBytes)(page[16*i:])
		if slot := first + uint32(i); t.Pages == nil {
			*b = e.packed[t.PackedIndex(slot)]
		} else {
			putRow(b, t.Row(slot))
		}
	}
	e.flush()
}

type rowBytes [core.RowLen * 2]byte

func putRow(b *rowBytes, r *core.Row) {
	binary.BigEndian.PutUint64(b[:], uint64(r[0])<<48|uint64(r[1])<<32|uint64(r[2])<<16|uint64(r[3]))
	binary.BigEndian.PutUint64(b[8:], uint64(r[4])<<48|uint64(r[5])<<32|uint64(r[6])<<16|uint64(r[7]))
}

// refs writes no length prefix. Callers write one where the length is variable.
func (e *encoder) refs(refs []core.NodeRef) {
	for _, r := range refs {
		e.buf = binary.BigEndian.AppendUint16(e.buf, uint16(r))
	}
}

func (e *encoder) flush() {
	e.sum.Write(e.buf)
	e.buf = e.buf[:0]
}
