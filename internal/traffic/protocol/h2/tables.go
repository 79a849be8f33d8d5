package h2

import "bytes"

// This file holds the read-only tables of RFC 7541.

// staticTable is the table of appendix A, indexed from 1. staticIndex maps each name to its first
// entry.
var staticTable, staticIndex = newStaticTable(
	":authority", ":method=GET", ":method=POST", ":path=/", ":path=/index.html", ":scheme=http", ":scheme=https", ":status=200",
	":status=204", ":status=206", ":status=304", ":status=400", ":status=404", ":status=500", "accept-charset",
	"accept-encoding=gzip, deflate", "accept-language", "accept-ranges", "accept", "access-control-allow-origin", "age", "allow",
	"authorization", "cache-control", "content-disposition", "content-encoding", "content-language", "content-length",
	"content-location", "content-range", "content-type", "cookie", "date", "etag", "expect", "expires", "from", "host",
	"if-match", "if-modified-since", "if-none-match", "if-range", "if-unmodified-since", "last-modified", "link", "location",
	"max-forwards", "proxy-authenticate", "proxy-authorization", "range", "referer", "refresh", "retry-after", "server",
	"set-cookie", "strict-transport-security", "transfer-encoding", "user-agent", "vary", "via", "www-authenticate",
)

// Indexes of the pseudo-header fields in the static table.
const authorityIndex, methodIndex, pathIndex, schemeIndex, statusIndex = 1, 2, 4, 6, 8

func newStaticTable(fields ...string) (table [62]struct{ name, value []byte }, index map[string]int) {
	index = map[string]int{}
	for i := len(fields); i > 0; i-- {
		table[i].name, table[i].value, _ = bytes.Cut([]byte(fields[i-1]), []byte("="))
		index[string(table[i].name)] = i
	}
	return table, index
}

// huffman is the code of appendix B. It is canonical, so the code lengths of the symbols define it
// completely. The last symbol is EOS.
var huffman = newCode([257]uint8{
	13, 23, 28, 28, 28, 28, 28, 28, 28, 24, 30, 28, 28, 30, 28, 28, 28, 28, 28, 28, 28, 28, 30, 28, 28, 28, 28, 28, 28, 28, 28, 28,
	6, 10, 10, 12, 13, 6, 8, 11, 10, 10, 8, 11, 8, 6, 6, 6, 5, 5, 5, 6, 6, 6, 6, 6, 6, 6, 7, 8, 15, 6, 12, 10,
	13, 6, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7, 8, 7, 8, 13, 19, 13, 14, 6,
	15, 5, 6, 5, 6, 5, 6, 6, 6, 5, 7, 7, 6, 6, 6, 5, 6, 7, 6, 5, 5, 6, 7, 7, 7, 7, 7, 15, 11, 14, 13, 28,
	20, 22, 20, 20, 22, 22, 22, 23, 22, 23, 23, 23, 23, 23, 24, 23, 24, 24, 22, 23, 24, 23, 23, 23, 23, 21, 22, 23, 22, 23, 23, 24,
	22, 21, 20, 22, 22, 23, 23, 21, 23, 22, 22, 24, 21, 22, 23, 23, 21, 21, 22, 21, 23, 22, 23, 23, 20, 22, 22, 22, 23, 22, 22, 23,
	26, 26, 20, 19, 22, 23, 22, 25, 26, 26, 26, 27, 27, 26, 24, 25, 19, 21, 26, 27, 27, 26, 27, 24, 21, 21, 26, 26, 28, 27, 27, 27,
	20, 24, 20, 21, 22, 21, 21, 23, 22, 22, 25, 25, 24, 24, 26, 23, 26, 27, 26, 26, 27, 27, 27, 27, 27, 28, 27, 27, 27, 27, 27, 26,
	30,
})

// code is a canonical Huffman code. Shorter code words come first, and words of equal length are
// ordered by symbol.
type code struct {
	short   [256]struct{ symbol, bits uint8 } // indexed by the next 8 bits; bits is 0 if the word is longer
	end     [31]uint32                        // for each length, the last word plus one
	upTo    [31]uint32                        // for each length, the number of words up to that length
	symbols []uint16                          // ordered by code word
}

func newCode(lengths [257]uint8) *code {
	c := &code{}
	word := uint32(0)
	for bits := uint8(1); bits <= 30; bits++ {
		word <<= 1
		for symbol, n := range lengths {
			if n != bits {
				continue
			}
			for rest := uint32(0); bits <= 8 && rest < 1<<(8-bits); rest++ {
				s := &c.short[word<<(8-bits)|rest]
				s.symbol = uint8(symbol)
				s.bits = bits
			}
			c.symbols = append(c.symbols, uint16(symbol))
			word++
		}
		c.end[bits] = word
		c.upTo[bits] = uint32(len(c.symbols))
	}
	return c
}

// decode appends the decoded src to dst. src must not contain EOS, and its padding must be fewer
// than 8 bits, all set (RFC 7541, 5.2).
func (c *code) decode(dst, src []byte) (_ []byte, ok bool) {
	var next uint64 // unconsumed bits, left-aligned
	for have := uint8(0); ; {
		for ; have <= 56 && len(src) > 0; have, src = have+8, src[1:] {
			next |= uint64(src[0]) << (56 - have)
		}
		symbol := uint16(c.short[next>>56].symbol)
		bits := c.short[next>>56].bits
		if bits == 0 {
			for bits = 9; uint32(next>>(64-bits)) >= c.end[bits]; {
				bits++
			}
			symbol = c.symbols[c.upTo[bits]-(c.end[bits]-uint32(next>>(64-bits)))]
		}
		if bits > have || symbol > 255 {
			return dst, have < 8 && next>>(64-have) == 1<<have-1
		}
		dst = append(dst, byte(symbol))
		next = next << bits
		have = have - bits
	}
}
