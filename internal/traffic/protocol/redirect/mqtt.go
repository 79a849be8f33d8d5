package redirect

import (
	"encoding/binary"

	"roost/internal/traffic/protocol/wsframe"
)

// Constants from MQTT 5.0: the first bytes of packets (2.1.2), a reason code (2.4) and a property
// (2.2.2.2).
const (
	connect    = 0x10
	connack    = 0x20
	disconnect = 0xe0
	// "Server moved" would bind a device permanently to a node that may fail.
	useAnotherServer = 0x9c
	serverReference  = 0x1c
)

// packet is the parser's position within an MQTT packet.
type packet struct {
	left    uint32 // remaining bytes of the body
	header  uint8  // bytes received of an incomplete header
	matched uint8  // bytes matched of the protocol name in a CONNECT
	oldName bool   // the protocol name is that of MQTT 3.1
}

// scanPackets implements Scan for MQTT. mask is the WebSocket mask of b, or 0.
func (f *Framing) scanPackets(s Side, b []byte, mask wsframe.Mask) (end int) {
	p := &f.Partial[s].packet
	for i := 0; i < len(b) && f.kinds[s] != opaque; {
		c := b[i] ^ mask.At(i)
		n := 1
		ok := true
		switch {
		case f.kinds[s] == silent:
			f.kinds[s] = maybeMQTT
			p.header = 1
			ok = s == Client && c == connect
		case p.header > 0:
			p.left |= uint32(c&0x7f) << (7 * (p.header - 1))
			p.header++
			if c < 0x80 {
				p.header = 0
			}
			ok = p.header <= 4
		case p.left == 0:
			p.header = 1
			if s == Node && c == connack {
				f.flags |= accepted
			}
		case f.kinds[s] == maybeMQTT:
			p.left--
			ok = f.matchName(p, c)
		default:
			n = min(len(b)-i, int(p.left))
			p.left -= uint32(n)
		}
		i += n
		if ended := p.header == 0 && p.left == 0; !ok || (ended && f.kinds[s] == maybeMQTT) {
			f.stopParsingPackets(s)
		} else if ended {
			end = i
		}
	}
	return end
}

// matchName consumes one byte of the protocol name and version at the start of a CONNECT. It
// returns false on a mismatch.
func (f *Framing) matchName(p *packet, c byte) bool {
	name := "\x00\x04MQTT"
	p.oldName = p.oldName || (p.matched == 1 && c == 6)
	if p.oldName {
		name = "\x00\x06MQIsdp"
	}
	if int(p.matched) < len(name) {
		p.matched++
		return c == name[p.matched-1]
	}
	p.matched = 0
	p.oldName = false
	f.kinds[Client] = mqtt3
	if c == 5 {
		f.kinds[Client] = mqtt5
	}
	if f.kinds[Node] == silent {
		f.kinds[Node] = f.kinds[Client]
	}
	return true
}

func (f *Framing) stopParsingPackets(s Side) {
	f.kinds[s] = opaque
	f.Partial[s].packet = packet{}
}

// serverReferencePacket returns a CONNACK or DISCONNECT that refers the client to other servers
// (MQTT 5.0, 4.11).
func serverReferencePacket(first byte, servers string) []byte {
	var body []byte
	if first == connack {
		body = append(body, 0) // Session Present is 0
	}
	body = binary.AppendUvarint(append(body, useAnotherServer), uint64(3+len(servers)))
	body = append(binary.BigEndian.AppendUint16(append(body, serverReference), uint16(len(servers))), servers...)
	return append(binary.AppendUvarint([]byte{first}, uint64(len(body))), body...)
}
