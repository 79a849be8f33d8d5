package proxyproto

import "encoding/binary"

// TLV types (proxy-protocol.txt, 2.2). 0xE0 to 0xEF are for custom use: AWS sends its endpoint's
// name in 0xEA, and Azure in 0xEE.
const (
	TypeALPN      = 0x01
	TypeAuthority = 0x02 // requested host (SNI)
	TypeCRC32C    = 0x03
	TypeNoop      = 0x04
	TypeUniqueID  = 0x05
	TypeSSL       = 0x20 // five bytes followed by nested TLVs
	TypeSSLVer    = 0x21 // inside TypeSSL
	TypeSSLCN     = 0x22 // inside TypeSSL
	TypeNetNS     = 0x30
	TypeAWS       = 0xEA // starts with a subtype byte
)

// Two-byte types for [TLVs.Find].
const (
	SSLCommonName = TypeSSL<<8 | TypeSSLCN // the common name of the client's certificate
	AWSEndpoint   = TypeAWS<<8 | 0x01      // the ID of the VPC endpoint that the client used
)

// sslHead is the number of bytes before the nested TLVs in TypeSSL: one of flags, and four that are
// 0 if the certificate was verified.
const sslHead = 5

// TLV is one type-length-value entry. Its length is len(Value).
type TLV struct {
	Type  uint8
	Value string
}

// TLVs is a list of TLVs in wire format. Parse validates their lengths.
type TLVs string

// Next splits the first TLV off a non-empty list. If the list is truncated, it returns a no-op TLV
// and an empty rest.
func (l TLVs) Next() (t TLV, rest TLVs) {
	if len(l) < 3 || len(l) < 3+be16(string(l[1:])) {
		return TLV{Type: TypeNoop}, ""
	}
	n := 3 + be16(string(l[1:]))
	return TLV{l[0], string(l[3:n])}, l[n:]
}

// Find returns the value of the first TLV of the given type, and whether there is one.
//
// A kind above 255 has the type in its high byte and a subtype in its low byte. For TypeSSL the
// subtype is that of a nested TLV, which is found only if the sender verified the certificate. For
// other types the subtype is the first byte of the value, and is stripped from the result.
func (l TLVs) Find(kind int) (value string, ok bool) {
	switch kind >> 8 {
	case 0:
	case TypeSSL:
		outer, ok := l.Find(TypeSSL)
		if !ok || len(outer) < sslHead || outer[1:sslHead] != "\x00\x00\x00\x00" {
			return "", false
		}
		return TLVs(outer[sslHead:]).Find(kind & 0xff)
	default:
		for l != "" {
			var t TLV
			if t, l = l.Next(); int(t.Type) == kind>>8 && t.Value != "" && int(t.Value[0]) == kind&0xff {
				return t.Value[1:], true
			}
		}
		return "", false
	}
	for l != "" {
		var t TLV
		if t, l = l.Next(); int(t.Type) == kind {
			return t.Value, true
		}
	}
	return "", false
}

// valid reports whether all lengths are consistent, including those nested in TypeSSL.
func (l TLVs) valid() bool {
	for l != "" {
		if len(l) < 3 || len(l) < 3+be16(string(l[1:])) {
			return false
		}
		var t TLV
		t, l = l.Next()
		switch t.Type {
		case TypeSSL:
			if len(t.Value) < sslHead || !TLVs(t.Value[sslHead:]).valid() {
				return false
			}
		case TypeCRC32C:
			if len(t.Value) != 4 {
				return false
			}
		}
	}
	return true
}

// checksumOK reports whether the checksum is absent or correct. It is the CRC-32C (RFC 9260,
// appendix B) of the whole header with the checksum field zeroed.
func (l TLVs) checksumOK(header string) bool {
	sum, ok := l.Find(TypeCRC32C)
	if !ok {
		return true
	}
	var at int // offset of the checksum
	for rest := l; ; {
		at = len(header) - len(rest) + 3
		var t TLV
		if t, rest = rest.Next(); t.Type == TypeCRC32C {
			break
		}
	}
	crc := ^uint32(0)
	for i := range len(header) {
		c := header[i]
		if i >= at && i < at+4 {
			c = 0
		}
		crc ^= uint32(c)
		for range 8 { // bitwise: few senders add a checksum, so a table is not worth it
			crc = crc>>1 ^ 0x82f63b78&-(crc&1)
		}
	}
	return sum == string([]byte{byte(^crc >> 24), byte(^crc >> 16), byte(^crc >> 8), byte(^crc)})
}

// TLS describes a client's TLS connection that was terminated here.
type TLS struct {
	Version    uint16 // wire format: 0x0304 is TLS 1.3
	Cert       bool   // the client presented a certificate, which was verified
	Resumed    bool   // it did so in an earlier connection of the session
	CommonName string // common name of the certificate, if any
}

// versionName returns the name that OpenSSL, and therefore HAProxy, uses for a TLS version.
func versionName(v uint16) string {
	switch v {
	case 0x0301:
		return "TLSv1"
	case 0x0302:
		return "TLSv1.1"
	case 0x0303:
		return "TLSv1.2"
	case 0x0304:
		return "TLSv1.3"
	}
	return ""
}

// SSL returns the TypeSSL TLV that describes t to the next hop.
func SSL(t TLS) TLV {
	const tls, certInConn, certInSession = 0x01, 0x02, 0x04
	head := [sslHead]byte{tls, 0, 0, 0, 1} // not verified
	if t.Cert {
		head = [sslHead]byte{tls | certInSession}
		if !t.Resumed {
			head[0] |= certInConn
		}
	}
	v := append(make([]byte, 0, 64), head[:]...)
	if name := versionName(t.Version); name != "" {
		v = appendTLV(v, 0, TLV{TypeSSLVer, name})
	}
	if t.Cert && t.CommonName != "" {
		v = appendTLV(v, 0, TLV{TypeSSLCN, t.CommonName[:min(len(t.CommonName), 255)]})
	}
	return TLV{TypeSSL, string(v)}
}

// isForwarded reports whether a received TLV is passed on to the next hop. TLVs specific to one
// header or one host are not.
func (t TLV) isForwarded() bool {
	return t.Type != TypeCRC32C && t.Type != TypeNoop && t.Type != TypeNetNS
}

// appendTLV appends t to the header that starts at dst[at], if it fits in MaxHeader.
func appendTLV(dst []byte, at int, t TLV) []byte {
	if len(dst)-at+3+len(t.Value) > MaxHeader {
		return dst
	}
	dst = binary.BigEndian.AppendUint16(append(dst, t.Type), uint16(len(t.Value)))
	return append(dst, t.Value...)
}
