package watch

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func wantRewritten(t *testing.T, w *Watcher, file, after string, want bool) {
	t.Helper()
	if got := w.WasRewrittenInPlace(file); got != want {
		t.Errorf("WasRewrittenInPlace after %s = %t, want %t", after, got, want)
	}
}

func TestOnlyARenameOrASwitchedLinkIsNoRewrite(t *testing.T) {
	for _, way := range ways {
		t.Run(way.name, func(t *testing.T) {
			t.Parallel()
			dir := t.TempDir()
			way.put(t, dir, "1")
			file := filepath.Join(dir, way.file)
			w := New(quietLog())
			w.Track([]string{file})
			n := follow(t, w, file)
			for _, text := range []string{"2", "3"} {
				way.put(t, dir, text)
				n.wait(text)
				wantRewritten(t, w, file, "version "+text, strings.Contains(way.name, "written"))
			}
		})
	}
}

// Most file systems give the inode of the first version to the third, unless the first is still open.
func TestRenamedFileIsNotTakenForAnEarlierOne(t *testing.T) {
	file := filepath.Join(t.TempDir(), "f")
	write(t, file, "1")
	w := New(quietLog())
	w.Track([]string{file})
	defer w.Track(nil)
	for _, text := range []string{"2", "3", "4"} {
		replace(t, file, "unseen")
		replace(t, file, text)
		wantRewritten(t, w, file, "two renames", false)
	}
}

func TestRenamedFileCountsAsRewrittenFromItsFirstChange(t *testing.T) {
	file := filepath.Join(t.TempDir(), "f")
	write(t, file, "1")
	w := New(quietLog()) // without Run there are no events, as for a mount of a single file
	w.Track([]string{file})
	defer w.Track(nil)
	replace(t, file, "open")
	wantRewritten(t, w, file, "a rename", false)
	write(t, file, "open, then restricted")
	w.Track([]string{file})
	write(t, file, "open")
	wantRewritten(t, w, file, "a write of the contents that it arrived with", true)
}

func TestWriteRightAfterARenameIsARewrite(t *testing.T) {
	file := filepath.Join(t.TempDir(), "f")
	write(t, file, "1")
	w := New(quietLog())
	w.Track([]string{file})
	follow(t, w, file)
	replace(t, file, "whole")
	write(t, file, "part")
	wantRewritten(t, w, file, "a rename and a write", true)
}

func TestLinkToAFileInTheSameDirectoryIsNoRewrite(t *testing.T) {
	dir := t.TempDir()
	file := filepath.Join(dir, "f")
	write(t, file, "1")
	w := New(quietLog())
	w.Track([]string{file})
	follow(t, w, file)
	write(t, file+".v2", "2")
	retarget(t, "f.v2", file)
	wantRewritten(t, w, file, "the switch", false)
}

func TestTrackClosesFilesThatLeaveTheList(t *testing.T) {
	file := filepath.Join(t.TempDir(), "f")
	write(t, file, "1")
	w := New(quietLog())
	w.Track([]string{file})
	held := w.tracked[file].file
	w.Track(nil)
	if _, err := held.Stat(); !errors.Is(err, os.ErrClosed) {
		t.Errorf("Stat of the held file = %v, want os.ErrClosed", err)
	}
}

func TestFileInARecreatedDirectoryIsARewrite(t *testing.T) {
	file := filepath.Join(t.TempDir(), "out", "f")
	write(t, file, "whole")
	w := New(quietLog())
	w.Track([]string{file})
	follow(t, w, file)
	if err := os.RemoveAll(filepath.Dir(file)); err != nil {
		t.Fatal(err)
	}
	write(t, file, "part")
	wantRewritten(t, w, file, "a write to a new directory", true)
	replace(t, file, "whole")
	wantRewritten(t, w, file, "a rename within it", false)
}

func TestFileWrittenInPlaceOfALinkIsARewrite(t *testing.T) {
	file := filepath.Join(t.TempDir(), "f")
	write(t, file+".v1", "whole")
	link(t, "f.v1", file)
	w := New(quietLog())
	w.Track([]string{file})
	follow(t, w, file)
	if err := os.Remove(file); err != nil {
		t.Fatal(err)
	}
	write(t, file, "part")
	wantRewritten(t, w, file, "a write in place of the link", true)
}
