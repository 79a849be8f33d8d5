package upgrade

import (
	"bytes"
	"io"
	"strings"
	"testing"
)

func FuzzState(f *testing.F) {
	f.Add("file:/var/lib/roost/a b\n", []byte("\r\n--\x00"))
	f.Add("", []byte{})
	f.Fuzz(func(t *testing.T, name string, text []byte) {
		readState(bytes.NewReader(text)) // must not panic
		var stream bytes.Buffer
		State{name: func(w io.Writer) error {
			_, err := w.Write(text)
			return err
		}}.write(&stream)
		if got, err := readState(bytes.NewReader(stream.Bytes())); err != nil || len(got) != 1 || !bytes.Equal(got[name], text) {
			t.Errorf("readState = %q, %v; want %q in the part %q", got, err, text, name)
		}
		for end := range min(stream.Len()-len("--\r\n"), 300) {
			if got, err := readState(bytes.NewReader(stream.Bytes()[:end])); err == nil {
				t.Fatalf("readState accepts the first %d of %d bytes as %q, want an error", end, stream.Len(), got)
			}
		}
	})
}

func TestChildOfAParentWithoutStateNamesTheRemedy(t *testing.T) {
	if _, err := new(Parent).State(); err == nil || !strings.Contains(err.Error(), "restart Roost") {
		t.Errorf("State() without a pipe for it: error %v, want one that advises a restart", err)
	}
}
