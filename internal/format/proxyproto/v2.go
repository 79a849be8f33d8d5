package proxyproto

import (
	"encoding/binary"
	"net/netip"
)

const (
	versionCommand = len(signature) // offset of the version and command byte
	familyByte     = versionCommand + 1
	lengthAt       = versionCommand + 2
)

func parseV2(b string, h *Header) (whole bool, err error) {
	if len(b) > versionCommand {
		switch c := b[versionCommand]; {
		case c>>4 != 2:
			return false, ErrVersion
		case c&15 > 1: // LOCAL, PROXY
			return false, ErrMode
		}
	}
	if len(b) > familyByte && b[versionCommand]&15 != 0 { // the family must be ignored for LOCAL
		if f := b[familyByte]; f>>4 > 3 || f&15 > 2 { // UNSPEC, INET, INET6, UNIX; UNSPEC, STREAM, DGRAM
			return false, ErrMode
		}
	}
	if len(b) < fixedSize {
		return false, nil
	}
	size := fixedSize + be16(b[lengthAt:])
	switch {
	case size > MaxHeader:
		return false, ErrTooLong
	case len(b) < size:
		return false, nil
	}
	body := b[fixedSize:size]
	*h = Header{Version: 2, Size: size, Local: b[versionCommand]&15 == 0}
	family := b[familyByte] >> 4
	n := [16]int{0, 12, 36, 216}[family]
	if n <= len(body) {
		h.TLVs = TLVs(body[n:])
	}
	switch {
	case n <= len(body) && h.TLVs.valid():
	case h.Local, family == 0:
		// Skip the block whatever it contains. Some senders reserve space in it for addresses.
		h.TLVs = ""
	default:
		*h = Header{}
		return false, ErrFormat
	}
	if !h.TLVs.checksumOK(b[:size]) {
		*h = Header{}
		return false, ErrChecksum
	}
	switch {
	case h.Local:
		h.TLVs = ""
	case family == 1:
		h.Src = netip.AddrPortFrom(netip.AddrFrom4([4]byte([]byte(body[:4]))), uint16(be16(body[8:])))
		h.Dst = netip.AddrPortFrom(netip.AddrFrom4([4]byte([]byte(body[4:8]))), uint16(be16(body[10:])))
	case family == 2:
		h.Src = netip.AddrPortFrom(netip.AddrFrom16([16]byte([]byte(body[:16]))).Unmap(), uint16(be16(body[32:])))
		h.Dst = netip.AddrPortFrom(netip.AddrFrom16([16]byte([]byte(body[16:32]))).Unmap(), uint16(be16(body[34:])))
	}
	return true, nil
}

func be16(s string) int { return int(s[0])<<8 | int(s[1]) }

// AppendV2 appends a version 2 header, with as many TLVs as fit in MaxHeader. The family is UNSPEC
// if h has no addresses, and the command is LOCAL if h.Local is set.
//
// The TLVs in own come first. They are followed by h.TLVs, which come from a received header,
// except for those specific to that header or host and those whose type is in own.
func AppendV2(dst []byte, h *Header, own ...TLV) []byte {
	at := len(dst)
	dst = append(dst, signature...)
	src, to, ok := sameFamily(h)
	command := byte(0x21)
	if h.Local {
		command = 0x20
	}
	switch {
	case !ok:
		dst = append(dst, command, 0, 0, 0)
	case src.Addr().Is4():
		a, b := src.Addr().As4(), to.Addr().As4()
		dst = append(append(append(dst, command, 0x11, 0, 0), a[:]...), b[:]...)
	default:
		a, b := src.Addr().As16(), to.Addr().As16()
		dst = append(append(append(dst, command, 0x21, 0, 0), a[:]...), b[:]...)
	}
	if ok {
		dst = binary.BigEndian.AppendUint16(dst, src.Port())
		dst = binary.BigEndian.AppendUint16(dst, to.Port())
	}
	for _, t := range own {
		if t.Value != "" {
			dst = appendTLV(dst, at, t)
		}
	}
	for list := h.TLVs; list != ""; {
		var t TLV
		t, list = list.Next()
		if t.isForwarded() && !hasType(own, t.Type) {
			dst = appendTLV(dst, at, t)
		}
	}
	binary.BigEndian.PutUint16(dst[at+lengthAt:], uint16(len(dst)-at-fixedSize))
	return dst
}

func hasType(own []TLV, kind uint8) bool {
	for _, t := range own {
		if t.Type == kind && t.Value != "" {
			return true
		}
	}
	return false
}
