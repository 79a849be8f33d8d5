package watch

import (
	"bytes"
	"slices"
	"time"

	"roost/internal/core"
)

// slowWriter is how long a file may stay half-written before the next check logs a warning.
const slowWriter = 10 * time.Second

// wait describes a file that was read while it had a writer.
type wait struct {
	since  time.Time // zero if all of the file is in use
	logged bool
}

// BeginRead returns a function to call after reading files. It reports whether one of them may have
// been half-written. The caller must then keep the previous contents, and gets a callback from Run
// once the writer has closed the file.
//
// Writers are detected only on Linux, in directories that Run was watching when they wrote. A nil
// Watcher detects none.
func (w *Watcher) BeginRead() (halfWritten func(names ...string) bool) {
	if w == nil || w.notifier.Load() == nil || w.forced.Load() {
		return func(...string) bool { return false }
	}
	n := w.notifier.Load()
	since := n.drain()
	return func(names ...string) bool {
		i := slices.IndexFunc(names, func(name string) bool { return n.written(name, since) })
		if i < 0 {
			return false
		}
		now := wait{since: time.Now()}
		if _, known := w.postponed.LoadOrStore(names[i], now); !known {
			signal(w.events) // Run may already have handled the close
		}
		w.postponed.CompareAndSwap(names[i], wait{}, now)
		return true
	}
}

// Read returns the result of read, or inUse while the file is half-written.
//
// A list is a file whose lines are independent. If it still begins with all of inUse, nothing was
// lost by a truncation, and its new complete lines are returned too. In other files, a line that is
// still to come can change the meaning of earlier ones, as with the restrictions of a route.
func (w *Watcher) Read(name string, read func(string) ([]byte, error), inUse []byte, list bool) ([]byte, error) {
	halfWritten := w.BeginRead()
	text, err := read(name)
	if !halfWritten(name) {
		return text, err
	}
	if err != nil || !bytes.HasPrefix(text, inUse) {
		return inUse, nil
	}
	end := len(inUse)
	if list && bytes.IndexByte(text, 0) < 0 { // in UTF-16, a line does not end at this byte
		end = max(end, bytes.LastIndexByte(text, '\n')+1)
	}
	if end == len(text) {
		w.postponed.Store(name, wait{})
	} else if end > len(inUse) { // only the last line waits, and it is a new one
		w.postponed.Store(name, wait{since: time.Now()})
	}
	return text[:end], nil
}

// Force calls read, during which no file counts as half-written or rewritten. read must reread all files, so that
// none is waiting afterwards. Calls must not overlap.
func (w *Watcher) Force(read func()) {
	w.forced.Store(true)
	read()
	w.postponed.Clear()
	w.forced.Store(false)
}

// Waiting returns the files whose changes wait for a writer, in no particular order.
func (w *Watcher) Waiting() (files []core.WaitingFile) {
	for name, v := range w.postponed.Range {
		if since := v.(wait).since; !since.IsZero() {
			files = append(files, core.WaitingFile{File: name.(string), Since: since})
		}
	}
	return files
}

// writerFinished reports whether one of names was half-written and has been closed since the last call.
func (w *Watcher) writerFinished(names []string) (finished bool) {
	n := w.notifier.Load()
	for name, v := range w.postponed.Range {
		switch was := v.(wait); {
		case !slices.Contains(names, name.(string)):
			w.postponed.Delete(name)
		case !n.written(name.(string), n.drain()):
			w.postponed.Delete(name)
			finished = true
		case !was.since.IsZero() && time.Since(was.since) > slowWriter && !was.logged:
			w.log.Warn("changed file is still open for writing; keeping its previous contents", "file", name, "fix", "if it is complete, run touch on it")
			w.postponed.CompareAndSwap(name, was, wait{was.since, true})
		}
	}
	return finished
}
