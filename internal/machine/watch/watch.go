// Package watch detects changes to files such as certificates and the configuration.
//
// Only contents count, so a file that is touched or rewritten with the same bytes has not changed.
// Changes that produce no file system event are found by polling within a minute.
//
// This package and the caller read the files separately. A callback therefore means only that
// something may have changed, and must reread and compare the files itself. Every change is
// followed by a callback. A writer can start at any time, so callers guard their reads with
// [Watcher.Read] or [Watcher.BeginRead].
package watch

import (
	"context"
	"crypto/sha256"
	"fmt"
	"io"
	"log/slog"
	"os"
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

const (
	// quietTime is how long the directories must be free of events before files are read. A
	// certificate and its key are written one after the other, and should be read only when both
	// are done.
	quietTime = 100 * time.Millisecond
	// maxQuietWait limits that wait, for a directory that changes constantly.
	maxQuietWait = time.Second
	// pollEvery is how often the files are read regardless of events. There are no events on
	// network file systems and some overlays, when an ancestor of a watched directory is renamed,
	// or when inotify's max_user_watches is exhausted. Certificates are renewed days before they
	// expire, so a minute is soon enough, and costs only a few small reads.
	pollEvery = time.Minute
	// maxRead is the maximum size of a file that is hashed. Larger files, such as a long list of
	// device groups, are compared by size and modification time.
	maxRead = 16 << 20
)

// Watcher watches one set of files. Create it with New.
type Watcher struct {
	log         *slog.Logger
	checkNow    chan struct{} // makes Run check immediately
	events      chan struct{} // makes Run check once the directories are quiet
	newNotifier func(notify func()) (*notifier, error)
	poll        time.Duration
	known       contents // see Known

	notifier  atomic.Pointer[notifier] // set by Run
	postponed sync.Map                 // a wait for each file name
	forced    atomic.Bool              // see Force

	trackedMu sync.Mutex          // guards tracked
	tracked   map[string]*tracked // by name
}

// New returns a Watcher, which is inactive until Run is called. Directories that cannot be watched
// are logged and polled.
func New(log *slog.Logger) *Watcher {
	return &Watcher{log: log, checkNow: make(chan struct{}, 1), events: make(chan struct{}, 1), newNotifier: newNotifier, poll: pollEvery}
}

// Known reports the SHA-256 of a file as the caller has read it. Call it before Run, for the files in
// the order of their list.
func (w *Watcher) Known(name string, sum [sha256.Size]byte) {
	w.known = append(w.known, content{name, sum})
}

// CheckNow makes Run fetch the list of files and read them now. Call it when the list has changed.
func (w *Watcher) CheckNow() { signal(w.checkNow) }

func signal(c chan<- struct{}) {
	select {
	case c <- struct{}{}:
	default: // a signal is already pending
	}
}

// Run calls changed whenever the list of files or their contents change, until ctx is done. It also
// calls changed once at the start, because the files may have changed since the caller read them,
// unless they are all as reported to Known. It calls files before each check. Both callbacks run on
// Run's goroutine.
//
// Run watches directories rather than files, because files are often replaced by a rename or, as in
// Kubernetes, by switching a symlink.
func (w *Watcher) Run(ctx context.Context, files func() []string, changed func()) error {
	tick := time.NewTicker(w.poll)
	defer tick.Stop()
	defer w.Track(nil)
	notices, err := w.newNotifier(func() { signal(w.events) })
	if err != nil {
		w.log.Warn("cannot watch directories; polling for changes instead", "err", err, "poll", w.poll)
	} else {
		w.notifier.Store(notices)
		defer notices.Close()
	}
	seen := w.known
	var watched []string
	for {
		names := files()
		// Watch before reading, so that any change after the read produces an event.
		if err == nil {
			watched = w.watchDirectories(notices, names, watched)
		}
		w.observeAll()
		now := readAll(names)
		if w.writerFinished(names) || !slices.Equal(now, seen) {
			seen = now
			changed()
			w.CheckNow() // the list of files may have changed
		}
		select {
		case <-ctx.Done():
			return nil
		case <-tick.C:
		case <-w.checkNow:
		case <-w.events:
			waitUntilQuiet(ctx, w.events)
		}
	}
}

// waitUntilQuiet waits until no event has arrived for quietTime, but at most maxQuietWait.
func waitUntilQuiet(ctx context.Context, events <-chan struct{}) {
	limit, cancel := context.WithTimeout(ctx, maxQuietWait)
	defer cancel()
	timer := time.NewTimer(quietTime)
	defer timer.Stop()
	for {
		select {
		case <-limit.Done():
			return
		case <-timer.C:
			return
		case <-events:
			timer.Reset(quietTime)
		}
	}
}

// contents holds the hashes of the files at one check, in list order.
type contents []content

type content struct {
	name string
	sum  [sha256.Size]byte // hash of the contents, or of the read error
}

func readAll(files []string) contents {
	s := contents{}
	for _, name := range files {
		s = append(s, content{name, sum(name)})
	}
	return s
}

func sum(name string) [sha256.Size]byte {
	h := sha256.New()
	info, err := os.Stat(name)
	switch {
	case err != nil:
		fmt.Fprintf(h, "error %v", err)
	case !info.Mode().IsRegular() || info.Size() > maxRead: // a pipe would block
		fmt.Fprintf(h, "%v %d %v", info.Mode(), info.Size(), info.ModTime())
	default:
		if err := read(h, name); err != nil {
			fmt.Fprintf(h, "error %v", err)
		}
	}
	return [sha256.Size]byte(h.Sum(nil))
}

func read(to io.Writer, name string) error {
	f, err := os.Open(name)
	if err != nil {
		return err
	}
	defer f.Close()
	_, err = io.Copy(to, io.LimitReader(f, maxRead))
	return err
}
