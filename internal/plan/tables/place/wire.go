package place

import (
	"bytes"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"time"

	"roost/internal/core"
)

// writer produces the format that [decoder] reads. Numbers are unsigned varints, and strings are
// length-prefixed.
type writer struct{ b []byte }

func (w *writer) num(v uint64) { w.b = binary.AppendUvarint(w.b, v) }

func (w *writer) text(s string) {
	w.num(uint64(len(s)))
	w.b = append(w.b, s...)
}

// head writes the table's pool, epoch, hash and policy.
func (w *writer) head(t *core.Table) {
	w.text(string(t.Pool))
	w.num(t.Epoch.Era)
	w.num(t.Epoch.Term)
	w.num(t.Epoch.Seq)
	w.b = append(w.b, t.Epoch.Leader[:]...)
	w.num(uint64(t.Hash.Algo))
	w.b = append(w.b, t.Hash.Key[:]...)
	w.num(uint64(t.Policy.Homes))
	w.num(uint64(t.Policy.Owner))
	w.num(uint64(t.Policy.HoldFor))
	w.num(uint64(t.Policy.WalkFloor))
}

func (w *writer) node(n *core.RosterNode) {
	w.text(string(n.ID))
	weight := uint64(n.Weight) << 1
	if n.Closed {
		weight |= 1
	}
	w.num(weight)
	w.text(n.Zone)
}

func (w *writer) key(k core.KeyHash) { w.b = binary.BigEndian.AppendUint64(w.b, uint64(k)) }

func (w *writer) exception(ex *core.Exception) {
	w.key(ex.Key)
	w.num(uint64(ex.Cause))
	w.text(ex.Name)
	w.num(uint64(len(ex.Homes)))
	for _, ref := range ex.Homes {
		w.num(uint64(ref))
	}
}

// seal appends the SHA-256 of the bytes written so far and returns the result.
func (w *writer) seal() []byte {
	sum := sha256.Sum256(w.b)
	return append(w.b, sum[:]...)
}

// unseal verifies the magic and checksum and returns the bytes between them.
func unseal(magic string, b []byte) ([]byte, error) {
	body, ok := bytes.CutPrefix(b, []byte(magic))
	if !ok {
		return nil, errors.New("unknown format or newer version")
	}
	if len(body) < sha256.Size {
		return nil, errors.New("truncated data")
	}
	end := len(b) - sha256.Size
	if sum := sha256.Sum256(b[:end]); !bytes.Equal(sum[:], b[end:]) {
		return nil, errors.New("corrupt data: checksum mismatch")
	}
	return body[:len(body)-sha256.Size], nil
}

// decoder reads the format that writer produces. After the first error, all reads return zero
// values.
type decoder struct {
	b   []byte
	err error // the first error
}

func (d *decoder) fail(format string, args ...any) {
	if d.err == nil {
		d.err = fmt.Errorf(format, args...)
		d.b = nil
	}
}

func (d *decoder) num() uint64 {
	v, n := binary.Uvarint(d.b)
	if n <= 0 {
		d.fail("truncated data")
		return 0
	}
	d.b = d.b[n:]
	return v
}

func (d *decoder) upTo(what string, most uint64) uint64 {
	v := d.num()
	if v > most {
		d.fail("%s is %d, but the maximum is %d", what, v, most)
		return 0
	}
	return v
}

// count reads the length of a list. Each entry takes at least one byte, so the length cannot exceed
// the remaining input.
func (d *decoder) count(what string) int {
	return int(d.upTo("number of "+what, uint64(len(d.b))))
}

func (d *decoder) take(n uint64) []byte {
	if n > uint64(len(d.b)) {
		d.fail("truncated data")
		return nil
	}
	out := d.b[:n]
	d.b = d.b[n:]
	return out
}

func (d *decoder) text() string { return string(d.take(d.num())) }

func (d *decoder) copy(dst []byte) { copy(dst, d.take(uint64(len(dst)))) }

// head reads what writer.head wrote.
func (d *decoder) head(t *core.Table) {
	t.Pool = core.PoolID(d.text())
	t.Epoch = core.Epoch{Era: d.num(), Term: d.num(), Seq: d.num()}
	d.copy(t.Epoch.Leader[:])
	t.Hash.Algo = core.HashAlgo(d.upTo("hash algorithm", uint64(core.SipHash13)))
	d.copy(t.Hash.Key[:])
	t.Policy = core.Policy{
		Homes:     uint8(d.upTo("homes", core.MaxHomes)),
		Owner:     core.Ownership(d.upTo("owner", uint64(core.Strict))),
		HoldFor:   time.Duration(d.upTo("hold time", 1<<63-1)),
		WalkFloor: uint32(d.upTo("walk floor", 1<<32-1)),
	}
	switch {
	case d.err != nil:
	case t.Hash.Algo != core.SipHash13:
		d.fail("hash algorithm %d is unknown", t.Hash.Algo)
	case t.Policy.Homes == 0:
		d.fail("number of homes is 0")
	}
}

func (d *decoder) node() core.RosterNode {
	n := core.RosterNode{ID: core.NodeID(d.text())}
	weight := d.upTo("share", core.MaxWeight<<1|1)
	n.Weight = uint32(weight >> 1)
	n.Closed = weight&1 == 1
	n.Zone = d.text()
	return n
}

// checkNames checks that all nodes have unique, nonempty names and that the roster is small enough
// for NodeRefs.
func (d *decoder) checkNames(roster []core.RosterNode) {
	if len(roster) > core.MaxNodes {
		d.fail("%d nodes, but the maximum is %d", len(roster), core.MaxNodes)
	}
	known := make(map[core.NodeID]bool, len(roster))
	for i := range roster {
		id := roster[i].ID
		if id == "" || known[id] {
			d.fail("empty or duplicate node name %q", id)
		}
		known[id] = true
	}
}

func (d *decoder) slotBits() uint8 {
	n := uint8(d.upTo("slot bits", core.MaxSlotBits))
	if n < core.MinSlotBits {
		d.fail("%d slot bits, but the minimum is %d", n, core.MinSlotBits)
	}
	return n
}

func (d *decoder) key() core.KeyHash {
	var key [8]byte
	d.copy(key[:])
	return core.KeyHash(binary.BigEndian.Uint64(key[:]))
}

// exceptions reads a list of exceptions, which must be sorted by key and have no duplicate keys.
func (d *decoder) exceptions(nodes int) (out []core.Exception) {
	last := make([]int, nodes) // by NodeRef: 1-based index of the last exception that named the node
	for i := range d.count("exceptions") {
		ex := core.Exception{Key: d.key()}
		ex.Cause = core.Cause(d.upTo("cause", uint64(core.MaxCause)))
		ex.Name = d.text()
		for range d.count("homes") {
			ref := core.NodeRef(d.upTo("home", core.MaxNodes))
			if int(ref) >= nodes || last[ref] == i+1 {
				d.fail("exception %d: node %d is unknown or listed twice", i, ref)
				return nil
			}
			last[ref] = i + 1
			ex.Homes = append(ex.Homes, ref)
		}
		if ex.Cause == 0 || (i > 0 && ex.Key <= out[i-1].Key) {
			d.fail("exception %d has no cause or is out of order", i)
			return nil
		}
		out = append(out, ex)
	}
	return out
}

// bitWriter packs numbers, most significant bit first.
type bitWriter struct {
	b    []byte
	word uint64 // bits not yet in b, at the low end
	n    int    // number of pending bits in word
}

func (w *bitWriter) put(v uint64, width int) {
	w.word = w.word<<width | v
	for w.n += width; w.n >= 8; w.n -= 8 {
		w.b = append(w.b, byte(w.word>>(w.n-8)))
	}
}

func (w *bitWriter) bytes() []byte {
	if w.n > 0 {
		w.put(0, 8-w.n)
	}
	return w.b
}

// bitReader unpacks what bitWriter packed.
type bitReader struct {
	b    []byte
	word uint64
	n    int
}

func (r *bitReader) take(width int) (v uint64, ok bool) {
	for ; r.n < width; r.n += 8 {
		if len(r.b) == 0 {
			return 0, false
		}
		r.word = r.word<<8 | uint64(r.b[0])
		r.b = r.b[1:]
	}
	r.n -= width
	return r.word >> r.n & (1<<width - 1), true
}

// empty reports whether only the last byte's padding bits remain, and they are all zero.
func (r *bitReader) empty() bool { return len(r.b) == 0 && r.n < 8 && r.word&(1<<r.n-1) == 0 }
