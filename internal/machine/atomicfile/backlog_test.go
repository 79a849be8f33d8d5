package atomicfile

import (
	"os"
	"path/filepath"
	"testing"
)

func loadText(s *State) (text string) {
	s.Load(func(b []byte) error {
		text = string(b)
		return nil
	})
	return text
}

func TestFailedWriteStaysInTheBacklogUntilOneSucceeds(t *testing.T) {
	b := NewBacklog(nil)
	s := &State{Dir: filepath.Join(t.TempDir(), "state"), Name: "file", Backlog: b}
	if err := os.WriteFile(s.Dir, nil, 0o600); err != nil { // blocks the directory, even for root
		t.Fatal(err)
	}
	s.Write([]byte("first"))
	s.Write([]byte("second"))
	<-b.Failed()
	b.Retry()
	<-b.Failed()
	if got := loadText(s); got != "second" || len(b.Files()) != 1 {
		t.Errorf("while writes fail, Load gives %q and the backlog has %v; want the second text, and one file", got, b.Files())
	}
	os.Remove(s.Dir)
	b.Retry()
	if got, err := os.ReadFile(s.Path()); string(got) != "second" || len(b.Files()) > 0 {
		t.Errorf("after the repair, the file has %q, %v and the backlog %v; want the second text, and nothing", got, err, b.Files())
	}
}

func TestRetryIfRoomWritesOnlyFilesThatFit(t *testing.T) {
	const text = "ten bytes."
	for name, c := range map[string]struct {
		free    uint64
		known   bool
		written bool
	}{
		"a full disk":            {0, true, false},
		"one byte too few":       {9, true, false},
		"just enough room":       {10, true, true},
		"a disk of unknown size": {0, false, true},
	} {
		path := filepath.Join(t.TempDir(), "file")
		b := NewBacklog(map[string][]byte{path: []byte(text)})
		b.freeSpace = func(string) (uint64, bool) { return c.free, c.known }
		b.RetryIfRoom()
		got, _ := os.ReadFile(path)
		if (string(got) == text) != c.written || (len(b.Files()) == 0) != c.written {
			t.Errorf("%s: the file has %q and the backlog %v; want it written: %v", name, got, b.Files(), c.written)
		}
	}
}

func TestFreeSpaceIsKnownOnlyForADirectoryThatExists(t *testing.T) {
	dir := t.TempDir()
	if free, known := freeSpace(dir); free == 0 || !known {
		t.Errorf("freeSpace of a writable directory = %d, %v; want some bytes, true", free, known)
	}
	if free, known := freeSpace(filepath.Join(dir, "missing")); known {
		t.Errorf("freeSpace of a missing directory = %d, true; want false", free)
	}
}

func TestInheritedFileDoesNotOverwriteANewerOne(t *testing.T) {
	s := &State{Dir: t.TempDir(), Name: "file"}
	s.Backlog = NewBacklog(map[string][]byte{s.Path(): []byte("inherited")})
	if got := loadText(s); got != "inherited" {
		t.Errorf("Load gives %q, want the inherited text", got)
	}
	s.Write([]byte("newer"))
	s.Backlog.Retry()
	if got := loadText(s); got != "newer" {
		t.Errorf("after a write and a retry, Load gives %q, want the newer text", got)
	}
}

func TestRemovedFileIsNotWrittenLater(t *testing.T) {
	s := &State{Dir: t.TempDir(), Name: "file"}
	s.Backlog = NewBacklog(map[string][]byte{s.Path(): []byte("obsolete")})
	s.Remove()
	s.Backlog.Retry()
	if got := loadText(s); got != "" {
		t.Errorf("Load gives %q, want no file", got)
	}
}
