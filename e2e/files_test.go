package e2e

import (
	"bytes"
	"io"
	"os"
	"path/filepath"
	"testing"

	"roost/internal/format/pki/pkitest"
)

// shortDir returns a temporary directory for Unix sockets, whose paths are limited to 104 bytes on some systems.
func shortDir(t testing.TB) string {
	dir, err := os.MkdirTemp("", "roost-")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { os.RemoveAll(dir) })
	return dir
}

// replaceFile replaces a file atomically, as editors and deployment tools do.
func replaceFile(t testing.TB, file, text string) {
	t.Helper()
	if err := os.WriteFile(file+".new", []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	if err := os.Rename(file+".new", file); err != nil {
		t.Fatal(err)
	}
}

// files is a directory that a test writes files to.
type files string

func (d files) write(t testing.TB, name string, parts ...[]byte) string {
	t.Helper()
	file := filepath.Join(string(d), name)
	if err := os.WriteFile(file+".new", bytes.Join(parts, nil), 0o600); err != nil {
		t.Fatal(err)
	}
	if err := os.Rename(file+".new", file); err != nil {
		t.Fatal(err)
	}
	return file
}

func (d files) pair(t testing.TB, name string, l pkitest.Leaf) (cert, key string) {
	t.Helper()
	return d.write(t, name+".pem", l.PEM), d.write(t, name+".key", l.KeyPEM)
}

// install copies a program atomically, as package managers do, so the destination may be running.
func install(t testing.TB, from, to string) {
	t.Helper()
	src, err := os.Open(from)
	if err != nil {
		t.Fatal(err)
	}
	defer src.Close()
	dst, err := os.OpenFile(to+".new", os.O_CREATE|os.O_WRONLY|os.O_TRUNC, 0o755)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := io.Copy(dst, src); err != nil {
		t.Fatal(err)
	}
	if err := dst.Close(); err != nil {
		t.Fatal(err)
	}
	if err := os.Rename(to+".new", to); err != nil {
		t.Fatal(err)
	}
}
