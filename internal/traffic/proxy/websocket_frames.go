package proxy

import (
	"encoding/binary"

	"roost/internal/traffic/mqtt"
)

// Bits and values in the first two bytes of a frame (RFC 6455, 5.2).
const (
	finBit       = 0x80
	reservedBits = 0x70
	opcodeBits   = 0x0f
	maskBit      = 0x80

	opContinue = 0
	opText     = 1
	opBinary   = 2
	opClose    = 8
	opPing     = 9
	opPong     = 10

	maxControl = 125 // maximum payload of a control frame in bytes
	length16   = 126
	length64   = 127
)

// frameReader extracts a client's first non-empty message from its frames.
type frameReader struct {
	mqtt  bool // an MQTT CONNECT may continue in further messages
	state framesState

	frame      frameHeader // current data frame; its length is the number of bytes left
	fragmented bool        // the next data frame continues a message
}

type framesState uint8

const (
	readingFrames framesState = iota
	messageEnded
	clientCloses
	framesInvalid
)

type frameHeader struct {
	length uint64
	mask   [4]byte
	maskAt uint8
	opcode uint8
	fin    bool
}

// read appends payload data to message and pongs to out. The caller must pass any unused bytes
// again, together with more input.
func (r *frameReader) read(message, out, in []byte) (_, _ []byte, used int) {
	for r.state == readingFrames && used < len(in) {
		if r.frame.length == 0 {
			h, size := r.readHeader(in[used:])
			if size == 0 {
				break
			}
			if used += size; h.opcode >= opClose {
				payload := in[used:][:h.length]
				out, used = r.answerControl(out, &h, payload), used+len(payload)
				continue
			}
			r.frame, r.fragmented = h, !h.fin
		}
		n := int(min(r.frame.length, uint64(len(in)-used)))
		message, used = r.frame.unmask(message, in[used:][:n]), used+n
		if r.frame.length == 0 && r.frame.fin && len(message) > 0 && !(r.mqtt && message[0] == mqtt.TypeConnect) {
			r.state = messageEnded
		}
	}
	return message, out, used
}

// readHeader parses a frame header. It returns size 0 if the header is invalid or incomplete, or if
// a control frame's payload is incomplete.
func (r *frameReader) readHeader(b []byte) (h frameHeader, size int) {
	if len(b) < 2 {
		return h, 0
	}
	h = frameHeader{opcode: b[0] & opcodeBits, fin: b[0]&finBit != 0, length: uint64(b[1] &^ maskBit)}
	if b[0]&reservedBits != 0 || b[1]&maskBit == 0 || !r.mayFollow(&h) {
		r.state = framesInvalid
		return h, 0
	}
	var length [8]byte
	extra := 0
	switch h.length {
	case length16:
		extra = 2
	case length64:
		extra = 8
	}
	if size = 2 + extra + len(h.mask); len(b) < size || h.opcode >= opClose && len(b) < size+int(h.length) {
		return h, 0
	}
	if copy(length[len(length)-extra:], b[2:]) > 0 {
		h.length = binary.BigEndian.Uint64(length[:])
	}
	copy(h.mask[:], b[2+extra:])
	return h, size
}

func (r *frameReader) mayFollow(h *frameHeader) bool {
	switch h.opcode {
	case opContinue:
		return r.fragmented
	case opText, opBinary:
		return !r.fragmented
	case opClose, opPing, opPong:
		return h.fin && h.length <= maxControl
	}
	return false
}

// answerControl handles a control frame. It answers a ping, although the node will answer it again
// later; clients ignore unexpected pongs (RFC 6455, 5.5.3).
func (r *frameReader) answerControl(out []byte, h *frameHeader, payload []byte) []byte {
	switch h.opcode {
	case opPing:
		return h.unmask(append(out, finBit|opPong, byte(len(payload))), payload)
	case opClose:
		r.state = clientCloses
	}
	return out
}

// unmask unmasks the next bytes of the frame's payload and appends them to dst.
func (h *frameHeader) unmask(dst, payload []byte) []byte {
	for _, c := range payload {
		dst = append(dst, c^h.mask[h.maskAt%4])
		h.maskAt++
	}
	h.length -= uint64(len(payload))
	return dst
}
