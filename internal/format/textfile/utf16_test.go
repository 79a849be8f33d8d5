package textfile

import (
	"bytes"
	"encoding/binary"
	"strings"
	"testing"
	"unicode/utf16"
	"unicode/utf8"
)

func TestFromUTF16(t *testing.T) {
	const unchanged = "(unchanged)"
	for _, test := range []struct {
		name, file    string
		strict, lossy string
		bom           bool
	}{
		{"empty", "", unchanged, unchanged, false},
		{"UTF-8", "müller!", unchanged, unchanged, false},
		{"little-endian", "\xff\xfea\x00\xfc\x00", "\ufeffaü", "\ufeffaü", true},
		{"big-endian", "\xfe\xff\x00a\x00\xfc", "\ufeffaü", "\ufeffaü", true},
		{"little-endian without BOM", "a\x00b\x00", "ab", "ab", false},
		{"big-endian without BOM", "\x00a\x00b", "ab", "ab", false},
		{"surrogate pair", "\xfe\xff\xd8\x3d\xdd\x0c", "\ufeff🔌", "\ufeff🔌", true},
		{"unpaired surrogate", "\xfe\xff\xd8\x3d\x00a", unchanged, "\ufeff\ufffda", true},
		{"surrogate at the end", "\xfe\xff\xd8\x3d", unchanged, "\ufeff\ufffd", true},
		{"odd length", "\xff\xfea\x00b", unchanged, unchanged, true},
		{"only the first character is ASCII", "\x00a\x4e\x2d\x65\x87", "a中文", unchanged, false},
		{"only the first character is not ASCII", "\x4e\x2d" + strings.Repeat("\x00a", 20), unchanged, "中" + strings.Repeat("a", 20), false},
	} {
		t.Run(test.name, func(t *testing.T) {
			file := []byte(test.file)
			if got, want := FromUTF16(file), strings.ReplaceAll(test.strict, unchanged, test.file); string(got) != want {
				t.Errorf("FromUTF16 = %q, want %q", got, want)
			}
			if got, want := FromUTF16Lossy(file), strings.ReplaceAll(test.lossy, unchanged, test.file); string(got) != want {
				t.Errorf("FromUTF16Lossy = %q, want %q", got, want)
			}
			if got := HasUTF16BOM(file); got != test.bom {
				t.Errorf("HasUTF16BOM = %v, want %v", got, test.bom)
			}
		})
	}
}

// FuzzFromUTF16 compares both conversions with the standard library's decoder.
func FuzzFromUTF16(f *testing.F) {
	for _, seed := range []string{"", "a", "a\x00b\x00", "\xd8\x3d\xdd\x0c", "\xd8\x3d\xd8\x3d\xdd\x0c", "\xdd\x0c\x00a", "\xff\xfd"} {
		f.Add([]byte(seed))
	}
	f.Fuzz(func(t *testing.T, data []byte) {
		for _, got := range [][]byte{FromUTF16(data), FromUTF16Lossy(data)} {
			if !bytes.Equal(got, data) && !utf8.Valid(got) {
				t.Errorf("%q was converted to invalid UTF-8 %q", data, got)
			}
		}
		units := []uint16{0xfeff}
		for i := 0; i+1 < len(data); i += 2 {
			units = append(units, binary.BigEndian.Uint16(data[i:]))
		}
		for _, order := range []binary.AppendByteOrder{binary.LittleEndian, binary.BigEndian} {
			var file []byte
			for _, u := range units {
				file = order.AppendUint16(file, u)
			}
			want := string(utf16.Decode(units))
			if got := FromUTF16Lossy(file); string(got) != want {
				t.Errorf("FromUTF16Lossy(%q) = %q, want %q", file, got, want)
			}
			if strings.ContainsRune(want, utf8.RuneError) {
				want = string(file)
			}
			if got := FromUTF16(file); string(got) != want {
				t.Errorf("FromUTF16(%q) = %q, want %q", file, got, want)
			}
		}
	})
}
