package pki

import (
	"bytes"
	"encoding/base64"
	"errors"
	"strings"
	"unicode"
	"unicode/utf8"

	"roost/internal/format/textfile"
)

// bomUTF8 is the byte order mark of UTF-8.
var bomUTF8 = []byte("\ufeff")

// Text returns the contents of a text file as UTF-8. It removes byte order marks and converts
// UTF-16, which PowerShell's > writes.
func Text(file []byte) []byte {
	return bytes.ReplaceAll(textfile.FromUTF16Lossy(file), bomUTF8, nil)
}

// ASCII returns only the non-NUL ASCII bytes of a file, for ASCII-only formats. Unlike Text, it
// handles files that mix several encodings, which PowerShell's >> produces.
func ASCII(file []byte) []byte {
	text := make([]byte, 0, len(file))
	for _, c := range file {
		if 0 < c && c < utf8.RuneSelf {
			text = append(text, c)
		}
	}
	return text
}

// isText reports whether b is UTF-8 without control characters other than tabs and line endings.
func isText(b []byte) bool {
	return utf8.Valid(b) && !bytes.ContainsFunc(b, func(r rune) bool { return unicode.IsControl(r) && r != '\t' && r != '\r' && r != '\n' })
}

// nextLine cuts the first line from text. A line ends with LF, CR or CRLF.
func nextLine(text []byte) (line, rest []byte) {
	i := bytes.IndexAny(text, "\r\n")
	switch {
	case i < 0:
		return text, nil
	case bytes.HasPrefix(text[i:], []byte("\r\n")):
		return text[:i], text[i+2:]
	}
	return text[:i], text[i+1:]
}

// Token parses a file that holds a single word, such as a bearer token. Errors never quote the
// file.
func Token(file []byte) (string, error) {
	text := strings.TrimSpace(string(Text(file)))
	switch {
	case text == "":
		return "", ErrEmpty
	case strings.ContainsFunc(text, func(r rune) bool { return r <= ' ' || r > '~' }):
		return "", errors.New("it must contain a single word of plain characters")
	}
	return text, nil
}

// ErrEmpty is returned for a file that holds only whitespace and byte order marks.
var ErrEmpty = errors.New("it is empty")

// FromBase64 decodes standard or URL-safe base64, with or without padding and line breaks. It
// reports false if text contains anything else.
func FromBase64(text []byte) ([]byte, bool) {
	plain := make([]byte, 0, len(text))
	for _, c := range text {
		switch c {
		case ' ', '\t', '\r', '\n':
			continue
		case '-':
			c = '+'
		case '_':
			c = '/'
		}
		plain = append(plain, c)
	}
	plain = bytes.TrimRight(plain, "=")
	b := make([]byte, base64.RawStdEncoding.DecodedLen(len(plain)))
	n, err := base64.RawStdEncoding.Decode(b, plain)
	return b[:n], err == nil && n > 0
}
