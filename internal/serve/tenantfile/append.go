package tenantfile

import (
	"errors"
	"io"
	"os"

	"golang.org/x/text/encoding/unicode"
)

// Append appends lines to an existing tenants file, in the encoding of that file.
func Append(path string, lines []byte) error {
	f, err := os.OpenFile(path, os.O_RDWR|os.O_APPEND, 0)
	if err != nil {
		return err
	}
	if lines, err = inEncodingOf(f, lines); err == nil {
		_, err = f.Write(lines)
	}
	return errors.Join(err, f.Close())
}

func inEncodingOf(f *os.File, text []byte) ([]byte, error) {
	var mark [2]byte
	if _, err := f.ReadAt(mark[:], 0); err != nil && err != io.EOF {
		return nil, err
	}
	switch string(mark[:]) {
	case "\xff\xfe":
		return unicode.UTF16(unicode.LittleEndian, unicode.IgnoreBOM).NewEncoder().Bytes(text)
	case "\xfe\xff":
		return unicode.UTF16(unicode.BigEndian, unicode.IgnoreBOM).NewEncoder().Bytes(text)
	}
	return text, nil
}
