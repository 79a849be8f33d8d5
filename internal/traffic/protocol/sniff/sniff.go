// Package sniff identifies a protocol from the first bytes of a connection.
//
// Its functions consume no input. They rule out a protocol at the first byte that does not fit, so
// a connection never waits for bytes that cannot change the result.
//
// In protocols where the server sends first, the client sends nothing to examine. The caller must
// therefore use a timeout.
package sniff

// preface is the HTTP/2 client connection preface (RFC 9113, 3.4). No HTTP/1.x request begins with
// it, because its version is 2.0.
const preface = "PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"

// Preface reports whether b begins with the HTTP/2 client connection preface (match), or is a
// proper prefix of it (more). If both are false, b is not HTTP/2.
func Preface(b []byte) (match, more bool) {
	n := min(len(b), len(preface))
	if string(b[:n]) != preface[:n] {
		return false, false
	}
	return n == len(preface), n < len(preface)
}

// Letter reports whether b begins with a letter, as HTTP requests do and TLS records do not. It is
// meant for explaining why a connection to a TLS port was rejected, not for making that decision.
func Letter[T []byte | string](b T) bool {
	return len(b) > 0 && b[0]|0x20 >= 'a' && b[0]|0x20 <= 'z'
}

// TLSRecord reports whether b looks like the start of a TLS record with a ClientHello (RFC 8446,
// 5.1 and 4): handshake (22), version 3.0 to 3.4, two bytes of length, client_hello (1). One byte
// is enough, because no HTTP request begins with a control character. On a cleartext port, it is
// meant for explaining why a connection was rejected, not for making that decision.
func TLSRecord[T []byte | string](b T) bool {
	return len(b) > 0 && b[0] == 22 &&
		(len(b) < 2 || b[1] == 3) &&
		(len(b) < 3 || b[2] <= 4) &&
		(len(b) < 6 || b[5] == 1)
}
