package sniff

import "strings"

// Hello holds the parts of a ClientHello (RFC 8446, 4.1.2) that are used for routing. Its strings
// point into the input, or into a copy if the message spanned several records.
type Hello struct {
	SNI  string // server name as sent (RFC 6066, 3), or ""; with ECH, only the outer name is visible
	ALPN string // offered protocols (RFC 7301, 3.1) in wire format, each prefixed by its length
}

// Verdict classifies the first bytes of a connection.
type Verdict uint8

const (
	More      Verdict = iota // an incomplete ClientHello; call again with more bytes
	Whole                    // a complete ClientHello
	Other                    // not TLS
	Malformed                // TLS, but not a ClientHello that a server would accept
)

const (
	// maxMessage limits the size of a ClientHello. Browsers send about 2 KiB with post-quantum key
	// shares and ECH. Tickets and other extensions may add some more.
	maxMessage = 16 << 10
	// maxRecords limits the number of records that a ClientHello may span, because all of them are
	// rescanned whenever bytes arrive. Clients that fragment the message to get past middleboxes
	// use two or three.
	maxRecords = 32
	recordHead = 5
	// maxRecord is the maximum plaintext size of a record (RFC 8446, 5.1).
	maxRecord = 1 << 14

	// MaxHello is the maximum number of bytes that ClientHello needs to reach a verdict.
	MaxHello = maxMessage + maxRecords*recordHead
)

// ClientHello parses the ClientHello at the start of b into h. It keeps no state, so after [More]
// it must be called again with all bytes. The verdict does not depend on how the bytes were split,
// and never needs more than MaxHello of them. It allocates only if the message spans several
// records.
func ClientHello(b string, h *Hello) Verdict {
	*h = Hello{}
	if b == "" {
		return More
	}
	if !TLSRecord(b[:min(len(b), recordHead)]) {
		return Other
	}
	message, v := handshakeMessage(b)
	if v != Whole {
		return v
	}
	if !h.read(message[4:]) {
		*h = Hello{}
		return Malformed
	}
	return Whole
}

// handshakeMessage extracts the handshake message from the records in b, including its four bytes
// of type and length.
func handshakeMessage(b string) (message string, v Verdict) {
	var head [4]byte
	have, need := 0, len(head) // in bytes of the message
	rest := b
	for n := 1; ; n++ {
		if (len(rest) > 0 && rest[0] != 22) || (len(rest) > 1 && rest[1] != 3) || n > maxRecords {
			return "", Malformed
		}
		if len(rest) < recordHead {
			return "", More
		}
		length := int(rest[3])<<8 | int(rest[4])
		if length == 0 || length > maxRecord { // handshake fragments must not be empty (RFC 8446, 5.1)
			return "", Malformed
		}
		part := rest[recordHead:min(recordHead+length, len(rest))]
		if have < len(head) {
			copy(head[have:], part)
		}
		if have += len(part); have >= len(head) {
			need = len(head) + int(head[1])<<16 + int(head[2])<<8 + int(head[3])
		}
		switch {
		case have > 0 && head[0] != 1, need > maxMessage: // 1: client_hello
			return "", Malformed
		case have >= need && have >= len(head) && n == 1:
			return part[:need], Whole
		case have >= need && have >= len(head):
			return joinRecords(b, have)[:need], Whole
		case len(part) < length:
			return "", More
		}
		rest = rest[recordHead+length:]
	}
}

// joinRecords concatenates the first n payload bytes of the records in b.
func joinRecords(b string, n int) string {
	message := make([]byte, 0, n)
	for len(message) < n {
		length := int(b[3])<<8 | int(b[4])
		message = append(message, b[recordHead:min(recordHead+length, len(b))]...)
		b = b[min(recordHead+length, len(b)):]
	}
	return string(message)
}

// read parses the body of the message.
func (h *Hello) read(body string) bool {
	t := reader{body, true}
	t.take(2 + 32) // legacy_version, random
	if len(t.vector8()) > 32 || len(t.vector16()) < 2 || t.vector8() == "" || !t.ok {
		return false // legacy_session_id, cipher_suites, legacy_compression_methods
	}
	if t.b == "" {
		return true // extensions are optional before TLS 1.3
	}
	extensions := reader{t.vector16(), t.ok}
	if t.b != "" {
		return false
	}
	const serverName, alpn = 0, 16
	var named, offered bool
	for extensions.ok && extensions.b != "" {
		kind := extensions.uint16()
		data := reader{extensions.vector16(), true}
		switch {
		case !extensions.ok:
		case kind == serverName:
			if named || !h.readName(data) {
				return false
			}
			named = true
		case kind == alpn:
			if offered || !h.readALPN(data) {
				return false
			}
			offered = true
		}
	}
	return extensions.ok
}

// readName reads the server_name extension. An empty name counts as no name, as it does for OpenSSL
// and so for the nodes.
func (h *Hello) readName(t reader) bool {
	list := reader{t.vector16(), t.ok}
	if t.b != "" || list.b == "" {
		return false
	}
	seen := false
	for list.ok && list.b != "" {
		const hostName = "\x00"
		kind := list.take(1)
		name := list.vector16()
		if kind != hostName {
			continue
		}
		if seen || len(name) > 255 || strings.ContainsFunc(name, func(r rune) bool { return r <= ' ' || r >= 0x7f }) {
			return false // one name per type, in ASCII (RFC 6066, 3)
		}
		h.SNI = name
		seen = true
	}
	return list.ok
}

// readALPN reads the application_layer_protocol_negotiation extension.
func (h *Hello) readALPN(t reader) bool {
	h.ALPN = t.vector16()
	if !t.ok || t.b != "" || h.ALPN == "" {
		return false
	}
	for list := (reader{h.ALPN, true}); list.b != ""; {
		if list.vector8() == "" {
			return false
		}
	}
	return true
}

// reader holds the unread input. After a read past the end, ok is false and b is empty.
type reader struct {
	b  string
	ok bool
}

func (t *reader) take(n int) string {
	if n > len(t.b) {
		*t = reader{}
		return ""
	}
	s := t.b[:n]
	t.b = t.b[n:]
	return s
}

func (t *reader) uint16() int {
	if s := t.take(2); s != "" {
		return int(s[0])<<8 | int(s[1])
	}
	return 0
}

// vector8 and vector16 read a length-prefixed vector (RFC 8446, 3.4).
func (t *reader) vector8() string {
	if s := t.take(1); s != "" {
		return t.take(int(s[0]))
	}
	return ""
}

func (t *reader) vector16() string { return t.take(t.uint16()) }
