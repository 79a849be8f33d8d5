package redirect

import "bytes"

// Side identifies the sender on a connection.
type Side uint8

const (
	Client Side = iota
	Node
)

// Framing tracks the message boundaries of a connection in both directions. It never rejects input:
// data in an unrecognized protocol simply has no known boundaries.
type Framing struct {
	Protocol
	Partial Partial
}

// Protocol is the state that persists between messages. The zero value is a raw connection on which
// nothing has been sent.
type Protocol struct {
	kinds [2]kind // indexed by Side
	flags uint8
}

// Partial is each side's position within a packet or frame. It is zero between messages.
type Partial [2]struct {
	frame  frame
	packet packet
}

// kind is the detected format of one side's data or, in a WebSocket, of its message payloads.
type kind uint8

const (
	silent kind = iota
	opaque
	text // text with no line ending yet
	lineEnded
	lineOpen
	maybeMQTT
	mqtt3
	mqtt5
)

const (
	inWebSocket = 1 << iota
	accepted    // the node has sent a CONNACK
	dismissed   // the node has sent a close frame
)

// WebSocket returns the Protocol of a connection that has just been upgraded to WebSocket.
func WebSocket() Protocol { return Protocol{flags: inWebSocket} }

func (p Protocol) webSocket() bool { return p.flags&inWebSocket != 0 }
func (p Protocol) mqtt() bool      { return p.kinds[Client] >= mqtt3 }

// Follows reports whether a side's data must be passed to Scan.
func (p Protocol) Follows(s Side) bool { return p.kinds[s] != opaque || p.webSocket() }

// Framed reports whether a side's message boundaries are known.
func (p Protocol) Framed(s Side) bool { return p.kinds[s] >= lineEnded || p.webSocket() }

// String returns the protocol name that is sent to callbacks.
func (p Protocol) String() string {
	name := "mqtt3"
	switch {
	case !p.mqtt() && p.webSocket():
		return "websocket"
	case !p.mqtt():
		return "tcp"
	case p.kinds[Client] == mqtt5:
		name = "mqtt5"
	}
	if p.webSocket() {
		name += "+websocket"
	}
	return name
}

// Between reports whether a side is between messages. It is also true if the boundaries are
// unknown.
func (f *Framing) Between(s Side) bool {
	return f.kinds[s] != lineOpen && f.Partial[s].frame == frame{} && f.Partial[s].packet == packet{}
}

// Introduced reports whether the client has sent data and is not in the middle of a message.
func (f *Framing) Introduced() bool { return f.kinds[Client] != silent && f.Between(Client) }

// Scan consumes the next bytes from a side. It returns the offset of the last message boundary in
// b, or 0 if it finds none.
func (f *Framing) Scan(s Side, b []byte) (end int) {
	if len(b) == 0 {
		return 0
	}
	if f.webSocket() {
		return f.scanFrames(s, b)
	}
	if f.kinds[s] == silent && (s == Node || b[0] != connect) {
		f.kinds[s] = text
	}
	if k := f.kinds[s]; k >= text && k <= lineOpen {
		return f.scanLines(s, b)
	}
	return f.scanPackets(s, b, 0)
}

// scanLines implements Scan for text. A side is treated as line-oriented if its first line has no
// control characters.
func (f *Framing) scanLines(s Side, b []byte) (end int) {
	for i := 0; f.kinds[s] == text; i++ {
		switch {
		case i == len(b):
			return 0
		case b[i] == '\n':
			f.kinds[s] = lineEnded
		case b[i] < ' ' && b[i] != '\r' && b[i] != '\t':
			f.kinds[s] = opaque
			return 0
		}
	}
	f.kinds[s] = lineOpen
	if end = bytes.LastIndexByte(b, '\n') + 1; end == len(b) {
		f.kinds[s] = lineEnded
	}
	return end
}
