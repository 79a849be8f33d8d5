package watch

import (
	"encoding/binary"
	"os"
	"path/filepath"
	"sync"

	"golang.org/x/sys/unix"
)

const eventMask = unix.IN_CREATE | unix.IN_MODIFY | unix.IN_CLOSE_WRITE | unix.IN_ATTRIB | unix.IN_MOVE | unix.IN_DELETE |
	unix.IN_MOVE_SELF | unix.IN_DELETE_SELF | unix.IN_EXCL_UNLINK

// notifier reports events in directories, and tracks the writers of their files. It uses inotify
// directly, because fsnotify neither reports a close nor delivers pending events on demand.
type notifier struct {
	file    *os.File
	notify  func()
	reading sync.WaitGroup

	mu     sync.Mutex
	fd     int                            // of file; -1 once closed
	dirs   map[string]int                 // watch descriptors
	events map[int]map[string]latestEvent // by watch descriptor and file name
	count  uint64                         // of all events
}

type latestEvent struct {
	mask     uint32
	number   uint64
	modified uint64 // the number of the last write; 0 for none
}

// newNotifier returns a notifier that calls notify after events. notify must not block.
func newNotifier(notify func()) (*notifier, error) {
	fd, err := unix.InotifyInit1(unix.IN_CLOEXEC | unix.IN_NONBLOCK)
	if err != nil {
		return nil, err
	}
	n := &notifier{file: os.NewFile(uintptr(fd), "inotify"), notify: notify, fd: fd, dirs: map[string]int{}, events: map[int]map[string]latestEvent{}}
	raw, _ := n.file.SyscallConn() // fails only for a nil file
	n.reading.Go(func() {
		raw.Read(func(uintptr) bool { // returns when the file is closed
			n.drain()
			return false
		})
	})
	return n, nil
}

func (n *notifier) Close() {
	n.mu.Lock()
	n.fd = -1
	n.mu.Unlock()
	n.file.Close()
	n.reading.Wait()
}

func (n *notifier) Add(dir string) error {
	n.mu.Lock()
	defer n.mu.Unlock()
	wd, err := unix.InotifyAddWatch(n.fd, dir, eventMask)
	if old, ok := n.dirs[dir]; ok && old != wd { // the directory was replaced
		unix.InotifyRmWatch(n.fd, uint32(old))
	}
	n.dirs[dir] = wd
	return err
}

func (n *notifier) Remove(dir string) {
	n.mu.Lock()
	defer n.mu.Unlock()
	unix.InotifyRmWatch(n.fd, uint32(n.dirs[dir])) // fails if the directory is gone
	delete(n.dirs, dir)
}

// drain records the pending events, and returns the number of the last one.
func (n *notifier) drain() uint64 {
	n.mu.Lock()
	defer n.mu.Unlock()
	var buf [4096]byte
	for {
		size, err := unix.Read(n.fd, buf[:])
		if err != nil {
			return n.count
		}
		for b := buf[:size]; len(b) > 0; { // struct inotify_event: wd, mask, cookie, len, name
			word := binary.NativeEndian.Uint32
			end := unix.SizeofInotifyEvent + word(b[12:])
			n.record(int(word(b)), word(b[4:]), unix.ByteSliceToString(b[unix.SizeofInotifyEvent:end]))
			b = b[end:]
		}
		n.notify()
	}
}

func (n *notifier) record(wd int, mask uint32, name string) {
	n.count++
	switch {
	case mask&unix.IN_Q_OVERFLOW != 0: // a lost close must not block a file forever
		clear(n.events)
	case mask&unix.IN_IGNORED != 0:
		delete(n.events, wd)
	case mask&(unix.IN_DELETE|unix.IN_MOVE) != 0: // a file that is renamed into place is complete
		delete(n.events[wd], name)
	case mask&unix.IN_ATTRIB != 0 && n.events[wd][name].mask == unix.IN_MODIFY:
		last := n.events[wd][name]
		last.mask |= unix.IN_ATTRIB
		n.events[wd][name] = last
	case mask&(unix.IN_CREATE|unix.IN_MODIFY|unix.IN_CLOSE_WRITE) != 0:
		if n.events[wd] == nil {
			n.events[wd] = map[string]latestEvent{}
		}
		last := latestEvent{mask, n.count, n.events[wd][name].modified}
		if mask&unix.IN_MODIFY != 0 {
			last.modified = n.count
		}
		n.events[wd][name] = last
	}
}

// wasModified reports whether the file was written under its real path after the event with the number since.
func (n *notifier) wasModified(path string, since uint64) bool {
	n.drain()
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.latest(path).modified > since
}

// latest returns the last event of the file with a real path. The caller holds mu.
func (n *notifier) latest(path string) latestEvent {
	if wd, ok := n.dirs[path]; ok { // a mounted file has its own watch, whose events have no name
		return n.events[wd][""]
	}
	return n.events[n.dirs[filepath.Dir(path)]][filepath.Base(path)]
}

// isMountPoint reports whether something is mounted at path. It returns false before Linux 5.8.
func isMountPoint(path string) bool {
	var stat unix.Statx_t
	err := unix.Statx(unix.AT_FDCWD, path, 0, 0, &stat)
	return err == nil && stat.Attributes&unix.STATX_ATTR_MOUNT_ROOT != 0
}

// written reports whether a writer has changed the file and not yet closed it, or closed it after
// the event with the number since.
func (n *notifier) written(name string, since uint64) bool {
	path := realPath(name)
	var before, after unix.Stat_t
	if err := unix.Stat(path, &before); err != nil || before.Mode&unix.S_IFMT != unix.S_IFREG { // also fails for an empty path
		return false
	}
	// A truncation is visible before its event is queued. Both happen under the inode's lock, for
	// which this seek waits.
	if f, err := os.OpenFile(path, os.O_RDONLY|unix.O_NONBLOCK, 0); err == nil {
		f.Seek(0, unix.SEEK_DATA)
		f.Close()
	}
	// inotify reports the setting of the modification time as a write, and no close follows. A real
	// write leaves that time equal to the change time, until an attribute changes.
	timeSet := unix.Stat(path, &after) == nil && after.Ctim == before.Ctim && max(after.Ctim.Sec-after.Mtim.Sec, after.Mtim.Sec-after.Ctim.Sec) > 1
	n.drain()
	n.mu.Lock()
	defer n.mu.Unlock()
	last := n.latest(path)
	if last.mask == unix.IN_MODIFY && timeSet {
		return last.number > since
	}
	// A file that has contents from its creation is a hard link, and no close will follow.
	return last.number > since || last.mask&unix.IN_MODIFY != 0 || (last.mask == unix.IN_CREATE && before.Size == 0)
}
