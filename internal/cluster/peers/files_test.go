package peers

import (
	"bytes"
	"os"
	"path/filepath"
	"testing"
)

func TestRotatedKeysPersistUntilConfiguredKeysChange(t *testing.T) {
	key := func(b byte) []byte { return bytes.Repeat([]byte{b}, 32) }
	configured := [][]byte{key(1)}
	f := keyFile{dir: t.TempDir(), configured: keysID(configured)}
	if got := f.read(configured); len(got) != 1 {
		t.Errorf("read without a file returned %d keys, want the 1 configured key", len(got))
	}
	if err := f.write([][]byte{key(2), key(1)}); err != nil {
		t.Fatal(err)
	}
	if got := f.read(configured); len(got) != 2 || got[0][0] != 2 {
		t.Errorf("read after a rotation = %x, want key 2 and key 1", got)
	}
	if info, err := os.Stat(filepath.Join(f.dir, keysName)); err != nil || info.Mode().Perm() != 0o600 {
		t.Errorf("Stat of the key file = %v, %v; want mode 0600", info, err)
	}
	others := [][]byte{key(3)}
	if got := (keyFile{dir: f.dir, configured: keysID(others)}).read(others); len(got) != 1 || got[0][0] != 3 {
		t.Errorf("read with other configured keys = %x, want %x", got, others)
	}
	if err := os.WriteFile(filepath.Join(f.dir, keysName), []byte(f.configured+"\nnonsense\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	if got := f.read(configured); len(got) != 1 {
		t.Errorf("read of a damaged file = %x, want the 1 configured key", got)
	}
}
