package output

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"

	"golang.org/x/sys/unix"
)

// RotateSize is the size at which a log file is rotated. One old file is kept, with the suffix ".1".
const RotateSize = 8 << 20

const (
	tailSize = 64 << 10 // bytes of recent output kept in memory
	behind   = 256      // chunks by which a reader may lag
)

// Collector collects the output of a service's programs. They all share one pipe, which outlives both
// the programs and upgrades of the supervisor. It is a named pipe, which programs have open for reading too. If the supervisor is
// killed, their writes therefore raise no SIGPIPE, and the next supervisor can read them.
type Collector struct {
	path        string
	read, write *os.File
	raw         syscall.RawConn
	done        chan struct{}
	Total       atomic.Uint64 // bytes collected by this process

	mu      sync.Mutex // guards the fields below
	file    *os.File   // nil if the log file cannot be opened
	size    int64
	tail    []byte
	last    int // bytes written by the current program
	readers map[chan []byte]struct{}
}

// New opens the pipe beside the log file at path, and starts appending its contents to that file.
func New(path string) (*Collector, error) {
	var fds [2]int
	var errs [2]error
	if err := unix.Mkfifo(pipePath(path), 0o600); err == nil || err == unix.EEXIST {
		fds[0], errs[0] = unix.Open(pipePath(path), unix.O_RDWR|unix.O_CLOEXEC, 0)
		fds[1], errs[1] = unix.Open(pipePath(path), unix.O_RDWR|unix.O_CLOEXEC, 0)
		if errs[1] != nil {
			unix.Close(fds[0])
		}
	} else { // some shared folders of virtual machines have no named pipes
		errs[0] = unix.Pipe2(fds[:], unix.O_CLOEXEC)
	}
	if err := errors.Join(errs[:]...); err != nil {
		return nil, fmt.Errorf("open the pipe for %s: %w", path, err)
	}
	return Resume(path, Saved{Pipe: fds, Tail: readTail(path)})
}

func pipePath(log string) string { return strings.TrimSuffix(log, ".log") + ".pipe" }

// readTail returns the last complete lines of a log written by an earlier supervisor.
func readTail(path string) []byte {
	f, err := os.Open(path)
	if err != nil {
		return nil
	}
	defer f.Close()
	_, err = f.Seek(-tailSize, io.SeekEnd) // fails if the file is shorter
	text, _ := io.ReadAll(io.LimitReader(f, tailSize))
	if err == nil {
		_, text, _ = bytes.Cut(text, []byte("\n"))
	}
	return text
}

// Saved is the state of a Collector that survives an execve.
type Saved struct {
	Pipe [2]int // descriptors of the read end and the write end
	Tail []byte // recent output
	Last int    // bytes written by the current program
}

// Pause leaves further output in the pipe until release is called.
func (c *Collector) Pause() (release func()) {
	c.mu.Lock()
	return c.mu.Unlock
}

// Save returns the state for Resume. The Collector must stay paused while the result is in use. keep
// returns a file's descriptor, and keeps it open across the execve.
func (c *Collector) Save(keep func(syscall.Conn) int) Saved {
	return Saved{Pipe: [2]int{keep(c.read), keep(c.write)}, Tail: c.tail, Last: c.last}
}

// Resume starts collecting output from an existing pipe.
func Resume(path string, from Saved) (*Collector, error) {
	pipe := from.Pipe
	unix.CloseOnExec(pipe[0])
	unix.CloseOnExec(pipe[1])
	unix.SetNonblock(pipe[0], true)
	c := &Collector{path: path, read: os.NewFile(uintptr(pipe[0]), "output"),
		write: os.NewFile(uintptr(pipe[1]), "output"), done: make(chan struct{}),
		tail: from.Tail, last: from.Last, readers: map[chan []byte]struct{}{}}
	var err error
	c.raw, err = c.read.SyscallConn()
	if err == nil {
		err = c.open()
	}
	if err != nil {
		c.read.Close()
		c.write.Close()
		return nil, err
	}
	go func() {
		defer close(c.done)
		c.raw.Read(func(fd uintptr) bool {
			c.drain(int(fd))
			return false
		})
	}()
	return c, nil
}

func (c *Collector) open() (err error) {
	c.file, err = os.OpenFile(c.path, os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
	if err != nil {
		return err
	}
	info, err := c.file.Stat()
	if err == nil {
		c.size = info.Size()
	}
	return err
}

// drain reads until the pipe is empty.
func (c *Collector) drain(fd int) {
	c.mu.Lock()
	defer c.mu.Unlock()
	buffer := make([]byte, 32<<10)
	for {
		n, err := unix.Read(fd, buffer)
		if err == unix.EINTR {
			continue
		} else if n <= 0 {
			return
		}
		c.add(buffer[:n])
	}
}

func (c *Collector) add(text []byte) {
	if c.size >= RotateSize {
		c.file.Close()
		os.Rename(c.path, c.path+".1")
		c.file = nil
		c.size = 0
	}
	if c.file == nil {
		c.open()
	}
	n, _ := c.file.Write(text) // a full disk must not stop the program
	c.size += int64(n)
	c.tail = append(c.tail, text...)
	c.last += len(text)
	c.Total.Add(uint64(len(text)))
	if len(c.tail) > 2*tailSize {
		c.tail = append(c.tail[:0], c.tail[len(c.tail)-tailSize:]...)
	}
	for r := range c.readers {
		select {
		case r <- bytes.Clone(text):
		default: // the reader is too slow and must reconnect
			delete(c.readers, r)
			close(r)
		}
	}
}

// Pipe returns the file that programs write to. The Collector owns it.
func (c *Collector) Pipe() *os.File { return c.write }

// Begin prepares for the start of a program. It gives the pipe to the program's user, who must be
// able to open /dev/stdout.
func (c *Collector) Begin(credential *syscall.Credential) {
	uid := os.Geteuid()
	gid := os.Getegid()
	if credential != nil {
		uid = int(credential.Uid)
		gid = int(credential.Gid)
	}
	c.write.Chown(uid, gid)
	c.mu.Lock()
	c.last = 0
	c.mu.Unlock()
}

// Last returns the end of the most recent program's output.
func (c *Collector) Last() string {
	c.raw.Control(func(fd uintptr) { c.drain(int(fd)) })
	c.mu.Lock()
	defer c.mu.Unlock()
	return string(c.tail[len(c.tail)-min(c.last, len(c.tail)):])
}

// lines returns the last n lines.
func (c *Collector) lines(n int) []byte {
	text := c.tail
	at := len(text)
	for range n {
		if at == 0 {
			break
		}
		at = bytes.LastIndexByte(text[:at-1], '\n') + 1
	}
	return bytes.Clone(text[at:])
}

// Follow passes the last lines to f. With more, it then passes new output until ctx is done or f
// fails.
func (c *Collector) Follow(ctx context.Context, lines int, more bool, f func([]byte) error) error {
	c.mu.Lock()
	text := c.lines(lines)
	var next chan []byte
	if more {
		next = make(chan []byte, behind)
		c.readers[next] = struct{}{}
		defer func() {
			c.mu.Lock()
			delete(c.readers, next)
			c.mu.Unlock()
		}()
	}
	c.mu.Unlock()
	for {
		if err := f(text); err != nil || !more {
			return err
		}
		var ok bool
		select {
		case text, ok = <-next:
			if !ok {
				return errors.New("log reader is too slow")
			}
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// Close closes the pipe and the log file, and disconnects the readers.
func (c *Collector) Close() {
	c.Last() // reads the remaining output
	c.read.Close()
	<-c.done
	c.write.Close()
	os.Remove(pipePath(c.path))
	c.mu.Lock()
	defer c.mu.Unlock()
	for r := range c.readers {
		delete(c.readers, r)
		close(r)
	}
	c.file.Close()
}
