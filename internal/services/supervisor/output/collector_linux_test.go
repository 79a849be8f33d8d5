package output

import (
	"bytes"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestOutputResumesAfterWriteError(t *testing.T) {
	t.Parallel()
	dir := filepath.Join(t.TempDir(), "state")
	if err := os.Mkdir(dir, 0o700); err != nil {
		t.Fatal(err)
	}
	o, err := New(filepath.Join(dir, "shop.log"))
	if err != nil {
		t.Fatal(err)
	}
	defer o.Close()
	add := func(text string) {
		o.mu.Lock()
		defer o.mu.Unlock()
		o.add([]byte(text))
	}
	add(strings.Repeat("x", RotateSize))
	if err := os.RemoveAll(dir); err != nil {
		t.Fatal(err)
	}
	add("lost") // rotation cannot create the next file
	if err := os.Mkdir(dir, 0o700); err != nil {
		t.Fatal(err)
	}
	add("hello")
	if text, err := os.ReadFile(filepath.Join(dir, "shop.log")); string(text) != "hello" {
		t.Errorf("shop.log = %q, %v; want \"hello\"", text, err)
	}
}

func TestOutputOutlivesTheSupervisor(t *testing.T) {
	dir := t.TempDir()
	earlier := strings.Repeat("x", 2*tailSize) + "\none\ntwo\n"
	if err := os.WriteFile(filepath.Join(dir, "shop.log"), []byte(earlier), 0o600); err != nil {
		t.Fatal(err)
	}
	o, err := New(filepath.Join(dir, "shop.log"))
	if err != nil {
		t.Fatal(err)
	}
	defer o.Close()
	if got := string(o.lines(10)); got != "one\ntwo\n" || o.Last() != "" {
		t.Errorf("lines(10) = %.100q and Last() = %.100q, want \"one\\ntwo\\n\" and \"\"", got, o.Last())
	}
}

func TestOutputFilesRotate(t *testing.T) {
	t.Parallel()
	o, err := New(filepath.Join(t.TempDir(), "shop.log"))
	if err != nil {
		t.Fatal(err)
	}
	line := bytes.Repeat([]byte("x"), 1<<10)
	for range 3 * RotateSize / len(line) {
		o.Pipe().Write(line)
	}
	if words := o.Last(); len(words) < tailSize || len(words) > 2*tailSize {
		t.Errorf("Last() has %d bytes, want %d to %d", len(words), tailSize, 2*tailSize)
	}
	o.Close()
	for _, path := range []string{o.path, o.path + ".1"} {
		if info, err := os.Stat(path); err != nil {
			t.Errorf("log file after rotation: %v", err)
		} else if limit := int64(RotateSize + 64<<10); info.Size() > limit {
			t.Errorf("%s has %d bytes, want at most %d", path, info.Size(), limit)
		}
	}
	if files, _ := os.ReadDir(o.path[:strings.LastIndexByte(o.path, '/')]); len(files) != 2 {
		t.Errorf("the log directory holds %v, want 2 files", files)
	}
}
