package sqlstore

import (
	"errors"
	"os"
	"path/filepath"
	"testing"
	"time"
)

func TestFingerprintChangesWithTheFile(t *testing.T) {
	old := time.Now().Add(-time.Hour)
	writeOld := func(path string) error {
		return errors.Join(os.WriteFile(path, []byte("a"), 0o600), os.Chtimes(path, old, old))
	}
	for name, change := range map[string]func(path string) error{
		"written":    func(path string) error { return os.WriteFile(path, []byte("b"), 0o600) },
		"removed":    os.Remove,
		"unreadable": func(path string) error { return os.Chmod(path, 0) },
		"restored":   func(path string) error { return errors.Join(writeOld(path+".new"), os.Rename(path+".new", path)) },
		"opened":     func(path string) error { return writeOld(path + "-wal") },
	} {
		c := &Claim{path: filepath.Join(t.TempDir(), "roost.db")}
		if err := writeOld(c.path); err != nil {
			t.Fatal(err)
		}
		before := c.Fingerprint()
		if !before.Equal(c.Fingerprint()) {
			t.Fatal("the fingerprints of an unchanged file differ")
		}
		if err := change(c.path); err != nil {
			t.Fatal(err)
		}
		if before.Equal(c.Fingerprint()) {
			t.Errorf("%s: the fingerprint is unchanged", name)
		}
	}
}
