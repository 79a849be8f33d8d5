package watch

import (
	"os"
	"path/filepath"
	"testing"

	"roost/internal/machine/waittest"
)

func TestFileIsHalfWrittenUntilItIsClosed(t *testing.T) {
	for _, way := range ways {
		t.Run(way.name, func(t *testing.T) {
			t.Parallel()
			dir := t.TempDir()
			way.put(t, dir, "1")
			file := filepath.Join(dir, way.file)
			w := New(quietLog())
			w.poll = never
			calls := make(chan bool, 100)
			run(t, w, func() []string { return []string{file} }, func() { calls <- w.BeginRead()(file) })
			waittest.Receive(t, "the first call", calls, func(half bool) bool { return !half })
			if way.name == "removed and written" {
				os.Remove(file)
			}
			f, err := os.Create(file)
			if err != nil {
				t.Fatal(err)
			}
			waittest.Receive(t, "a call that finds the file half-written", calls, func(half bool) bool { return half })
			f.Close()
			waittest.Receive(t, "a call after the close", calls, func(half bool) bool { return !half })
		})
	}
}

func TestReadsThatRaceWithAWriterAreDetected(t *testing.T) {
	file := filepath.Join(t.TempDir(), "f")
	write(t, file, "whole")
	w := New(quietLog())
	follow(t, w, file)
	for range 200 {
		done := make(chan error, 1)
		go func() { done <- os.WriteFile(file, []byte("whole"), 0o600) }()
		for len(done) == 0 {
			halfWritten := w.BeginRead()
			if text, _ := os.ReadFile(file); string(text) != "whole" && !halfWritten(file) {
				t.Fatalf("halfWritten = false after reading %q, want true", text)
			}
		}
	}
}

func TestHardLinkIsComplete(t *testing.T) {
	file := filepath.Join(t.TempDir(), "f")
	w := New(quietLog())
	follow(t, w, file)
	write(t, file+".new", "1")
	if err := os.Link(file+".new", file); err != nil {
		t.Fatal(err)
	}
	if w.BeginRead()(file) {
		t.Error("halfWritten = true for a new hard link, want false")
	}
}
