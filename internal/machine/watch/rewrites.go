package watch

// This file tells a file that was renamed into place, and so is complete, from one that was written under its name.

import (
	"cmp"
	"crypto/sha256"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"
)

// tracked describes the file that was last seen under a name.
type tracked struct {
	file  *os.File // held open, so that no new file can get its inode or its directory's; nil until there is a file
	info  fs.FileInfo
	path  string      // without symlinks
	dir   fs.FileInfo // of the directory of path
	entry string      // the name without symlinks in its directory; equal to path unless the name itself is a symlink
	event uint64      // the number of the last event before the file was found

	isAsRenamed bool              // the file has replaced another, and has not changed since
	sum         [sha256.Size]byte // of its contents then
}

// Track replaces the list of files that WasRewrittenInPlace knows. Each costs a descriptor until Run returns. Call it
// again whenever their contents are put to use.
func (w *Watcher) Track(names []string) {
	w.trackedMu.Lock()
	defer w.trackedMu.Unlock()
	before := w.tracked
	w.tracked = map[string]*tracked{}
	for _, name := range names {
		w.tracked[name] = cmp.Or(before[name], w.tracked[name], &tracked{})
		w.observe(name)
	}
	for name, t := range before {
		if t.file != nil && w.tracked[name] == nil {
			t.file.Close()
		}
	}
}

// WasRewrittenInPlace reports whether the changes to a tracked file were written under its name. That is so unless
// it was renamed into place, or a symlink was switched to it, and it has not changed since.
//
// A file that was removed and created again counts as rewritten only where writers are detected; see BeginRead.
// A file whose directory was replaced under the same path always does.
func (w *Watcher) WasRewrittenInPlace(name string) bool {
	w.trackedMu.Lock()
	defer w.trackedMu.Unlock()
	t := w.tracked[name]
	if t == nil || w.forced.Load() {
		return false
	}
	w.observe(name)
	return t.file != nil && !t.isAsRenamed
}

func (w *Watcher) observeAll() {
	w.trackedMu.Lock()
	defer w.trackedMu.Unlock()
	for name := range w.tracked {
		w.observe(name)
	}
}

// observe updates the record of a tracked name. While there is no regular file, the record stays. The caller holds trackedMu.
func (w *Watcher) observe(name string) {
	t := w.tracked[name]
	n := w.notifier.Load()
	info, err := os.Stat(name)
	if err != nil || !info.Mode().IsRegular() {
		return
	}
	if t.file == nil || !os.SameFile(t.info, info) {
		t.replace(name, n)
	} else if t.isAsRenamed {
		t.isAsRenamed = sum(name) == t.sum
	}
	if t.isAsRenamed && n != nil && n.wasModified(t.path, t.event) {
		t.isAsRenamed = false
	}
}

// replace records the new file under name.
func (t *tracked) replace(name string, n *notifier) {
	f, err := os.OpenFile(name, os.O_RDONLY|syscall.O_NONBLOCK, 0)
	if err != nil {
		return
	}
	next := tracked{file: f, event: t.event, isAsRenamed: t.file != nil}
	next.info, _ = f.Stat() // after an error it equals no file
	next.path = realPath(name)
	next.dir, _ = os.Stat(filepath.Dir(next.path))
	next.entry = filepath.Join(realPath(filepath.Dir(name)), filepath.Base(name))
	switch {
	case next.path == t.path && !os.SameFile(next.dir, t.dir): // the new directory had no watch, so writes went unseen
		next.isAsRenamed = false
	case n != nil && next.path != t.path && next.path != t.entry: // a symlink's new target was written before the switch
		next.event = n.drain()
	}
	if t.file != nil {
		next.sum = sum(name)
		t.file.Close()
	}
	*t = next
}

// realPath returns the absolute path of name without symlinks, or "" if it does not exist.
func realPath(name string) string {
	path, _ := filepath.Abs(name)
	path, _ = filepath.EvalSymlinks(path)
	return path
}
