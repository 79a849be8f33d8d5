package proxy

import (
	"roost/internal/traffic/protocol/mqtt"
	"roost/internal/traffic/protocol/wsframe"
)

// frameReader extracts a client's first non-empty message from its frames.
type frameReader struct {
	mqtt  bool // an MQTT CONNECT may continue in further messages
	state framesState

	frame      wsframe.Header // current data frame
	fragmented bool           // the next data frame continues a message
}

type framesState uint8

const (
	readingFrames framesState = iota
	messageEnded
	clientCloses
	framesInvalid
)

// read appends payload data to message and pongs to out. The caller must pass any unused bytes
// again, together with more input.
func (r *frameReader) read(message, out, in []byte) (_, _ []byte, used int) {
	for r.state == readingFrames && used < len(in) {
		if r.frame.Left == 0 {
			h, size := r.readHeader(in[used:])
			if size == 0 {
				break
			}
			used += size
			if h.IsControl() {
				payload := h.Payload(in[used:])
				out = r.answerControl(out, &h, payload)
				used += len(payload)
				continue
			}
			r.frame = h
			r.fragmented = !h.Final()
		}
		payload := r.frame.Payload(in[used:])
		message = r.frame.Unmask(message, payload)
		used += len(payload)
		if r.frame.Left == 0 && r.frame.Final() && len(message) > 0 && !(r.mqtt && message[0] == mqtt.TypeConnect) {
			r.state = messageEnded
		}
	}
	return message, out, used
}

// readHeader parses a frame header. It returns size 0 if the header is invalid or incomplete, or if
// a control frame's payload is incomplete.
func (r *frameReader) readHeader(b []byte) (h wsframe.Header, size int) {
	if len(b) < wsframe.MinHeader {
		return h, 0
	}
	size = h.Parse(b)
	if h.Extended() || !h.Masked() || !r.mayFollow(&h) {
		r.state = framesInvalid
		return h, 0
	}
	if !h.Complete() || (h.IsControl() && uint64(len(b)-size) < h.Left) {
		return h, 0
	}
	return h, size
}

func (r *frameReader) mayFollow(h *wsframe.Header) bool {
	switch h.Opcode() {
	case wsframe.Continuation:
		return r.fragmented
	case wsframe.Text, wsframe.Binary:
		return !r.fragmented
	case wsframe.Close, wsframe.Ping, wsframe.Pong:
		return h.Final() && h.Short()
	}
	return false
}

// answerControl handles a control frame. It answers a ping, although the node will answer it again
// later; clients ignore unexpected pongs (RFC 6455, 5.5.3).
func (r *frameReader) answerControl(out []byte, h *wsframe.Header, payload []byte) []byte {
	switch h.Opcode() {
	case wsframe.Ping:
		return h.Unmask(wsframe.AppendHeader(out, wsframe.Pong, len(payload)), payload)
	case wsframe.Close:
		r.state = clientCloses
	}
	return out
}
