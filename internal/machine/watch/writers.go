package watch

import (
	"slices"
	"time"
)

// slowWriter is how long a file may stay half-written before the next check logs a warning.
const slowWriter = 10 * time.Second

// BeginRead returns a function to call after reading files. It reports whether one of them may have
// been half-written. The caller must then keep the previous contents, and gets a callback from Run
// once the writer has closed the file.
//
// Writers are detected only on Linux, in directories that Run was watching when they wrote. A nil
// Watcher detects none.
func (w *Watcher) BeginRead() (halfWritten func(names ...string) bool) {
	if w == nil || w.notifier.Load() == nil {
		return func(...string) bool { return false }
	}
	n := w.notifier.Load()
	since := n.drain()
	return func(names ...string) bool {
		i := slices.IndexFunc(names, func(name string) bool { return n.written(name, since) })
		if i < 0 {
			return false
		}
		if _, known := w.postponed.LoadOrStore(names[i], time.Now()); !known {
			signal(w.events) // Run may already have handled the close
		}
		return true
	}
}

// writerFinished reports whether a file that was half-written has been closed since the last call.
func (w *Watcher) writerFinished() (finished bool) {
	n := w.notifier.Load()
	for name, since := range w.postponed.Range {
		if !n.written(name.(string), n.drain()) {
			w.postponed.Delete(name)
			finished = true
		} else if since != nil && time.Since(since.(time.Time)) > slowWriter {
			w.log.Warn("changed file is still open for writing; keeping its previous contents", "file", name, "fix", "if it is complete, run touch on it")
			w.postponed.Store(name, nil)
		}
	}
	return finished
}
