package redirect

import (
	"encoding/binary"

	"roost/internal/traffic/protocol/wsframe"
)

const (
	// serviceRestart is the close code that asks a client to reconnect. Many libraries treat 1000
	// and 1001 as final.
	serviceRestart = 1012
	maxCloseReason = wsframe.MaxControl - 2
)

// frame is the position within a WebSocket message.
type frame struct {
	wsframe.Header
	fragmented bool // more frames of the message follow
}

// endIfDone prepares for the next frame and returns true, if this one has ended.
func (w *frame) endIfDone() bool {
	if !w.Complete() || w.Left > 0 {
		return false
	}
	if !w.IsControl() {
		w.fragmented = !w.Final()
	}
	w.Header = wsframe.Header{}
	return true
}

// scanFrames implements Scan for a WebSocket. MQTT packets need not be aligned with frames, so a
// boundary is a position at which both end.
func (f *Framing) scanFrames(s Side, b []byte) (end int) {
	w := &f.Partial[s].frame
	for i := 0; i < len(b); {
		if w.Complete() {
			payload := w.Payload(b[i:])
			if !w.IsControl() {
				f.scanPackets(s, payload, w.Mask)
			}
			w.Skip(len(payload))
			i += len(payload)
		} else {
			i += w.Parse(b[i:])
			switch {
			case w.Extended():
				f.stopParsingPackets(s)
			case w.Opcode() == wsframe.Close && s == Node:
				f.flags |= dismissed
			}
		}
		if w.endIfDone() && f.Between(s) {
			end = i
		}
	}
	return end
}

// unframe returns the unmasked payload of the messages in b.
func unframe(b []byte) (messages []byte) {
	for len(b) > 0 {
		var h wsframe.Header
		b = b[h.Parse(b):]
		payload := h.Payload(b)
		if !h.IsControl() {
			messages = h.Unmask(messages, payload)
		}
		b = b[len(payload):]
	}
	return messages
}

func appendFrame(dst []byte, op wsframe.Opcode, payload []byte) []byte {
	return append(wsframe.AppendHeader(dst, op, len(payload)), payload...)
}

func appendClose(dst []byte, reason string) []byte {
	return appendFrame(dst, wsframe.Close, append(binary.BigEndian.AppendUint16(nil, serviceRestart), reason...))
}
