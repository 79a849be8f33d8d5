// Package proxyproto reads and writes versions 1 and 2 of the PROXY protocol, which a proxy uses to
// pass on its client's address (see HAProxy's doc/proxy-protocol.txt).
//
// A header is either accepted whole or rejected, and the result does not depend on how the bytes
// were split across reads. Parsing does not allocate, and never needs more than MaxHeader bytes.
//
// Any sender can forge a header, so accept headers only from trusted proxies.
package proxyproto

import "net/netip"

// Header identifies the client of a proxied connection.
type Header struct {
	Version uint8
	Local   bool           // the proxy's own connection, such as a health check; no client
	Src     netip.AddrPort // client's address; invalid if unknown or a Unix socket
	Dst     netip.AddrPort // address that the client connected to; invalid like Src
	TLVs    TLVs           // version 2 only; aliases the input
	Size    int            // length of the header in bytes
}

// Reason is an error that explains why a header was rejected.
type Reason string

func (r Reason) Error() string { return string(r) }

const (
	ErrNone     Reason = "no PROXY header"
	ErrVersion  Reason = "unknown PROXY header version"
	ErrMode     Reason = "unknown command, family or transport in PROXY header"
	ErrTooLong  Reason = "PROXY header too long"
	ErrFormat   Reason = "malformed PROXY header"
	ErrChecksum Reason = "wrong checksum in PROXY header"
)

const (
	// maxV1 is the protocol's limit on the length of a version 1 header, including CRLF.
	maxV1 = 107
	// MaxHeader is the maximum size of a version 2 header. The largest TLV in use is a certificate
	// (HAProxy's 0x28), and one with a 4096-bit RSA key takes half of this.
	MaxHeader = 4096

	signature = "\r\n\r\n\x00\r\nQUIT\n"
	fixedSize = len(signature) + 4 // bytes before the addresses in version 2
)

// Parse parses the header at the start of b into h. If the header is incomplete, it returns false,
// and the caller should call it again with the same bytes plus more. Errors are of type [Reason].
func Parse(b string, h *Header) (whole bool, err error) {
	*h = Header{}
	const word = "PROXY "
	switch {
	case mayBeginWith(b, signature):
		return parseV2(b, h)
	case mayBeginWith(b, word):
		return parseV1(b, h)
	}
	return false, ErrNone
}

// mayBeginWith reports whether b matches prefix up to the length of the shorter of the two.
func mayBeginWith(b, prefix string) bool {
	n := min(len(b), len(prefix))
	return b[:n] == prefix[:n]
}
