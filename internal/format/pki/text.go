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

// Text gives what a file of plain text says as UTF-8, however it was saved: with byte order marks, or as UTF-16, which is what
// PowerShell's > writes.
func Text(file []byte) []byte {
	return bytes.ReplaceAll(textfile.FromUTF16Lossy(file), bomUTF8, nil)
}

// ASCII gives the ASCII in a file, for formats that mean nothing else. It reads what Text cannot: files that were joined of
// several encodings, as PowerShell's >> does.
func ASCII(file []byte) []byte {
	text := make([]byte, 0, len(file))
	for _, c := range file {
		if 0 < c && c < utf8.RuneSelf {
			text = append(text, c)
		}
	}
	return text
}

// isText reports whether b has only characters that can be typed.
func isText(b []byte) bool {
	return utf8.Valid(b) && !bytes.ContainsFunc(b, func(r rune) bool { return unicode.IsControl(r) && r != '\t' && r != '\r' && r != '\n' })
}

// nextLine cuts the first line off a text. Lines end by a line feed, a carriage return, or both.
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

// Token reads a file that holds one word, such as a bearer token. The error repeats nothing of it.
func Token(file []byte) (string, error) {
	text := strings.TrimSpace(string(Text(file)))
	switch {
	case text == "":
		return "", ErrEmpty
	case strings.ContainsFunc(text, func(r rune) bool { return r <= ' ' || r > '~' }):
		return "", errors.New("it holds more than one word of plain characters")
	}
	return text, nil
}

// ErrEmpty is returned for a file that holds nothing but blanks, line ends and byte order marks.
var ErrEmpty = errors.New("it is empty")

// FromBase64 decodes a text that is base64 of any kind and nothing else: with or without padding, with line ends or on one line.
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
