// Package textfile converts files that were saved as UTF-16, as Windows editors and PowerShell do,
// to UTF-8.
//
// A byte order mark is converted like any other character; callers strip it.
package textfile

import (
	"bytes"
	"encoding/binary"
	"unicode/utf16"
	"unicode/utf8"
)

// HasUTF16BOM reports whether file starts with a UTF-16 byte order mark.
func HasUTF16BOM(file []byte) bool { return orderFromBOM(file) != nil }

// FromUTF16 converts file to UTF-8 if it starts with a UTF-16 byte order mark or with an ASCII
// character in UTF-16 (YAML 1.2.2, section 5.2). It returns any other file unchanged, and also one
// that has an unpaired surrogate or U+FFFD.
func FromUTF16(file []byte) []byte {
	order := detect(file, orderFromFirstCharacter)
	if order == nil {
		return file
	}
	text := decode(file, order)
	if bytes.ContainsRune(text, utf8.RuneError) {
		return file
	}
	return text
}

// FromUTF16Lossy converts file to UTF-8 if it starts with a UTF-16 byte order mark or is almost all
// ASCII in UTF-16. It returns any other file unchanged. Unpaired surrogates become U+FFFD.
//
// Use it for files that may be binary, such as keys, where the first two bytes are not enough to
// identify UTF-16.
func FromUTF16Lossy(file []byte) []byte {
	order := detect(file, orderFromZeros)
	if order == nil {
		return file
	}
	return decode(file, order)
}

// detect returns the byte order of file, or nil if it is not UTF-16. It calls guess if there is no
// byte order mark.
func detect(file []byte, guess func([]byte) binary.ByteOrder) binary.ByteOrder {
	if len(file) == 0 || len(file)%2 != 0 {
		return nil
	}
	if order := orderFromBOM(file); order != nil {
		return order
	}
	return guess(file)
}

func orderFromBOM(file []byte) binary.ByteOrder {
	switch {
	case bytes.HasPrefix(file, []byte("\xff\xfe")):
		return binary.LittleEndian
	case bytes.HasPrefix(file, []byte("\xfe\xff")):
		return binary.BigEndian
	}
	return nil
}

func orderFromFirstCharacter(file []byte) binary.ByteOrder {
	switch {
	case file[0] != 0 && file[1] == 0:
		return binary.LittleEndian
	case file[0] == 0 && file[1] != 0:
		return binary.BigEndian
	}
	return nil
}

// orderFromZeros requires that more than 90% of the high bytes are zero, and that no low byte is.
func orderFromZeros(file []byte) binary.ByteOrder {
	var zeros [2]int
	for i, c := range file {
		if c == 0 {
			zeros[i%2]++
		}
	}
	threshold := len(file) / 2 * 9 / 10
	switch {
	case zeros[0] == 0 && zeros[1] > threshold:
		return binary.LittleEndian
	case zeros[1] == 0 && zeros[0] > threshold:
		return binary.BigEndian
	}
	return nil
}

// decode converts UTF-16 to UTF-8, and replaces unpaired surrogates with U+FFFD. The length of file
// must be even.
func decode(file []byte, order binary.ByteOrder) []byte {
	text := make([]byte, 0, len(file)/2)
	for i := 0; i < len(file); i += 2 {
		r := rune(order.Uint16(file[i:]))
		if utf16.IsSurrogate(r) && i+2 < len(file) {
			r = utf16.DecodeRune(r, rune(order.Uint16(file[i+2:])))
			if r != utf8.RuneError {
				i += 2
			}
		}
		text = utf8.AppendRune(text, r)
	}
	return text
}
