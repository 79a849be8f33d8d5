package redirect

import "encoding/binary"

// Bits and opcodes in the first byte of a frame (RFC 6455, 5.2).
const (
	final     = 0x80
	extended  = 0x70 // an extension has transformed the payload, usually by compression
	opcode    = 0x0f
	isControl = 0x08
	opText    = 0x01
	opBinary  = 0x02
	opClose   = 0x08
)

const (
	// serviceRestart is the close code that asks a client to reconnect. Many libraries treat 1000
	// and 1001 as final.
	serviceRestart = 1012
	maxCloseReason = 123
)

// frame is the parser's position within a WebSocket message.
type frame struct {
	left       uint64 // remaining bytes of the payload
	mask       uint32 // the lowest byte applies to the next payload byte
	first      byte
	begun      uint8 // how many of the first two header bytes have been read
	lengthLeft uint8 // remaining bytes of the extended length
	maskLeft   uint8
	fragmented bool // more frames of the message follow
}

// next consumes one header byte or a piece of payload, and returns the number of bytes consumed.
// data is the message payload among them, still masked with mask.
func (w *frame) next(b []byte) (n int, data []byte, mask uint32) {
	n = 1
	switch c := b[0]; {
	case w.begun == 0:
		w.first, w.begun = c, 1
		if c&isControl == 0 {
			w.fragmented = c&final == 0
		}
	case w.begun == 1:
		w.begun, w.maskLeft = 2, c>>7*4
		switch c &= 0x7f; c {
		case 126:
			w.lengthLeft = 2
		case 127:
			w.lengthLeft = 8
		default:
			w.left = uint64(c)
		}
	case w.lengthLeft > 0:
		w.left, w.lengthLeft = w.left<<8|uint64(c), w.lengthLeft-1
	case w.maskLeft > 0:
		w.mask, w.maskLeft = w.mask>>8|uint32(c)<<24, w.maskLeft-1
	default:
		if n = int(min(uint64(len(b)), w.left)); w.first&isControl == 0 {
			data, mask = b[:n], w.mask
		}
		w.left, w.mask = w.left-uint64(n), maskAfter(w.mask, n)
	}
	if w.begun == 2 && w.lengthLeft == 0 && w.maskLeft == 0 && w.left == 0 {
		*w = frame{fragmented: w.fragmented}
	}
	return n, data, mask
}

// scanFrames implements Scan for a WebSocket. MQTT packets need not be aligned with frames, so a
// boundary is a position at which both end.
func (f *Framing) scanFrames(s Side, b []byte) (end int) {
	w := &f.Partial[s].frame
	for i := 0; i < len(b); {
		n, data, mask := w.next(b[i:])
		switch {
		case len(data) > 0:
			f.scanPackets(s, data, mask)
		case w.first&extended != 0:
			f.stopParsingPackets(s)
		case w.first&opcode == opClose && s == Node:
			f.flags |= dismissed
		}
		if i += n; w.begun == 0 && f.Between(s) {
			end = i
		}
	}
	return end
}

// unframe returns the unmasked payload of the messages in b.
func unframe(b []byte) (payload []byte) {
	for w := (frame{}); len(b) > 0; {
		n, data, mask := w.next(b)
		for i, c := range data {
			payload = append(payload, c^byte(maskAfter(mask, i)))
		}
		b = b[n:]
	}
	return payload
}

func appendFrame(dst []byte, op byte, payload []byte) []byte {
	dst = append(dst, final|op)
	switch n := len(payload); {
	case n < 126:
		dst = append(dst, byte(n))
	case n < 1<<16:
		dst = binary.BigEndian.AppendUint16(append(dst, 126), uint16(n))
	default:
		dst = binary.BigEndian.AppendUint64(append(dst, 127), uint64(n))
	}
	return append(dst, payload...)
}

func appendClose(dst []byte, reason string) []byte {
	return appendFrame(dst, opClose, append(binary.BigEndian.AppendUint16(nil, serviceRestart), reason...))
}
