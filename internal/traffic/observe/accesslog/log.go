// Package accesslog writes the access log: one line of JSON for each finished exchange, to a file
// or to standard output.
//
// Write never blocks, allocates or touches the disk. If the disk cannot keep up, lines are dropped
// and counted, and the log gets a {"dropped":N} line. A full disk therefore loses lines, not
// requests.
//
// Lines written at about the same time may appear out of order. Each line has the start time of its
// request.
package accesslog

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"log/slog"
	"math/bits"
	"math/rand/v2"
	"os"
	"runtime"
	"sync/atomic"
	"time"

	"roost/internal/core"
)

const (
	// bufferBytes is the total size of all buffers, enough for about 20,000 lines. At 50,000
	// requests/s, the disk may stall for 0.4 s before lines are dropped. Memory is not touched
	// until it is needed.
	bufferBytes = 8 << 20
	// maxBuffers limits the number of buffers that share bufferBytes, so that each holds at least
	// 20 lines of maximum length.
	maxBuffers = 64
	// flushEvery is the longest that a line is buffered for batching. A half-full buffer is flushed
	// sooner.
	flushEvery = 100 * time.Millisecond
	// endTimeout limits the final flush in Run. It is long enough for a slow disk to write all
	// buffers, and keeps an unread pipe from blocking shutdown.
	endTimeout = 2 * time.Second
	// fileMode hides the log from other users, because it contains client addresses and keys.
	fileMode = 0o640
)

// Log is an access log. The zero Log is disabled and discards all lines.
//
// There are at least two buffers per processor, up to maxBuffers. A writer claims a free buffer
// with a compare-and-swap, appends its line and releases the buffer. If a buffer is claimed or
// full, the writer tries the next, and drops the line if none is available. Writers therefore never
// block. A thread that is preempted in the middle of a line takes only one buffer away from the
// others, whereas a mutex would stall them all.
type Log struct {
	buffers []buffer // the length is a power of two
	dropped atomic.Uint64
	dirty   atomic.Bool   // a line was written since the last flush began
	wake    chan struct{} // signalled when dirty becomes true, and when a buffer is half full
	reopen  chan struct{}
	log     *slog.Logger

	// Only writeLines uses these.
	path     string // "" for standard output
	out      io.Writer
	spare    []byte
	reported uint64 // how many of the dropped lines have been reported in the log
	failing  bool   // the last write failed
	torn     bool   // the last write ended within a line
}

type buffer struct {
	locked atomic.Bool // guards data
	data   []byte
	_      [128 - 32]byte // avoids false sharing between buffers
}

// Open opens the log. where is "off" (or ""), "stdout", or the path of a file to append to. The
// caller must call Run, which writes the lines. Problems with the file are reported to log.
func Open(where string, log *slog.Logger) (*Log, error) {
	l := &Log{reopen: make(chan struct{}, 1), log: log}
	switch where {
	case "", "off":
		return l, nil
	case "stdout":
		l.out = os.Stdout
	default:
		f, err := openFile(where)
		if err != nil {
			return nil, err
		}
		l.path = where
		l.out = f
	}
	n := min(1<<bits.Len(uint(2*runtime.GOMAXPROCS(0)-1)), maxBuffers)
	l.wake = make(chan struct{}, 1)
	l.buffers = make([]buffer, n)
	for i := range l.buffers {
		l.buffers[i].data = make([]byte, 0, bufferBytes/n)
	}
	l.spare = make([]byte, 0, bufferBytes/n)
	return l, nil
}

func openFile(path string) (*os.File, error) {
	f, err := os.OpenFile(path, os.O_WRONLY|os.O_APPEND|os.O_CREATE, fileMode)
	if err != nil {
		return nil, fmt.Errorf("open the access log: %w", err)
	}
	return f, nil
}

// Enabled reports whether the log keeps lines.
func (l *Log) Enabled() bool { return l.buffers != nil }

// Write adds a line for r, or drops and counts it. listener is the name of the listener that
// received the request.
func (l *Log) Write(r *core.Record, listener string, mask Mask) {
	if l.buffers == nil {
		return
	}
	at := rand.Uint32()
	for i := range l.buffers {
		b := &l.buffers[(int(at)+i)&(len(l.buffers)-1)]
		if b.locked.Load() || !b.locked.CompareAndSwap(false, true) {
			continue
		}
		before := len(b.data)
		if cap(b.data)-before < maxLine {
			b.locked.Store(false)
			continue
		}
		b.data = appendLine(b.data, r, listener, mask)
		wakeNow := before <= cap(b.data)/2 && len(b.data) > cap(b.data)/2
		b.locked.Store(false)
		if wakeNow || (!l.dirty.Load() && l.dirty.CompareAndSwap(false, true)) {
			select {
			case l.wake <- struct{}{}:
			default: // a wakeup is already pending
			}
		}
		return
	}
	l.dropped.Add(1)
}

// Dropped returns how many lines were lost since the start.
func (l *Log) Dropped() uint64 { return l.dropped.Load() }

// Reopen makes Run reopen the file, for use after logrotate has renamed it. It does not block.
func (l *Log) Reopen() {
	select {
	case l.reopen <- struct{}{}:
	default: // a reopen is already pending
	}
}

// Run writes lines until ctx is done, then flushes the remaining lines and closes the file. Later
// lines are dropped and counted. Two Logs may run at the same time, as when a reload changes the
// file.
//
// A blocked write cannot be interrupted. If standard output is an unread pipe, Run returns an error
// soon after ctx is done, and the writing goroutine remains until the process exits.
func (l *Log) Run(ctx context.Context) error {
	done := make(chan error, 1)
	go func() { done <- l.writeLines(ctx) }()
	<-ctx.Done()
	late := time.NewTimer(endTimeout)
	defer late.Stop()
	select {
	case err := <-done:
		return err
	case <-late.C:
		return fmt.Errorf("close the access log: the last lines could not be written within %v and are lost", endTimeout)
	}
}

func (l *Log) writeLines(ctx context.Context) error {
	for {
		select {
		case <-l.wake:
			select {
			case <-time.After(flushEvery):
			case <-l.wake:
			case <-ctx.Done():
			}
			l.follow()
			l.flush()
		case <-l.reopen:
			l.flush() // earlier lines go to the old file
			l.rotate()
		case <-ctx.Done():
			l.follow()
			l.end()
			if f, ok := l.out.(*os.File); ok && l.path != "" {
				if err := f.Close(); err != nil {
					return fmt.Errorf("close the access log: %w", err)
				}
			}
			return nil
		}
	}
}

// flush writes the contents of the buffers.
//
// No line is missed. A writer first releases its buffer and then checks dirty. If it finds dirty
// set, it sends no wakeup, but flush clears dirty after that check and reads the buffer later
// still. If flush finds a buffer claimed, it leaves it for the next flush: that buffer's writer
// will find dirty cleared and wake Run.
func (l *Log) flush() {
	l.dirty.Store(false)
	for i := range l.buffers {
		b := &l.buffers[i]
		if !b.locked.CompareAndSwap(false, true) {
			continue
		}
		full := b.data
		b.data = l.spare
		b.locked.Store(false)
		l.dropped.Add(l.write(full))
		l.spare = full[:0]
	}
	l.writeDropped()
}

// end performs the final flush. It leaves all buffers claimed, so that later lines are dropped.
func (l *Log) end() {
	for i := range l.buffers {
		b := &l.buffers[i]
		for !b.locked.CompareAndSwap(false, true) {
			runtime.Gosched() // a writer is appending a line
		}
		l.dropped.Add(l.write(b.data))
	}
	l.writeDropped()
}

// writeDropped logs the number of lines dropped since the last report.
func (l *Log) writeDropped() {
	if n := l.dropped.Load(); n > l.reported {
		if l.write(appendDropped(nil, time.Now(), n-l.reported)) == 0 {
			l.reported = n
		}
	}
}

// write writes whole lines, and returns the number that it failed to write.
func (l *Log) write(lines []byte) (lost uint64) {
	if len(lines) == 0 {
		return 0
	}
	var n int
	var err error
	if l.torn {
		_, err = l.out.Write([]byte{'\n'}) // terminate the partial line so that it does not corrupt the next
		l.torn = err != nil
	}
	if err == nil {
		n, err = l.out.Write(lines)
		l.torn = n > 0 && lines[n-1] != '\n'
	}
	if l.failing != (err != nil) {
		l.failing = err != nil
		if l.failing {
			l.log.Error("failed to write the access log; dropping lines", "err", err)
		} else {
			l.log.Info("access log writes have recovered", "lost", l.dropped.Load())
		}
	}
	return uint64(bytes.Count(lines[n:], []byte{'\n'}))
}

// rotate reopens the log's path. If that fails, it keeps the old file.
func (l *Log) rotate() {
	if l.path == "" {
		return
	}
	f, err := openFile(l.path)
	if err != nil {
		l.log.Error("failed to reopen the access log; still writing to the old file", "err", err)
		return
	}
	l.switchTo(f)
}

// follow reopens the log's path if another file has taken its place. A process that is draining
// after an upgrade depends on this, because only its successor gets the signal to reopen.
func (l *Log) follow() {
	if l.path == "" {
		return
	}
	named, err := os.Stat(l.path)
	if err != nil || !named.Mode().IsRegular() {
		return
	}
	if open, err := l.out.(*os.File).Stat(); err != nil || os.SameFile(open, named) {
		return
	}
	if f, err := openFile(l.path); err == nil { // otherwise the next flush tries again
		l.switchTo(f)
	}
}

func (l *Log) switchTo(f *os.File) {
	if err := l.out.(*os.File).Close(); err != nil {
		l.log.Error("failed to close the old access log", "err", err)
	}
	l.out = f
	l.torn = false
	l.log.Info("access log reopened", "file", l.path)
}
