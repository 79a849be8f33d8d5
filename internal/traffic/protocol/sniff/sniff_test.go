package sniff

import (
	"strings"
	"testing"
)

func TestPrefaceIsRecognizedByItsPrefixes(t *testing.T) {
	for n := range preface {
		if match, more := Preface([]byte(preface[:n])); match || !more {
			t.Errorf("Preface(%q) = %v, %v; want false, true", preface[:n], match, more)
		}
		if match, more := Preface([]byte(preface[:n] + "\x00")); match || more {
			t.Errorf("Preface(%q) = %v, %v; want false, false", preface[:n]+"\x00", match, more)
		}
	}
	for _, suffix := range []string{"", "\x00\x00\x00\x04\x00", preface} {
		if match, more := Preface([]byte(preface + suffix)); !match || more {
			t.Errorf("Preface(%q) = %v, %v; want true, false", preface+suffix, match, more)
		}
	}
	for _, other := range []string{"PRI * HTTP/1.1\r\n", "PRI /", "POST / HTTP/1.1", "pri * HTTP/2.0", "\r\nPRI * HTTP/2.0"} {
		if match, more := Preface([]byte(other)); match || more {
			t.Errorf("Preface(%q) = %v, %v; want false, false", other, match, more)
		}
	}
}

func TestTLSRecordRecognizesClientHelloPrefixes(t *testing.T) {
	hello := "\x16\x03\x01\x02\x00\x01\x00\x01\xfc\x03\x03"
	for n := 1; n <= len(hello); n++ {
		if !TLSRecord([]byte(hello[:n])) {
			t.Errorf("TLSRecord(%q) = false, want true", hello[:n])
		}
	}
	for _, other := range []string{"", "\x15", "\x16\x02", "\x16\x03\x05", "\x16\x03\x01\x02\x00\x02", "\x80\x2e\x01\x03", "GET / HTTP/1.1\r\n", "\x10\x0c\x00\x04MQTT"} {
		if TLSRecord([]byte(other)) {
			t.Errorf("TLSRecord(%q) = true, want false", other)
		}
	}
}

// FuzzPreface checks that more input never changes a definite result.
func FuzzPreface(f *testing.F) {
	f.Add([]byte(preface), uint8(3))
	f.Add([]byte(preface+"\x00\x00"), uint8(24))
	f.Add([]byte("PRI * HTTP/1.1\r\n\r\n"), uint8(14))
	f.Add([]byte("\x16\x03\x01\x00\xa5\x01"), uint8(2))
	f.Fuzz(func(t *testing.T, b []byte, cut uint8) {
		match, more := Preface(b)
		if match != strings.HasPrefix(string(b), preface) || more != (len(b) < len(preface) && strings.HasPrefix(preface, string(b))) {
			t.Errorf("Preface(%q) = %v, %v; want match only after the whole preface, and more only for a shorter prefix of it", b, match, more)
		}
		early, open := Preface(b[:min(int(cut), len(b))])
		if (!open && (early != match || more)) || (open && early) {
			t.Errorf("Preface of the first %d bytes of %q = %v, %v; want false, true, or %v, %v as for the whole input", cut, b, early, open, match, more)
		}
		if len(b) > 0 && cut > 0 && TLSRecord(b) && !TLSRecord(b[:min(int(cut), len(b))]) {
			t.Errorf("TLSRecord(%q) = true, but false for its first %d bytes", b, cut)
		}
	})
}

func TestFirstByteDistinguishesHTTPFromTLS(t *testing.T) {
	for b, want := range map[string]bool{"GET /": true, "get": true, "PRI * HTTP/2.0": true, "\x16\x03\x01": false, "\x80\x2e": false, "": false, "@": false, "[": false, "`": false, "{": false} {
		if Letter(b) != want {
			t.Errorf("Letter(%q) = %v, want %v", b, !want, want)
		}
	}
}
