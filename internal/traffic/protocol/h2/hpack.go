package h2

// maxTable is the maximum size of a peer's dynamic table. It is the protocol's default (RFC 9113,
// 6.5.2).
const maxTable = 4096

// entryOverhead is added to the size of each entry's name and value (RFC 7541, 4.1).
const entryOverhead = 32

var (
	errBlock error = Error{CompressionError, "a field block is not valid HPACK"}
	// ErrTableSize is returned if a peer sets a table size above the allowed maximum.
	ErrTableSize error = Error{CompressionError, "the header table is larger than 4096 bytes"}
)

// Table is the dynamic table for decoding one peer's field blocks. It uses only as much memory as
// the peer has filled. The zero Table is ready to use.
//
// The encoder uses no dynamic table, as in HAProxy and nginx. One client's fields therefore cannot
// affect the encoded size of another's (RFC 7541, 7.1).
type Table struct {
	text    []byte  // names and values, oldest first
	entries []entry // oldest first
	evicted int     // number of leading entries that are evicted; removed when space is needed
	size    int     // size of the remaining entries, as defined by the RFC
	cut     int     // how far below maxTable the peer has set its limit
}

type entry struct{ name, value, end uint16 } // offsets in text

func (t *Table) at(index int) (name, value []byte, ok bool) {
	if index < len(staticTable) {
		return staticTable[index].name, staticTable[index].value, index > 0
	}
	i := len(t.entries) - 1 - (index - len(staticTable))
	if i < t.evicted {
		return nil, nil, false
	}
	e := t.entries[i]
	return t.text[e.name:e.value], t.text[e.value:e.end], true
}

// evict evicts entries until size more bytes fit, and reports whether they do.
func (t *Table) evict(size int) bool {
	for ; t.size > 0 && t.size+size > maxTable-t.cut; t.evicted++ {
		t.size -= int(t.entries[t.evicted].end-t.entries[t.evicted].name) + entryOverhead
	}
	return size <= maxTable-t.cut
}

// add inserts a field. name and value must not alias the table's memory.
func (t *Table) add(name, value []byte) {
	n := len(name) + len(value)
	if !t.evict(n + entryOverhead) {
		return
	}
	if t.evicted > 0 && (len(t.text)+n > cap(t.text) || len(t.entries) == cap(t.entries)) {
		gone := t.entries[t.evicted-1].end
		t.text = t.text[:copy(t.text, t.text[gone:])]
		for i, e := range t.entries[t.evicted:] {
			t.entries[i] = entry{e.name - gone, e.value - gone, e.end - gone}
		}
		t.entries = t.entries[:len(t.entries)-t.evicted]
		t.evicted = 0
	}
	at := len(t.text)
	t.text = append(append(t.text, name...), value...)
	t.entries = append(t.entries, entry{uint16(at), uint16(at + len(name)), uint16(at + n)})
	t.size += n + entryOverhead
}

// decoder reads one field block.
type decoder struct {
	table             *Table
	block             []byte // unread input
	err               error
	name, value       []byte // the last field; valid until the next is read
	nameBuf, valueBuf []byte
}

// begin starts decoding a block, and applies any leading table size updates (RFC 7541, 4.2).
func (d *decoder) begin(t *Table, block []byte) {
	d.table = t
	d.block = block
	d.err = nil
	for d.err == nil && len(d.block) > 0 && d.block[0]&0xe0 == 0x20 {
		if size := d.integer(5); size > maxTable {
			d.err = ErrTableSize
		} else {
			t.cut = maxTable - size
			t.evict(0)
		}
	}
}

// next reads a field (RFC 7541, 6). It returns false at the end of the block or after setting
// d.err.
func (d *decoder) next() bool {
	if d.err != nil || len(d.block) == 0 {
		return false
	}
	switch first := d.block[0]; {
	case first&0x80 != 0:
		d.lookUp(d.integer(7))
	case first&0x40 != 0:
		d.literal(d.integer(6))
		d.nameBuf = append(d.nameBuf[:0], d.name...)
		d.name = d.nameBuf
		d.table.add(d.name, d.value)
	case first&0x20 == 0:
		d.literal(d.integer(4))
	default:
		d.err = errBlock
	}
	return d.err == nil
}

func (d *decoder) lookUp(index int) {
	var ok bool
	d.name, d.value, ok = d.table.at(index)
	if !ok {
		d.err = errBlock
	}
}

func (d *decoder) literal(index int) {
	if index == 0 {
		d.name = d.text(&d.nameBuf)
	} else {
		d.lookUp(index)
	}
	d.value = d.text(&d.valueBuf)
}

// integer reads an integer whose prefix is the low bits of the next byte (RFC 7541, 5.1).
func (d *decoder) integer(bits int) int {
	b := d.block
	most := 1<<bits - 1
	n := int(b[0]) & most
	if n < most {
		d.block = b[1:]
		return n
	}
	for i := 1; i < len(b) && i <= 5; i++ { // five bytes are enough for any setting
		if n = int(min(int64(n)+int64(b[i]&0x7f)<<(7*(i-1)), 1<<30)); b[i] < 0x80 {
			d.block = b[i+1:]
			return n
		}
	}
	d.err = errBlock
	return 0
}

// text reads a string (RFC 7541, 5.2). A Huffman-coded string is decoded into buf.
func (d *decoder) text(buf *[]byte) []byte {
	if len(d.block) == 0 {
		d.err = errBlock
		return nil
	}
	coded := d.block[0]&0x80 != 0
	n := d.integer(7)
	if d.err != nil || n > len(d.block) {
		d.err = errBlock
		return nil
	}
	text := d.block[:n]
	d.block = d.block[n:]
	if !coded {
		return text
	}
	var ok bool
	*buf, ok = huffman.decode((*buf)[:0], text)
	if !ok {
		d.err = errBlock
	}
	return *buf
}

// appendInteger appends n, with its prefix in the low bits of first.
func appendInteger(dst []byte, first byte, bits, n int) []byte {
	most := 1<<bits - 1
	if n < most {
		return append(dst, first|byte(n))
	}
	dst = append(dst, first|byte(most))
	for n -= most; n >= 0x80; n >>= 7 {
		dst = append(dst, byte(n)|0x80)
	}
	return append(dst, byte(n))
}

// appendField appends a field whose name is in lower case.
func appendField(dst, name, value []byte) []byte {
	index := staticIndex[string(name)]
	kind := byte(0)
	switch string(name) {
	case "authorization", "proxy-authorization", "cookie", "set-cookie":
		kind = 0x10 // never indexed, even by later proxies (RFC 7541, 7.1.3)
	}
	if dst = appendInteger(dst, kind, 4, index); index == 0 {
		dst = append(appendInteger(dst, 0, 7, len(name)), name...)
	}
	return append(appendInteger(dst, 0, 7, len(value)), value...)
}

// appendPseudo appends a pseudo-header field. index is the first static table entry with the
// field's name; the entries with its common values start there.
func appendPseudo(dst []byte, index int, value []byte) []byte {
	for i := index; string(staticTable[i].name) == string(staticTable[index].name); i++ {
		if string(staticTable[i].value) == string(value) {
			return append(dst, 0x80|byte(i))
		}
	}
	return append(appendInteger(append(dst, byte(index)), 0, 7, len(value)), value...)
}
