package h2

import (
	"bytes"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"golang.org/x/net/http2/hpack"
)

// decodeAll returns the names and values of a block, alternating.
func decodeAll(table *Table, block []byte) (all []string, _ error) {
	var d decoder
	for d.begin(table, block); d.next(); {
		all = append(all, string(d.name), string(d.value))
	}
	return all, d.err
}

var invalidBlocks = map[string]string{
	"index 0":                  "\x80",
	"an index after the table": "\xbe",
	"a name after the table":   "\x7e\x00",
	"an evicted entry":         "\x20\x40\x01a\x01b\xbe",
	"half an integer":          "\xff\x80",
	"an integer without end":   "\xff\x80\x80\x80\x80\x80\x80\x80\x80\x80\x80\x01",
	"an index that would wrap": "\xff\x83\xff\xff\xff\x0f",
	"no value":                 "\x00\x01a",
	"half a value":             "\x00\x01a\x05b",
	"a size after a field":     "\x82\x20",
	"a size of 4097":           "\x3f\xe2\x1f",
	"padding of zeros":         "\x01\x81\x00",
	"a byte of padding":        "\x01\x81\xff",
	"EOS":                      "\x01\x84\xff\xff\xff\xff",
}

func TestInvalidBlocksEndTheConnection(t *testing.T) {
	for name, block := range invalidBlocks {
		if why, _ := new(Reader).Decode(&Table{}, []byte(block), 100).(Error); why.Code != CompressionError {
			t.Errorf("%s: Decode returned %v, want COMPRESSION_ERROR", name, why)
		}
	}
}

func TestHPACKTableMatchesReferenceInBoundedMemory(t *testing.T) {
	var block bytes.Buffer
	var table Table
	rnd := rand.New(rand.NewPCG(1, 1))
	ref := hpack.NewEncoder(&block)
	text := func() string { return strings.Repeat("a\xff-"[rnd.IntN(3):], 1<<rnd.IntN(1+rnd.IntN(13))) }
	for i := range 5000 {
		for rnd.IntN(20) == 0 {
			ref.SetMaxDynamicTableSize(rnd.Uint32N(2 * maxTable))
		}
		var want []string
		for range 1 + rnd.IntN(8) {
			f := hpack.HeaderField{Name: text(), Value: text()[1:], Sensitive: rnd.IntN(10) == 0}
			ref.WriteField(f)
			want = append(want, f.Name, f.Value)
		}
		if got, err := decodeAll(&table, block.Next(block.Len())); err != nil || !slices.Equal(got, want) || cap(table.text) > 2*maxTable || cap(table.entries) > 256 {
			t.Fatalf("block %d: decode error %v, fields match: %t, table capacity %d bytes and %d entries; want nil, true, at most %d and 256", i, err, slices.Equal(got, want), cap(table.text), cap(table.entries), 2*maxTable)
		}
	}
}

func FuzzHPACK(f *testing.F) {
	var static []byte
	for i := 1; i < len(staticTable); i++ {
		static = append(static, 0x80|byte(i))
	}
	f.Add(static, []byte("\x3f\x09\x40\x01a\x01b\x7e\x01c\xbe")) // a field evicts the entry of its own name
	for _, block := range invalidBlocks {
		f.Add([]byte("\x40\x01a\x01b"), []byte(block))
	}
	f.Fuzz(func(t *testing.T, first, second []byte) {
		var table Table
		var want []string
		ref := hpack.NewDecoder(maxTable, func(f hpack.HeaderField) { want = append(want, f.Name, f.Value) })
		for _, block := range [][]byte{first, second, second} {
			got, err := decodeAll(&table, block)
			if err != nil {
				// x/net accepts longer integers, and a size update after a field while its table is empty.
				lenient := bytes.Contains(block, []byte("\x80\x80")) || slices.ContainsFunc(block[1:], func(c byte) bool { return c&0xe0 == 0x20 })
				if _, refErr := ref.DecodeFull(block); refErr == nil && !lenient {
					t.Fatalf("decoding %x failed with %v, want it accepted as by x/net", block, err)
				}
				return
			}
			d := decoder{block: block}
			for len(d.block) > 0 && d.block[0]&0xe0 == 0x20 { // x/net accepts only one size update; RFC 7541, section 4.2 allows two
				ref.SetMaxDynamicTableSize(uint32(d.integer(5)))
			}
			want = nil
			if _, err := ref.Write(d.block); err != nil || ref.Close() != nil || !slices.Equal(got, want) {
				t.Fatalf("decoding %x = %q, want %q as in x/net (error %v)", block, got, want, err)
			}
		}
	})
}

func FuzzHuffman(f *testing.F) {
	var all []byte
	for c := range 256 {
		all = append(all, byte(c))
	}
	for i := range 9 {
		f.Add(all[i:])
		f.Add(bytes.Repeat([]byte{0xff}, i))
	}
	f.Fuzz(func(t *testing.T, b []byte) {
		for _, coded := range [][]byte{b, hpack.AppendHuffmanString(nil, string(b))} {
			want, err := hpack.HuffmanDecodeToString(coded)
			if got, ok := huffman.decode(nil, coded); ok != (err == nil) || (ok && string(got) != want) {
				t.Fatalf("huffman.decode(%x) = %q, %v; want %q (error %v) as in x/net", coded, got, ok, want, err)
			}
		}
	})
}
