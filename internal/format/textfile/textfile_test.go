package textfile

import (
	"bytes"
	"encoding/binary"
	"errors"
	"strings"
	"testing"
	"unicode/utf16"
)

func TestDecodeConvertsByByteOrderMark(t *testing.T) {
	for file, want := range map[string]string{
		"":                         "",
		"müller\r\n":               "müller\r\n",
		"\ufeffmüller":             "müller",
		"\xff\xfe":                 "",
		"\xff\xfea\x00\xfc\x00":    "aü",
		"\xfe\xff\x00a\x00\xfc":    "aü",
		"\xfe\xff\xd8\x3d\xdd\x0c": "🔌",
		"# m\xfcller":              "# m\xfcller",
		"\ufeff# m\xfcller \ufffd": "# m\xfcller \ufffd",
		"a\r\r\nb\r":               "a\r\r\nb\r",
		"a\n```\n":                 "a\n```\n",
	} {
		if got, err := Decode([]byte(file)); err != nil || string(got) != want {
			t.Errorf("Decode(%q) = %q, %v; want %q", file, got, err, want)
		}
	}
}

func TestDecodeReportsCauseAndPlace(t *testing.T) {
	for _, test := range []struct {
		name, file   string
		line, column int
		cause        string
	}{
		{"little-endian without a mark", "a\x00b\x00", 1, 2, "NUL byte"},
		{"big-endian without a mark", "\x00a\x00b", 1, 1, "NUL byte"},
		{"UTF-16 appended to UTF-8", "ü\nb\x00\n\x00", 2, 2, "NUL byte"},
		{"UTF-32", "\xff\xfe\x00\x00a\x00\x00\x00", 1, 1, "NUL byte"},
		{"odd length", "\xff\xfea\x00\n\x00b", 2, 1, "damaged or cut off"},
		{"unpaired surrogate", "\xfe\xff\x00a\xd8\x3d\x00a", 1, 2, "damaged or cut off"},
		{"joined files", "\ufeffa\n\ufeffb\n", 2, 1, "byte order mark in the middle"},
		{"CR", "# ü\ra\r", 1, 4, "carriage return"},
		{"CR among CRLF", "a\r\nb\rc\r\n", 2, 2, "carriage return"},
		{"CR in UTF-16", "\xff\xfea\x00\r\x00b\x00", 1, 2, "carriage return"},
		{"code fence", "```yaml\na: b\n```\n", 1, 1, "Markdown"},
	} {
		text, err := Decode([]byte(test.file))
		e, ok := errors.AsType[*Error](err)
		if !ok || text != nil {
			t.Errorf("%s: Decode = %q, %v; want only an *Error", test.name, text, err)
			continue
		}
		if e.Line != test.line || e.Column != test.column || !strings.Contains(e.Cause, test.cause) || e.Fix == "" {
			t.Errorf("%s: Decode returned %+v, want %q at %d:%d, and a fix", test.name, *e, test.cause, test.line, test.column)
		}
	}
}

func TestDecodeDoesNotCopyUTF8(t *testing.T) {
	file := []byte("\ufeffmüller")
	if text, err := Decode(file); err != nil || &text[0] != &file[len(byteOrderMark)] {
		t.Errorf("Decode(%q) = %q, %v; want a part of the same memory", file, text, err)
	}
}

// FuzzDecode checks that accepted text is read the same way from UTF-16.
func FuzzDecode(f *testing.F) {
	for _, seed := range []string{"", "a\r\nü🔌", "a\rb", "\xff\xfea\x00b", "\ufeff\ufeff"} {
		f.Add([]byte(seed))
	}
	f.Fuzz(func(t *testing.T, file []byte) {
		text, err := Decode(file)
		if err != nil || bytes.ContainsRune(text, '\ufffd') {
			return
		}
		for _, order := range []binary.AppendByteOrder{binary.LittleEndian, binary.BigEndian} {
			var wide []byte
			for _, unit := range utf16.Encode([]rune(byteOrderMark + string(text))) {
				wide = order.AppendUint16(wide, unit)
			}
			if got, err := Decode(wide); err != nil || !bytes.Equal(got, text) {
				t.Errorf("Decode(%q) = %q, %v; want %q", wide, got, err, text)
			}
		}
	})
}
