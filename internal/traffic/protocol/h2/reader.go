package h2

import (
	"bytes"
	"encoding/base64"
	"encoding/binary"
	"strconv"
)

// Reader converts field blocks to HTTP/1.1 text. Call Decode, and then Request, Response or
// Trailers. One Reader can serve many connections, and its results are valid until the next Decode.
// The zero Reader is ready to use.
type Reader struct {
	decoder decoder

	pseudo    [pseudoFields][]byte
	has       uint8  // bit i is set if pseudo[i] is present
	fields    []byte // field lines, except Cookie, Host and Content-Length
	cookies   []byte
	host      []byte
	hasHost   bool
	hasKey    bool  // Sec-WebSocket-Key is present
	length    int64 // Content-Length; -1 if absent
	trailers  bool  // a Trailer field is present
	urgency   Urgency
	tooLarge  bool
	malformed Malformed

	text []byte
}

// Pseudo-header fields.
const (
	method = iota
	scheme
	authority
	path
	protocol
	status
	pseudoFields
)

// Malformed is the error for a message that HTTP/2 forbids (RFC 9113, 8.1.1). It ends only the
// message's stream.
type Malformed string

func (m Malformed) Error() string { return "malformed HTTP/2 message: " + string(m) }

// Head is a message head translated to HTTP/1.1.
type Head struct {
	Text    []byte
	Length  int64 // required total size of the DATA frames; -1 for any
	Chunked bool  // Text declares a chunked body
	Interim bool  // an interim response, so another head follows

	// Requests only.
	Urgency Urgency
	IsHEAD  bool
	Tunnel  bool // an extended CONNECT (RFC 8441); Text requests an upgrade
	OurKey  bool // the Sec-WebSocket-Key in a tunnel's Text was generated here
}

// Decode decodes a field block. Every block of a connection must be decoded, because blocks update
// the table. Once the text exceeds limit bytes, further fields are dropped, because a parser with
// that limit will reject the head anyway. The error is an [Error].
func (r *Reader) Decode(t *Table, block []byte, limit int) error {
	r.has = 0
	r.fields = r.fields[:0]
	r.cookies = r.cookies[:0]
	r.hasHost = false
	r.length = -1
	r.trailers = false
	r.urgency = DefaultUrgency
	r.hasKey = false
	r.tooLarge = false
	r.malformed = ""
	d := &r.decoder
	regular := false
	for d.begin(t, block); d.next(); {
		switch {
		case r.malformed != "" || r.tooLarge:
		case len(d.name) == 0 || !isOneLine(d.value):
			r.malformed = "a field has no name, or a value has CR, LF or NUL"
		case d.name[0] != ':':
			regular = true
			r.takeField(d.name, d.value)
			r.tooLarge = len(r.fields)+len(r.cookies) > limit
		case regular:
			r.malformed = "pseudo-header field after a regular field"
		default:
			r.takePseudo(d.name, d.value)
		}
	}
	d.table = nil
	d.block = nil
	return d.err
}

func isOneLine(value []byte) bool {
	for _, c := range value {
		if c <= '\r' && (c == 0 || c == '\n' || c == '\r') {
			return false
		}
	}
	return true
}

func (r *Reader) takePseudo(name, value []byte) {
	for i, known := range [pseudoFields]string{":method", ":scheme", ":authority", ":path", ":protocol", ":status"} {
		if string(name) == known && r.has&(1<<i) == 0 {
			r.pseudo[i] = append(r.pseudo[i][:0], value...)
			r.has = r.has | 1<<i
			return
		}
	}
	r.malformed = "unknown or duplicate pseudo-header field"
}

func (r *Reader) takeField(name, value []byte) {
	switch string(name) {
	case "connection", "keep-alive", "proxy-connection", "transfer-encoding", "upgrade": // RFC 9113, 8.2.2
		r.malformed = "connection-specific header field"
	case "te":
		if !bytes.EqualFold(value, []byte("trailers")) {
			r.malformed = "TE has a value other than trailers"
		}
	case "cookie": // RFC 9113, 8.2.3
		r.cookies = append(append(r.cookies, value...), "; "...)
		return
	case "host":
		if r.hasHost {
			r.malformed = "duplicate Host field"
		}
		r.host = append(r.host[:0], value...)
		r.hasHost = true
		return
	case "content-length":
		n, ok := decimal(value)
		if !ok || (r.length >= 0 && (n != r.length || r.has&(1<<status) == 0)) { // as in HTTP/1.1, a response may repeat the value
			r.malformed = "Content-Length is not a single number"
		}
		r.length = n
		return
	case "trailer":
		r.trailers = true
	case "sec-websocket-key": // a proxy may forward its own client's key
		r.hasKey = true
	case "priority":
		r.urgency = ParseUrgency(value)
	}
	at := len(r.fields)
	r.fields = append(append(append(append(r.fields, name...), ": "...), value...), "\r\n"...)
	for i, c := range name {
		switch {
		case 'a' <= c && c <= 'z':
			if i == 0 || name[i-1] == '-' { // some HTTP/1.1 programs need canonical capitalization
				r.fields[at+i] = c - 'a' + 'A'
			}
		case c <= ' ' || c >= 0x7f || c == ':' || ('A' <= c && c <= 'Z'): // RFC 9113, 8.2.1
			r.malformed = "invalid character in a field name"
		}
	}
}

func decimal(digits []byte) (n int64, ok bool) {
	for _, c := range digits {
		if c < '0' || c > '9' {
			return 0, false
		}
		n = n*10 + int64(c-'0')
	}
	return n, len(digits) > 0 && len(digits) <= 18
}

// Request returns the block as a request head (RFC 9113, 8.3.1). ended reports whether the block
// ended the stream. rnd is a random number, used for the key that a WebSocket needs in HTTP/1.1.
func (r *Reader) Request(ended bool, rnd uint64) (Head, error) {
	const usual = 1<<method | 1<<scheme | 1<<path
	verb := r.pseudo[method]
	target := r.pseudo[path]
	host := r.host
	h := Head{Length: r.length, Urgency: r.urgency, IsHEAD: string(verb) == "HEAD", Tunnel: r.has&(1<<protocol) != 0}
	// As in net/http, an empty :authority is ignored if Host is present.
	if r.has&(1<<authority) != 0 && (len(r.pseudo[authority]) > 0 || !r.hasHost) {
		host = r.pseudo[authority]
	}
	switch connect := string(verb) == "CONNECT"; {
	case r.malformed != "":
		return h, r.malformed
	case r.hasHost && !bytes.EqualFold(host, r.host):
		return h, Malformed("Host differs from :authority")
	case connect && r.has == 1<<method|1<<authority:
		target = host // rejected later, as in HTTP/1.1
		ended = true
	case r.has&^(1<<authority|1<<protocol) != usual || connect != h.Tunnel:
		return h, Malformed("invalid pseudo-header fields for a request")
	case len(verb) == 0 || bytes.IndexByte(verb, ' ') >= 0 || len(target) == 0 || (target[0] != '/' && string(target) != "*"):
		return h, Malformed(":method or :path is not valid")
	case ended && r.length > 0:
		return h, Malformed("the body is shorter than Content-Length")
	case h.Tunnel:
		verb = []byte("GET")
	}
	text := append(append(append(append(r.text[:0], verb...), ' '), target...), " HTTP/1.1\r\n"...)
	if r.hasHost || r.has&(1<<authority) != 0 {
		text = append(append(append(text, "Host: "...), host...), "\r\n"...)
	}
	switch {
	case h.Tunnel:
		text = append(append(text, "Connection: Upgrade\r\nUpgrade: "...), r.pseudo[protocol]...)
		h.OurKey = !r.hasKey
		if h.OurKey {
			var key [16]byte
			binary.BigEndian.PutUint64(key[:], rnd)
			text = base64.StdEncoding.AppendEncode(append(text, "\r\nSec-WebSocket-Key: "...), key[:])
		}
		text = append(text, "\r\n"...)
		h.Length = -1
	case !ended:
		h.Chunked = r.length < 0 || r.trailers // only a chunked body can have trailers
	case string(verb) == "POST" || string(verb) == "PUT" || string(verb) == "PATCH":
		h.Length = 0 // RFC 9110, 8.6
	}
	h.Text = r.finish(text, h.Chunked, h.Length)
	return h, nil
}

// Response returns the block as the head of the response to the request that s sent. phrase returns
// the reason phrase for a status.
func (r *Reader) Response(s *Sender, ended bool, phrase func(int) string) (Head, error) {
	code, ok := decimal(r.pseudo[status])
	h := Head{Length: r.length, Interim: code < 200}
	declared := r.length
	switch {
	case r.malformed != "":
		return h, r.malformed
	case r.has != 1<<status || !ok || len(r.pseudo[status]) != 3 || code == 101 || (h.Interim && ended):
		return h, Malformed("invalid pseudo-header fields for a response")
	case h.Interim || code == 204:
		h.Length = 0
		declared = -1
	case s.IsHEAD || code == 304:
		h.Length = 0
	case ended && r.length > 0:
		return h, Malformed("the body is shorter than Content-Length")
	case ended:
		declared = 0
	default: // HTTP/2 allows trailers, even unannounced ones, after a body of known length
		h.Chunked = r.length < 0 || r.trailers || s.takesTrailers
	}
	text := append(append(append(r.text[:0], "HTTP/1.1 "...), r.pseudo[status]...), ' ')
	h.Text = r.finish(append(append(text, phrase(int(code))...), "\r\n"...), h.Chunked, declared)
	return h, nil
}

// finish appends the fields and the framing to the start of a head.
func (r *Reader) finish(text []byte, chunked bool, length int64) []byte {
	text = append(text, r.fields...)
	if len(r.cookies) > 0 {
		text = append(append(append(text, "Cookie: "...), r.cookies[:len(r.cookies)-len("; ")]...), "\r\n"...)
	}
	if chunked {
		text = append(text, "Transfer-Encoding: chunked\r\n"...)
	} else if length >= 0 {
		text = append(strconv.AppendInt(append(text, "Content-Length: "...), length, 10), "\r\n"...)
	}
	r.text = append(text, "\r\n"...)
	return r.text
}

// Trailers returns the block as the lines of a trailer section.
func (r *Reader) Trailers(ended bool) ([]byte, error) {
	switch {
	case r.malformed != "":
		return nil, r.malformed
	case r.has != 0 || !ended || r.tooLarge:
		return nil, Malformed("trailers have a pseudo-header field, are too large, or do not end the stream")
	}
	return r.fields, nil
}
