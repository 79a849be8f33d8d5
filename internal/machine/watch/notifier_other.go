//go:build !linux

package watch

import (
	"sync"

	"github.com/fsnotify/fsnotify"
)

// notifier reports events in directories. It cannot track writers, because no event reports a close.
type notifier struct {
	*fsnotify.Watcher
	reading sync.WaitGroup
}

func newNotifier(notify func()) (*notifier, error) {
	w, err := fsnotify.NewWatcher()
	if err != nil {
		return nil, err
	}
	n := &notifier{Watcher: w}
	n.reading.Go(func() {
		for open := true; open; notify() {
			select {
			case _, open = <-w.Events:
			case _, open = <-w.Errors: // events were lost
			}
		}
	})
	return n, nil
}

func (n *notifier) Close() {
	n.Watcher.Close()
	n.reading.Wait()
}

func (*notifier) drain() uint64                   { return 0 }
func (*notifier) wasModified(string, uint64) bool { return false }
func (*notifier) written(string, uint64) bool     { return false }

func isMountPoint(string) bool { return false }
