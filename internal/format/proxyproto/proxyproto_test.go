package proxyproto

import (
	"encoding/binary"
	"hash/crc32"
	"net/netip"
	"slices"
	"strings"
	"testing"

	"roost/internal/testkit/budgettest"
)

func ap(s string) netip.AddrPort { return netip.MustParseAddrPort(s) }

const (
	v4 = "\xc0\x00\x02\x01\xc6\x33\x64\x02\x30\x39\x01\xbb" // 192.0.2.1:12345 to 198.51.100.2:443
	v6 = "\x20\x01\x0d\xb8\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x01" + "\x20\x01\x0d\xb8\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x02" + "\x00\x01\xff\xff"
)

func v2(command, family byte, body string) string {
	return signature + string([]byte{command, family}) + string(binary.BigEndian.AppendUint16(nil, uint16(len(body)))) + body
}

func tlv(kind byte, value string) string { return string(appendTLV(nil, 0, TLV{kind, value})) }

// summed returns a version 2 header with a checksum that the standard library computes.
func summed(family byte, addrs, tlvs string) string {
	b := []byte(v2(0x21, family, addrs+tlv(TypeCRC32C, "\x00\x00\x00\x00")+tlvs))
	binary.BigEndian.PutUint32(b[fixedSize+len(addrs)+3:], crc32.Checksum(b, crc32.MakeTable(crc32.Castagnoli)))
	return string(b)
}

func TestParseHeaders(t *testing.T) {
	for _, c := range []struct {
		name, b string
		want    Header
		err     error
	}{
		{"TCP4", "PROXY TCP4 192.0.2.1 198.51.100.2 12345 443\r\n", Header{Version: 1, Src: ap("192.0.2.1:12345"), Dst: ap("198.51.100.2:443")}, nil},
		{"TCP6", "PROXY TCP6 2001:db8::1 2001:db8::2 0 65535\r\n", Header{Version: 1, Src: ap("[2001:db8::1]:0"), Dst: ap("[2001:db8::2]:65535")}, nil},
		{"a mapped address", "PROXY TCP6 ::ffff:192.0.2.1 ::1 1 2\r\n", Header{Version: 1, Src: ap("192.0.2.1:1"), Dst: ap("[::1]:2")}, nil},
		{"longest v1 header", "PROXY UNKNOWN " + strings.Repeat("f", maxV1-16) + "\r\n", Header{Version: 1}, nil},
		{"UNKNOWN alone", "PROXY UNKNOWN\r\n", Header{Version: 1}, nil},
		{"v1 header one byte too long", "PROXY UNKNOWN " + strings.Repeat("f", maxV1-15) + "\r\n", Header{}, ErrTooLong},
		{"LF alone", "PROXY UNKNOWN\n", Header{}, ErrFormat},
		{"UNKNOWNX", "PROXY UNKNOWNX\r\n", Header{}, ErrFormat},
		{"address family mismatch", "PROXY TCP4 ::1 ::1 1 2\r\n", Header{}, ErrFormat},
		{"two spaces", "PROXY TCP4  192.0.2.1 198.51.100.2 1 2\r\n", Header{}, ErrFormat},
		{"a space at the end", "PROXY TCP4 192.0.2.1 198.51.100.2 1 2 \r\n", Header{}, ErrFormat},
		{"a leading zero", "PROXY TCP4 192.0.2.1 198.51.100.2 01 2\r\n", Header{}, ErrFormat},
		{"port out of range", "PROXY TCP4 192.0.2.1 198.51.100.2 1 65536\r\n", Header{}, ErrFormat},
		{"a port missing", "PROXY TCP4 192.0.2.1 198.51.100.2 1\r\n", Header{}, ErrFormat},
		{"a zone", "PROXY TCP6 fe80::1%eth0 ::1 1 2\r\n", Header{}, ErrFormat},
		{"HTTP", "GET / HTTP/1.1\r\n", Header{}, ErrNone},
		{"lower case", "proxy TCP4", Header{}, ErrNone},

		{"INET", v2(0x21, 0x11, v4), Header{Version: 2, Src: ap("192.0.2.1:12345"), Dst: ap("198.51.100.2:443")}, nil},
		{"INET6", v2(0x21, 0x21, v6), Header{Version: 2, Src: ap("[2001:db8::1]:1"), Dst: ap("[2001:db8::2]:65535")}, nil},
		{"UNIX", v2(0x21, 0x31, strings.Repeat("u", 216)+tlv(5, "id")), Header{Version: 2, TLVs: TLVs(tlv(5, "id"))}, nil},
		{"UNSPEC", v2(0x21, 0x00, tlv(5, "id")), Header{Version: 2, TLVs: TLVs(tlv(5, "id"))}, nil},
		{"LOCAL", v2(0x20, 0x11, v4), Header{Version: 2, Local: true}, nil},
		{"LOCAL without addresses", v2(0x20, 0x11, ""), Header{Version: 2, Local: true}, nil},
		{"LOCAL with zeros for addresses", v2(0x20, 0x00, strings.Repeat("\x00", 12)), Header{Version: 2, Local: true}, nil},
		{"LOCAL with arbitrary address bytes", v2(0x20, 0x00, v4), Header{Version: 2, Local: true}, nil},
		{"LOCAL with a unix-sized address block", v2(0x20, 0x00, strings.Repeat("u", 216)), Header{Version: 2, Local: true}, nil},
		{"LOCAL with truncated addresses", v2(0x20, 0x21, v4), Header{Version: 2, Local: true}, nil},
		{"LOCAL with addresses and trailing bytes", v2(0x20, 0x11, v4+"\x05\x00"), Header{Version: 2, Local: true}, nil},
		{"LOCAL with an unknown family", v2(0x20, 0x99, v4), Header{Version: 2, Local: true}, nil},
		{"LOCAL with TLVs", v2(0x20, 0x11, v4+tlv(5, "id")), Header{Version: 2, Local: true}, nil},
		{"LOCAL with a wrong checksum", v2(0x20, 0x11, v4+tlv(TypeCRC32C, "\x00\x00\x00\x00")), Header{}, ErrChecksum},
		{"UNSPEC with arbitrary address bytes", v2(0x21, 0x00, v4), Header{Version: 2}, nil},
		{"TLVs", v2(0x21, 0x11, v4+tlv(2, "a.example")+tlv(4, "")), Header{Version: 2, Src: ap("192.0.2.1:12345"), Dst: ap("198.51.100.2:443"), TLVs: TLVs(tlv(2, "a.example") + tlv(4, ""))}, nil},
		{"a checksum", summed(0x11, v4, tlv(5, "id")), Header{Version: 2, Src: ap("192.0.2.1:12345"), Dst: ap("198.51.100.2:443"), TLVs: TLVs(summed(0x11, v4, tlv(5, "id"))[fixedSize+12:])}, nil},
		{"a wrong checksum", v2(0x21, 0x11, v4+tlv(TypeCRC32C, "\x00\x00\x00\x00")), Header{}, ErrChecksum},
		{"half a checksum", v2(0x21, 0x11, v4+tlv(TypeCRC32C, "\x00\x00")), Header{}, ErrFormat},
		{"version 3", v2(0x31, 0x11, v4), Header{}, ErrVersion},
		{"command 2", v2(0x22, 0x11, v4), Header{}, ErrMode},
		{"family 4", v2(0x21, 0x41, v4), Header{}, ErrMode},
		{"transport 3", v2(0x21, 0x13, v4), Header{}, ErrMode},
		{"addresses cut short", v2(0x21, 0x21, v4), Header{}, ErrFormat},
		{"a TLV cut short", v2(0x21, 0x11, v4+"\x05\x00\x03id"), Header{}, ErrFormat},
		{"half a TLV", v2(0x21, 0x11, v4+"\x05\x00"), Header{}, ErrFormat},
		{"an inner TLV cut short", v2(0x21, 0x11, v4+tlv(TypeSSL, "\x01\x00\x00\x00\x00\x22\x00\x05ab")), Header{}, ErrFormat},
		{"an SSL TLV without its head", v2(0x21, 0x11, v4+tlv(TypeSSL, "\x01\x00")), Header{}, ErrFormat},
		{"largest v2 header", v2(0x21, 0x00, tlv(0xE0, strings.Repeat("x", MaxHeader-fixedSize-3))), Header{Version: 2, TLVs: TLVs(tlv(0xE0, strings.Repeat("x", MaxHeader-fixedSize-3)))}, nil},
		{"v2 header one byte too large", v2(0x21, 0x00, "")[:fixedSize-2] + "\x0f\xf1", Header{}, ErrTooLong},
	} {
		for _, rest := range []string{"", "GET / HTTP/1.1\r\n", signature} {
			var h Header
			whole, err := Parse(c.b+rest, &h)
			want := c.want
			if c.err == nil {
				want.Size = len(c.b)
			}
			if whole != (c.err == nil) || err != c.err || h != want {
				t.Errorf("%s: Parse = %t, %v with header %+v; want %t, %v with %+v", c.name, whole, err, h, c.err == nil, c.err, want)
			}
		}
		for n := range len(c.b) {
			var h Header
			if whole, err := Parse(c.b[:n], &h); whole || (err != nil && err != c.err) {
				t.Fatalf("%s: Parse of the first %d bytes = %t, %v; want false, with no error or the final one (%v)", c.name, n, whole, err, c.err)
			}
		}
	}
}

func TestFindLocatesTopLevelAndNestedTLVs(t *testing.T) {
	list := TLVs(tlv(4, "") + tlv(TypeAWS, "\x01vpce-1") + tlv(TypeAWS, "second") +
		tlv(TypeSSL, "\x05\x00\x00\x00\x00"+tlv(0x21, "TLSv1.3")+tlv(TypeSSLCN, "device-7")))
	for kind, want := range map[int]string{TypeAWS: "\x01vpce-1", AWSEndpoint: "vpce-1", TypeAWS<<8 | 's': "econd", SSLCommonName: "device-7", TypeSSL<<8 | 0x21: "TLSv1.3", 4: ""} {
		if got, ok := list.Find(kind); !ok || got != want {
			t.Errorf("Find(%#x) = %q, %t; want %q, true", kind, got, ok, want)
		}
	}
	for _, kind := range []int{TypeAuthority, 0x21, TypeSSL<<8 | 0x23, TypeAWS<<8 | 2, TypeAuthority<<8 | 1} {
		if got, ok := list.Find(kind); ok {
			t.Errorf("Find(%#x) = %q, want no match", kind, got)
		}
	}
	forged := TLVs(tlv(TypeSSL, "\x05\x00\x00\x00\x01"+tlv(TypeSSLCN, "device-7")))
	if got, ok := forged.Find(SSLCommonName); ok {
		t.Errorf("Find(SSLCommonName) for an unverified certificate = %q, want no match", got)
	}
}

func TestAppendedHeadersRoundTrip(t *testing.T) {
	for _, in := range []Header{
		{Src: ap("192.0.2.1:1"), Dst: ap("198.51.100.2:65535")},
		{Src: ap("[2001:db8::1]:1"), Dst: ap("[2001:db8::2]:0")},
		{Src: ap("[::ffff:192.0.2.1]:1"), Dst: ap("198.51.100.2:10")},
		{},
		{Src: ap("192.0.2.1:1")},
	} {
		want := Header{}
		if in.Src.IsValid() && in.Dst.IsValid() {
			want.Src = netip.AddrPortFrom(in.Src.Addr().Unmap(), in.Src.Port())
			want.Dst = in.Dst
		}
		var h1, h2 Header
		b := AppendV1([]byte("before"), &in)[len("before"):]
		whole, err := Parse(string(b), &h1)
		want.Version = 1
		want.Size = len(b)
		if !whole || err != nil || h1 != want {
			t.Errorf("Parse(%q) = %t, %v with header %+v; want %+v", b, whole, err, h1, want)
		}
		b = AppendV2([]byte("before"), &in)[len("before"):]
		whole, err = Parse(string(b), &h2)
		want.Version = 2
		want.Size = len(b)
		if !whole || err != nil || h2 != want {
			t.Errorf("Parse(%q) = %t, %v with header %+v; want %+v", b, whole, err, h2, want)
		}
	}
	mixed := &Header{Src: ap("192.0.2.1:1"), Dst: ap("[2001:db8::2]:2")}
	if got := string(AppendV1(nil, mixed)); got != "PROXY TCP6 ::ffff:192.0.2.1 2001:db8::2 1 2\r\n" {
		t.Errorf("AppendV1 with mixed address families = %q, want TCP6 with an IPv4-mapped source", got)
	}
	if got := string(AppendV2(nil, &Header{Local: true})); got != v2(0x20, 0, "") {
		t.Errorf("AppendV2 of a LOCAL header = %q, want %q", got, v2(0x20, 0, ""))
	}
}

func TestTLVsAreForwardedUnlessOverridden(t *testing.T) {
	in := &Header{TLVs: TLVs(tlv(TypeALPN, "h2") + tlv(TypeAuthority, "old") + tlv(TypeCRC32C, "abcd") + tlv(TypeNoop, "pad") +
		tlv(TypeUniqueID, "7") + tlv(TypeNetNS, "ns") + tlv(TypeAWS, "\x01vpce"))}
	b := AppendV2(nil, in, TLV{TypeAuthority, "new"}, TLV{TypeALPN, ""}, SSL(TLS{Version: 0x0304, Cert: true, CommonName: "device-7"}))
	var h Header
	if whole, err := Parse(string(b), &h); !whole || err != nil {
		t.Fatalf("Parse(%q) = %t, %v; want a complete header", b, whole, err)
	}
	want := tlv(TypeAuthority, "new") + tlv(TypeSSL, "\x07\x00\x00\x00\x00"+tlv(TypeSSLVer, "TLSv1.3")+tlv(TypeSSLCN, "device-7")) + tlv(TypeALPN, "h2") + tlv(TypeUniqueID, "7") + tlv(TypeAWS, "\x01vpce")
	if string(h.TLVs) != want {
		t.Errorf("forwarded TLVs = %q, want %q", h.TLVs, want)
	}
	full := &Header{TLVs: TLVs(tlv(0xE0, strings.Repeat("x", MaxHeader-fixedSize-3)))}
	if b := AppendV2(nil, full, TLV{TypeAuthority, "new"}); len(b) > MaxHeader || !strings.Contains(string(b), "new") {
		t.Errorf("AppendV2 of a full header returned %d bytes, want at most %d that include the new TLV", len(b), MaxHeader)
	}
}

func TestHeaderCarriesClientTLSDetails(t *testing.T) {
	for _, c := range []struct {
		name string
		tls  TLS
		want string
	}{
		{"no certificate", TLS{Version: 0x0303}, "\x01\x00\x00\x00\x01" + tlv(0x21, "TLSv1.2")},
		{"a certificate", TLS{Version: 0x0304, Cert: true, CommonName: "a"}, "\x07\x00\x00\x00\x00" + tlv(0x21, "TLSv1.3") + tlv(0x22, "a")},
		{"certificate without a common name", TLS{Version: 0x0304, Cert: true}, "\x07\x00\x00\x00\x00" + tlv(0x21, "TLSv1.3")},
		{"certificate from a resumed session", TLS{Version: 0x0302, Cert: true, Resumed: true, CommonName: "a"}, "\x05\x00\x00\x00\x00" + tlv(0x21, "TLSv1.1") + tlv(0x22, "a")},
		{"TLS 1.0, name without a certificate", TLS{Version: 0x0301, CommonName: "nobody's"}, "\x01\x00\x00\x00\x01" + tlv(0x21, "TLSv1")},
		{"unknown TLS version", TLS{Version: 0x0305}, "\x01\x00\x00\x00\x01"},
		{"a long name", TLS{Cert: true, CommonName: strings.Repeat("n", 300)}, "\x07\x00\x00\x00\x00" + tlv(0x22, strings.Repeat("n", 255))},
	} {
		if got := SSL(c.tls); got.Type != TypeSSL || got.Value != c.want {
			t.Errorf("%s: SSL = type %#x, value %q; want TypeSSL, %q", c.name, got.Type, got.Value, c.want)
		}
	}
}

func TestHeadersAllocateNothing(t *testing.T) {
	if budgettest.Delegate(t) {
		return
	}
	one := "PROXY TCP6 2001:db8::1 2001:db8::2 12345 443\r\n"
	two := summed(0x21, v6, tlv(2, "a.example"))
	buf := make([]byte, 0, MaxHeader)
	var h Header
	if n := testing.AllocsPerRun(100, func() {
		Parse(one, &h)
		buf = AppendV1(buf[:0], &h)
		Parse(two, &h)
		buf = AppendV2(buf[:0], &h, TLV{TypeAuthority, "b.example"})
	}); n != 0 {
		t.Errorf("Parse and Append made %v allocations, want 0", n)
	}
}

// FuzzParse checks that a prefix of the input never gives a different result, and that parsed headers round-trip.
func FuzzParse(f *testing.F) {
	for _, s := range []string{"PROXY TCP4 192.0.2.1 198.51.100.2 12345 443\r\nGET", v2(0x21, 0x11, v4+tlv(2, "a")), v2(0x20, 0, ""), summed(0x21, v6, tlv(4, "xx"))} {
		f.Add([]byte(s), uint16(20))
	}
	f.Fuzz(func(t *testing.T, in []byte, cut uint16) {
		b := string(in)
		var h, early Header
		whole, err := Parse(b, &h)
		if w, e := Parse(b[:min(int(cut), len(b))], &early); (w || e != nil) && (w != whole || e != err || early != h) {
			t.Fatalf("Parse = %t, %v for a prefix, but %t, %v for the whole input; want equal results and headers", w, e, whole, err)
		}
		if !whole && err == nil && len(b) >= MaxHeader {
			t.Fatalf("Parse still needs input after the maximum of %d bytes", MaxHeader)
		}
		if !whole {
			return
		}
		if h.Size > len(b) || h.Size > MaxHeader {
			t.Fatalf("header size = %d, want at most the %d bytes of input and MaxHeader", h.Size, len(b))
		}
		var again Header
		out := AppendV2(nil, &h)
		if w, err := Parse(string(out), &again); !w || err != nil || again.Local != h.Local {
			t.Fatalf("Parse of the re-encoded header %q = %t, %v with Local %t; want a complete header with Local %t", out, w, err, again.Local, h.Local)
		}
		if h.Src.IsValid() && (again.Src.Port() != h.Src.Port() || again.Src.Addr() != h.Src.Addr()) {
			t.Fatalf("source after a round trip = %v, want %v", again.Src, h.Src)
		}
		kinds := func(l TLVs) (all []TLV) {
			for l != "" {
				var t TLV
				if t, l = l.Next(); t.isForwarded() {
					all = append(all, t)
				}
			}
			return all
		}
		if !slices.Equal(kinds(h.TLVs), kinds(again.TLVs)) {
			t.Fatalf("TLVs after a round trip = %q, want the forwarded ones of %q", again.TLVs, h.TLVs)
		}
	})
}
