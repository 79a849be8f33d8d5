package wsframe

import (
	"bytes"
	"encoding/binary"
	"testing"
)

// The examples are those of RFC 6455, 5.7.
func TestRFC6455ExampleFramesAreParsed(t *testing.T) {
	for _, c := range []struct {
		frame   string
		op      Opcode
		final   bool
		length  uint64
		payload string
	}{
		{"\x81\x05Hello", Text, true, 5, "Hello"},
		{"\x81\x85\x37\xfa\x21\x3d\x7f\x9f\x4d\x51\x58", Text, true, 5, "Hello"},
		{"\x01\x03Hel", Text, false, 3, "Hel"},
		{"\x80\x02lo", Continuation, true, 2, "lo"},
		{"\x89\x05Hello", Ping, true, 5, "Hello"},
		{"\x8a\x85\x37\xfa\x21\x3d\x7f\x9f\x4d\x51\x58", Pong, true, 5, "Hello"},
		{"\x82\x7e\x01\x00", Binary, true, 256, ""},
		{"\x82\x7f\x00\x00\x00\x00\x00\x01\x00\x00", Binary, true, 65536, ""},
	} {
		var h Header
		b := []byte(c.frame)
		b = b[h.Parse(b):]
		if !h.Complete() || h.Opcode() != c.op || h.Final() != c.final || h.Left != c.length {
			t.Errorf("Parse(%q) = %+v, want a complete header with opcode %v, final %t and length %d", c.frame, h, c.op, c.final, c.length)
		}
		if got := h.Unmask(nil, h.Payload(b)); string(got) != c.payload {
			t.Errorf("payload of the frame %q = %q, want %q", c.frame, got, c.payload)
		}
	}
}

func TestAppendHeaderUsesTheShortestLength(t *testing.T) {
	for length, size := range map[int]int{0: 2, 125: 2, 126: 4, 65535: 4, 65536: 10} {
		var h Header
		b := AppendHeader(nil, Binary, length)
		n := h.Parse(b)
		if len(b) != size || n != size || !h.Complete() || h.Left != uint64(length) || h.Opcode() != Binary || !h.Final() || h.Masked() {
			t.Errorf("AppendHeader for the length %d = %x, which parses as %+v; want a final, unmasked binary header of %d bytes", length, b, h, size)
		}
	}
}

// decode is a reference decoder for a frame whose header lies in one piece. size is 0 if the header
// is incomplete.
func decode(b []byte) (size int, length uint64, payload []byte) {
	padded := append(bytes.Clone(b), make([]byte, 14)...)
	size = 2
	length = uint64(padded[1] & 0x7f)
	switch length {
	case 126:
		size = 4
		length = uint64(binary.BigEndian.Uint16(padded[2:]))
	case 127:
		size = 10
		length = binary.BigEndian.Uint64(padded[2:])
	}
	var key [4]byte
	if padded[1] >= 0x80 {
		size += copy(key[:], padded[size:])
	}
	if len(b) < size {
		return 0, 0, nil
	}
	for i := 0; size+i < len(b) && uint64(i) < length; i++ {
		payload = append(payload, b[size+i]^key[i%4])
	}
	return size, length, payload
}

// FuzzHeader checks that a frame in pieces of any size gives the result of the reference decoder.
func FuzzHeader(f *testing.F) {
	for _, frame := range []string{"", "\x81", "\x88\x00next", "\xc1\x85\x37\xfa\x21\x3d\x7f\x9f\x4d\x51\x58next", "\x02\xfe\x00\x07maskpayload",
		"\x82\xff\xff\xff\xff\xff\xff\xff\xff\xffmaskpayload", "\x82\x7f\x00\x00"} {
		for piece := range uint8(4) {
			f.Add([]byte(frame), piece)
		}
	}
	f.Fuzz(func(t *testing.T, b []byte, piece uint8) {
		var h Header
		var size int
		var payload []byte
		for rest := b; len(rest) > 0; {
			next := rest[:min(len(rest), 1+int(piece))]
			rest = rest[len(next):]
			n := h.Parse(next)
			size += n
			payload = h.Unmask(payload, h.Payload(next[n:]))
		}
		wantSize, length, want := decode(b)
		if h.Complete() != (wantSize > 0) {
			t.Fatalf("Complete() for %x = %v, want %v", b, h.Complete(), wantSize > 0)
		}
		if wantSize == 0 {
			return
		}
		if size != wantSize || h.Left != length-uint64(len(want)) || !bytes.Equal(payload, want) {
			t.Fatalf("header size %d, payload %x, %d bytes left; want %d, %x, %d", size, payload, h.Left, wantSize, want, length-uint64(len(want)))
		}
		op := Opcode(b[0] % 16)
		if h.Opcode() != op || h.IsControl() != (op >= Close) || h.Final() != (b[0] >= 128) || h.Extended() != (b[0]%128 >= 16) ||
			h.Masked() != (b[1] >= 128) || h.Short() != (b[1]%128 < 126) {
			t.Fatalf("header %+v reports an opcode or flags that differ from its first bytes %x", h, b[:2])
		}
	})
}
