package watch

import (
	"os"
	"path/filepath"
	"testing"
	"time"

	"roost/internal/testkit/waittest"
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

// rewrite truncates a watched file that contained "old", writes text, and leaves the file open.
func rewrite(t *testing.T, text string) (*Watcher, *os.File) {
	t.Helper()
	file := filepath.Join(t.TempDir(), "f")
	write(t, file, "old")
	w := New(quietLog())
	follow(t, w, file)
	f, err := os.Create(file)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { f.Close() })
	f.WriteString(text)
	return w, f
}

func TestReadOfAnOpenFile(t *testing.T) {
	for _, c := range []struct {
		name, inUse, text, want string
		list, waits             bool
	}{
		{"truncated", "a\nb\n", "", "a\nb\n", true, true},
		{"partly regenerated", "a\nb\n", "a\n", "a\nb\n", true, true},
		{"longer, with other lines", "a\nb\n", "a\nc\nd\n", "a\nb\n", true, true},
		{"grown", "a\n", "a\nb\n", "a\nb\n", true, false},
		{"incomplete last line", "a\n", "a\nb\nc", "a\nb\n", true, true},
		{"last line is being extended", "a\nb", "a\nbc", "a\nb", true, true},
		{"UTF-16", "a\x00\n\x00", "a\x00\n\x00b\x00\n\x00", "a\x00\n\x00", true, true},
		{"grown, but no list", "a\n", "a\nb\n", "a\n", false, true},
		{"unchanged", "a\n", "a\n", "a\n", false, false},
	} {
		t.Run(c.name, func(t *testing.T) {
			w, f := rewrite(t, c.text)
			got, err := w.Read(f.Name(), os.ReadFile, []byte(c.inUse), c.list)
			if string(got) != c.want || err != nil || (w.Waiting() != nil) != c.waits {
				t.Errorf("Read = %q, %v with the waiting files %v; want %q and waiting = %v", got, err, w.Waiting(), c.want, c.waits)
			}
			w.Force(func() { got, err = w.Read(f.Name(), os.ReadFile, got, c.list) })
			if string(got) != c.text || err != nil || w.Waiting() != nil {
				t.Errorf("forced Read = %q, %v with the waiting files %v; want %q and none", got, err, w.Waiting(), c.text)
			}
		})
	}
}

func TestSettingTheTimeIsNotAWrite(t *testing.T) {
	w, f := rewrite(t, "new")
	f.Close()
	if err := os.Chtimes(f.Name(), time.Time{}, time.Now().Add(-time.Hour)); err != nil {
		t.Fatal(err)
	}
	if w.BeginRead()(f.Name()) {
		t.Error("halfWritten = true for a closed file whose modification time was set, want false")
	}
}

func TestChangingAttributesDoesNotCompleteAFile(t *testing.T) {
	w, f := rewrite(t, "new")
	past := time.Now().Add(-time.Hour)
	if err := os.Chtimes(f.Name(), past, past); err != nil { // like a chmod long after the last write
		t.Fatal(err)
	}
	if !w.BeginRead()(f.Name()) {
		t.Error("halfWritten = false for an open file whose attributes changed, want true")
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
