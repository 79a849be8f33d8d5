// Package wsframe parses and writes the headers of WebSocket frames (RFC 6455, 5.2). It accepts
// every header; callers decide which frames are valid.
package wsframe

import (
	"encoding/binary"
	"math/bits"
)

// Opcode is the type of a frame.
type Opcode uint8

// The opcodes that RFC 6455 defines.
const (
	Continuation Opcode = 0
	Text         Opcode = 1
	Binary       Opcode = 2
	Close        Opcode = 8
	Ping         Opcode = 9
	Pong         Opcode = 10
)

const (
	// MinHeader is the size of the shortest header. These bytes hold the opcode and all flags.
	MinHeader = 2
	// MaxControl is the maximum payload of a control frame in bytes.
	MaxControl = 125
)

// Bits and values in the first two bytes of a header.
const (
	finalBit     = 0x80
	reservedBits = 0x70
	opcodeBits   = 0x0f
	controlBit   = 0x08

	maskBit  = 0x80
	length16 = 126
	length64 = 127
)

// Mask is a masking key, rotated so that its lowest byte applies to the next byte of the payload.
// The zero Mask changes nothing.
type Mask uint32

// At returns the byte that masks the payload i bytes further on.
func (m Mask) At(i int) byte { return byte(m.after(i)) }

func (m Mask) after(n int) Mask { return Mask(bits.RotateLeft32(uint32(m), -8*(n%4))) }

// Header is a frame's header, and the position in its payload. The zero value is ready to parse a
// frame.
type Header struct {
	Left uint64 // remaining bytes of the payload; valid once the header is complete
	Mask Mask   // valid once the header is complete

	first, second byte
	parsed        uint8 // bytes of the header consumed so far
}

// Parse consumes b up to the end of the header, and returns the number of bytes consumed. Call it
// with the following bytes until Complete returns true.
func (h *Header) Parse(b []byte) (n int) {
	for ; n < len(b) && !h.Complete(); n++ {
		switch c := b[n]; {
		case h.parsed == 0:
			h.first = c
		case h.parsed == 1:
			h.second = c
			if h.Short() {
				h.Left = uint64(c &^ maskBit)
			}
		case h.parsed < h.lengthEnd():
			h.Left = h.Left<<8 | uint64(c)
		default:
			h.Mask = h.Mask>>8 | Mask(c)<<24
		}
		h.parsed++
	}
	return n
}

// lengthEnd returns the offset of the first byte after the length.
func (h *Header) lengthEnd() uint8 {
	switch h.second &^ maskBit {
	case length16:
		return MinHeader + 2
	case length64:
		return MinHeader + 8
	}
	return MinHeader
}

// Complete reports whether the whole header has been parsed.
func (h *Header) Complete() bool {
	if h.Masked() {
		return h.parsed == h.lengthEnd()+4
	}
	return h.parsed == h.lengthEnd()
}

// Opcode returns the frame's type. Like IsControl, Final and Extended, it is valid after one byte.
func (h *Header) Opcode() Opcode { return Opcode(h.first & opcodeBits) }

// IsControl reports whether the frame is a control frame, and so not part of a message.
func (h *Header) IsControl() bool { return h.first&controlBit != 0 }

// Final reports whether the frame is the last of its message.
func (h *Header) Final() bool { return h.first&finalBit != 0 }

// Extended reports whether a reserved bit is set: an extension has transformed the payload, usually
// by compression.
func (h *Header) Extended() bool { return h.first&reservedBits != 0 }

// Masked reports whether the frame has a masking key. Like Short, it is valid after MinHeader bytes.
func (h *Header) Masked() bool { return h.second&maskBit != 0 }

// Short reports whether the header has no extended length, as control frames require.
func (h *Header) Short() bool { return h.second&^maskBit <= MaxControl }

// Payload returns the start of b that belongs to the frame's payload. It does not consume it.
func (h *Header) Payload(b []byte) []byte { return b[:min(uint64(len(b)), h.Left)] }

// Skip consumes n bytes of the payload.
func (h *Header) Skip(n int) {
	h.Left -= uint64(n)
	h.Mask = h.Mask.after(n)
}

// Unmask consumes payload, the next bytes of the frame's payload, and appends them to dst unmasked.
func (h *Header) Unmask(dst, payload []byte) []byte {
	for i, c := range payload {
		dst = append(dst, c^h.Mask.At(i))
	}
	h.Skip(len(payload))
	return dst
}

// AppendHeader appends the header of a final, unmasked frame with length bytes of payload.
func AppendHeader(dst []byte, op Opcode, length int) []byte {
	dst = append(dst, finalBit|byte(op))
	switch {
	case length < length16:
		return append(dst, byte(length))
	case length < 1<<16:
		return binary.BigEndian.AppendUint16(append(dst, length16), uint16(length))
	}
	return binary.BigEndian.AppendUint64(append(dst, length64), uint64(length))
}
