package tenantfile

import (
	"bytes"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"syscall"
	"time"

	"roost/internal/core"
	"roost/internal/core/mono"
	"roost/internal/machine/atomicfile"
	"roost/internal/plan/tenants"
)

// A line counts once it has its line break, because "acme,b" may be the start of "acme,big". A line that is malformed
// or invalid is ignored and reported, and never keeps later lines from counting.

const (
	maxSize   = 1 << 30
	chunkSize = 256 << 10
	// tailSize is the number of known bytes that are compared before an append is read.
	tailSize = 256
	// verifyAfter is how long after an append all known bytes are compared, in case an edit has come with it.
	verifyAfter = 10 * time.Second
)

// ErrRewritten means that a file no longer begins with the bytes that were read.
var ErrRewritten = errors.New("the file was rewritten")

// Settings holds all that the result of reading a file depends on.
type Settings struct {
	Path          string
	Decode, Lower bool
	Rules         tenants.Rules
}

// SettingsOf returns the settings of a pool that keeps data. Path is "" if it has no file. byCommand has its stored pins.
func SettingsOf(p *core.Pool, byCommand []core.PinIntent) Settings {
	s := Settings{Rules: tenants.Rules{Unhashed: p.Intent.Unhashed}}
	if f := p.Tenants; f != nil {
		s.Path = f.Path
		s.Decode = f.Decode
		s.Lower = f.Lower
	}
	if p.Intent.Unhashed {
		s.Rules.Pins = map[string]core.NodeID{}
		for _, pin := range slices.Concat(p.Intent.Pins, byCommand) {
			if len(pin.Nodes) > 0 {
				s.Rules.Pins[pin.Key] = pin.Nodes[0]
			}
		}
	}
	return s
}

// Equal reports whether two settings are the same.
func (s Settings) Equal(o Settings) bool {
	return s.Path == o.Path && s.Decode == o.Decode && s.Lower == o.Lower && s.Rules.Equal(o.Rules)
}

// Reader follows one file. One goroutine at a time may call Update.
type Reader struct {
	// Others may read these fields while they hold the lock that Update gets.
	parser
	offset int64  // the length of the complete lines
	target string // the file's path without symbolic links
	// unfinishedAt is when the file was found to end in a line without a line break. It is 0 if it does not.
	unfinishedAt mono.Time

	seen     fs.FileInfo // at the last read
	sum      uint32      // the checksum of the complete lines
	tail     []byte      // their last bytes
	verifyAt mono.Time   // 0 if there was no append since all bytes were compared
}

// unshared returns a lock for the Update of a Reader that no other goroutine reads.
func unshared() sync.Locker { return new(sync.Mutex) }

// Read reads a whole file. Without a path, the list is empty.
func Read(s Settings, now mono.Time) (*Reader, error) {
	r := &Reader{parser: parser{List: tenants.NewList(s.Rules), settings: s}}
	if _, err := r.Update(now, unshared()); err != nil {
		return nil, err
	}
	return r, nil
}

// Update reads the new lines, and reports whether the file has changed. After ErrRewritten, r is of no further use.
// It holds lock while it applies lines, but never while it waits for the file, which may be on a share that has stalled.
func (r *Reader) Update(now mono.Time, lock sync.Locker) (changed bool, err error) {
	if r.settings.Path == "" {
		return false, nil
	}
	info, err := os.Stat(r.settings.Path)
	isSameFile := err == nil && r.seen != nil && os.SameFile(info, r.seen)
	isDue := r.verifyAt != 0 && now >= r.verifyAt
	switch {
	case err != nil:
		return false, err
	case isSameFile && info.Size() == r.seen.Size() && info.ModTime().Equal(r.seen.ModTime()) && !isDue:
		return false, nil
	case !info.Mode().IsRegular():
		return false, fmt.Errorf("%s is not a regular file", r.settings.Path)
	case info.Size() > maxSize:
		return false, fmt.Errorf("%s is larger than 1 GiB", r.settings.Path)
	}
	f, err := os.Open(r.settings.Path) // if it has changed since Stat, the next call notices
	if err != nil {
		return false, err
	}
	defer f.Close()
	switch isAppend := isSameFile && info.Size() > r.seen.Size(); {
	case r.seen == nil:
		err = r.reserve(f)
	case isAppend && !isDue:
		err = r.verifyTail(f)
		if r.verifyAt == 0 {
			r.verifyAt = now.Add(verifyAfter)
		}
	default:
		err = r.verifyAll(f)
		r.verifyAt = 0
	}
	if err == nil && !isSameFile {
		err = r.noteNewFile(lock)
	}
	if err == nil {
		err = flushed(f.Sync())
	}
	if err == nil {
		err = r.readNew(io.NewSectionReader(f, r.offset, max(0, info.Size()-r.offset)), now, lock)
	}
	if err == nil {
		r.seen = info
	}
	return true, err
}

// flushed returns the error of a flush, unless the file system has nothing to flush. A line is flushed before it applies. Otherwise
// a power cut could take it back after clients have written to its node.
func flushed(err error) error {
	if errors.Is(err, syscall.EROFS) || atomicfile.IsRefusal(err) {
		return nil
	}
	return err
}

// noteNewFile flushes the rename that may have put the file in place.
func (r *Reader) noteNewFile(lock sync.Locker) error {
	target, err := filepath.EvalSymlinks(r.settings.Path)
	if err != nil {
		return err
	}
	lock.Lock()
	r.target = target
	lock.Unlock()
	return flushed(atomicfile.SyncDir(filepath.Dir(target)))
}

// reserve makes room for all lines at once, which leaves no garbage.
func (r *Reader) reserve(f *os.File) error {
	chunk := make([]byte, chunkSize)
	lines := 0
	for size := 0; ; {
		n, err := f.Read(chunk)
		lines += bytes.Count(chunk[:n], []byte("\n"))
		size += n
		if err == io.EOF || size > maxSize {
			const shortestLine, longName = len("t,n\n"), 128
			entries := min(lines, size/shortestLine, tenants.MaxEntries)
			r.List.Log.Reserve(entries, min(entries*longName, max(0, size-lines*(shortestLine-1))))
			return nil
		}
		if err != nil {
			return err
		}
	}
}

func (r *Reader) verifyTail(f *os.File) error {
	tail := make([]byte, len(r.tail))
	n, err := f.ReadAt(tail, r.offset-int64(len(tail)))
	switch {
	case err != nil && err != io.EOF:
		return err
	case !bytes.Equal(tail[:n], r.tail):
		return ErrRewritten
	}
	return nil
}

func (r *Reader) verifyAll(f *os.File) error {
	sum := crc32.NewIEEE()
	n, err := io.Copy(sum, io.NewSectionReader(f, 0, r.offset))
	if err == nil && (n < r.offset || sum.Sum32() != r.sum) {
		return ErrRewritten
	}
	return err
}

func (r *Reader) readNew(rest *io.SectionReader, now mono.Time, lock sync.Locker) error {
	text := make([]byte, 0, min(rest.Size()+1, chunkSize)) // consume leaves at most maxLine bytes, so there is always room
	for {
		n, err := io.ReadFull(rest, text[len(text):cap(text)])
		isEnd := err == io.EOF || err == io.ErrUnexpectedEOF
		if err != nil && !isEnd {
			return err
		}
		lock.Lock()
		text = r.take(text[:len(text)+n], isEnd, now)
		lock.Unlock()
		if isEnd {
			return nil
		}
	}
}

// take applies the complete lines of text, and moves the rest to its start.
func (r *Reader) take(text []byte, isEnd bool, now mono.Time) (rest []byte) {
	if done := text[:r.consume(text, r.offset == 0, now)]; len(done) > 0 {
		r.offset += int64(len(done))
		r.sum = crc32.Update(r.sum, crc32.IEEETable, done)
		r.tail = append(r.tail[:0], done[max(0, len(done)-tailSize):]...)
		r.unfinishedAt = 0
		text = text[:copy(text, text[len(done):])]
	}
	switch {
	case !isEnd:
	case r.isBlank(text):
		r.unfinishedAt = 0
	case r.unfinishedAt == 0:
		r.unfinishedAt = max(1, now)
	}
	return text
}

// Unfinished returns the last line if it has no line break yet.
func (r *Reader) Unfinished() (line Ignored, ok bool) {
	return Ignored{Line: r.lines + 1, Cause: "the line has no line break", Fix: "end it with one before you append to the file", At: r.unfinishedAt}, r.unfinishedAt != 0
}

// Attach reads the tenants files of cfg into a snapshot that was assembled from it, for commands that need no balancer.
func Attach(s *core.Snapshot, cfg *core.Config) error {
	for i := range cfg.Pools {
		p := &cfg.Pools[i]
		if p.Tenants == nil {
			continue
		}
		r, err := Read(SettingsOf(p, nil), mono.Now())
		if err != nil {
			return fmt.Errorf("read the tenants of pool %s: %w", p.ID, err)
		}
		s.Pool(p.ID).Live.Tenants.Store(&core.TenantList{Log: r.List.Log, Unhashed: p.Intent.Unhashed, MoveWait: p.Tenants.MoveWait})
	}
	return nil
}
