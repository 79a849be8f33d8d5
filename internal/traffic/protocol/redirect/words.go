package redirect

import (
	"fmt"
	"strconv"
	"strings"
	"unicode/utf8"

	"roost/internal/core"
	"roost/internal/traffic/protocol/wsframe"
)

// Target is a node's address as seen by clients.
type Target struct {
	Name    core.NodeID `json:"name"`
	Host    string      `json:"host"`
	Port    uint16      `json:"port"`
	Address string      `json:"address"` // host:port, with brackets around an IPv6 address
}

// TargetOf returns the target for the named port of a node. It returns false if clients cannot be
// redirected there, because the node lacks the port or uses a Unix socket.
func TargetOf(n *core.NodeView, port string) (Target, bool) {
	addr := n.AddrOf(port)
	colon := strings.LastIndexByte(addr, ':')
	number, err := strconv.ParseUint(addr[colon+1:], 10, 16)
	if colon < 0 || err != nil || strings.HasPrefix(addr, "unix:") {
		return Target{}, false
	}
	host := addr[:colon]
	if n.Ports != nil && n.Ports.Public != "" {
		host = n.Ports.Public
	}
	host = strings.Trim(host, "[]")
	to := Target{Name: n.ID, Host: host, Port: uint16(number), Address: host + addr[colon:]}
	if strings.Contains(host, ":") {
		to.Address = "[" + host + "]" + addr[colon:]
	}
	return to, host != "" && escape(host) == host
}

// Notice is the content of a redirect.
type Notice struct {
	Key      string
	To       Target
	Balancer string // host:port to fall back to if the node is gone; empty if unknown
	AtStart  bool   // the client has not been connected to a node

	MaxPacket uint32 // the MQTT client's maximum packet size; 0 means unlimited
}

// Bytes returns the final bytes to send to a client: text with its placeholders expanded or, if
// text is empty, the protocol's own redirect message. If the protocol has no such message, ok is
// false and words is a plain close. An error CONNACK is no substitute, because MQTT.js and
// mosquitto_sub never reconnect after one.
func (n *Notice) Bytes(p Protocol, text string) (words []byte, ok bool) {
	servers := strings.TrimSpace(n.To.Address + " " + n.Balancer)
	switch {
	case text != "":
		return p.Close(n.fill(text)), true
	case p.kinds[Node] == mqtt5 && n.AtStart:
		return n.mqttRedirect(p, connack, servers)
	// A DISCONNECT must not precede the CONNACK (MQTT 5.0, 3.14).
	case p.kinds[Node] == mqtt5 && p.flags&accepted != 0:
		return n.mqttRedirect(p, disconnect, servers)
	case !p.webSocket() || p.mqtt() || p.flags&dismissed != 0 || len(n.To.Address) > maxCloseReason:
		return p.Close(nil), false
	case len(servers) > maxCloseReason:
		servers = n.To.Address
	}
	return appendClose(nil, servers), true
}

// MaxReference exceeds the size of any MQTT packet that refers to two hosts.
const MaxReference = 1 << 10

// mqttRedirect builds an MQTT redirect. It omits the balancer's address if the packet would exceed
// the client's maximum size (MQTT 5.0, 3.1.2.11.4).
func (n *Notice) mqttRedirect(p Protocol, first byte, servers string) (words []byte, ok bool) {
	for _, names := range [...]string{servers, n.To.Address} {
		if b := serverReferencePacket(first, names); n.MaxPacket == 0 || uint32(len(b)) <= n.MaxPacket {
			return p.Close(b), true
		}
	}
	return p.Close(nil), false
}

// Close returns the bytes that deliver message, which may be empty, and then close the protocol.
func (p Protocol) Close(message []byte) []byte {
	switch {
	case !p.webSocket():
		return message
	case p.flags&dismissed != 0:
		return nil
	case len(message) == 0:
		return appendClose(nil, "")
	case p.mqtt() || !utf8.Valid(message):
		return appendClose(appendFrame(nil, wsframe.Binary, message), "")
	}
	return appendClose(appendFrame(nil, wsframe.Text, message), "")
}

// fill expands the placeholders in text. It leaves other braces unchanged, so that the text can be
// JSON.
func (n *Notice) fill(text string) (out []byte) {
	values := [...][2]string{{"{node.name}", escape(string(n.To.Name))}, {"{node.host}", n.To.Host}, {"{node.port}", strconv.Itoa(int(n.To.Port))},
		{"{node.address}", n.To.Address}, {"{key}", escape(n.Key)}, {"{balancer}", n.Balancer}}
	for text != "" {
		from, to := text[:1], text[:1]
		for _, v := range values {
			if strings.HasPrefix(text, v[0]) {
				from, to = v[0], v[1]
			}
		}
		out = append(out, to...)
		text = text[len(from):]
	}
	return out
}

// escape percent-encodes any byte that could terminate a line, a word or a quoted string.
func escape(s string) string {
	out := make([]byte, 0, len(s))
	for _, c := range []byte(s) {
		if ('a' <= c|0x20 && c|0x20 <= 'z') || ('0' <= c && c <= '9') || strings.IndexByte("-._~/:@", c) >= 0 {
			out = append(out, c)
		} else {
			out = fmt.Appendf(out, "%%%02X", c)
		}
	}
	return string(out)
}
