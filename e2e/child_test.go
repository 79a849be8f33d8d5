package e2e

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"roost/internal/testkit/waittest"
)

// child is a program that a test started. It is killed when the test ends.
type child struct {
	name   string
	cmd    *exec.Cmd
	stdout output
	stderr output
	gone   chan struct{} // closed when the program has exited and all its output has been read
}

// start runs cmd. Its output is kept, and shown when the test fails.
func start(t testing.TB, cmd *exec.Cmd) *child {
	t.Helper()
	c := &child{name: filepath.Base(cmd.Path), cmd: cmd, gone: make(chan struct{})}
	if cmd.Stdout == nil {
		cmd.Stdout = &c.stdout
	}
	cmd.Stderr = &c.stderr
	cmd.WaitDelay = 5 * time.Second // a grandchild may hold the pipes open
	tie(cmd)
	if err := cmd.Start(); err != nil {
		t.Fatalf("start %s: %v", c.name, err)
	}
	go func() { // returns when the program exits, which the cleanup ensures
		cmd.Wait()
		c.stdout.end()
		c.stderr.end()
		close(c.gone)
	}()
	t.Cleanup(func() {
		c.kill()
		if t.Failed() {
			for _, o := range []*output{&c.stdout, &c.stderr} {
				if tail := o.tail(30); tail != "" {
					t.Logf("last output of %s:\n%s", c.name, tail)
				}
			}
		}
	})
	return c
}

// kill sends SIGKILL to the program's process group, and waits until the program has exited.
func (c *child) kill() {
	select {
	case <-c.gone:
	default:
		syscall.Kill(-c.cmd.Process.Pid, syscall.SIGKILL)
		<-c.gone
	}
}

func (c *child) signal(t testing.TB, sig syscall.Signal) {
	t.Helper()
	if err := c.cmd.Process.Signal(sig); err != nil {
		t.Fatalf("signal %v to %s: %v", sig, c.name, err)
	}
}

// wait waits for the program to exit and returns its exit code, or -1 if a signal killed it.
func (c *child) wait(t testing.TB, limit time.Duration) int {
	t.Helper()
	select {
	case <-c.gone:
	case <-time.After(limit):
		t.Fatalf("%s has not exited after %v", c.name, limit)
	}
	return c.cmd.ProcessState.ExitCode()
}

// listens waits until addr accepts connections. It is for servers that do not log when they are ready.
func (c *child) listens(t testing.TB, addr string) {
	t.Helper()
	waittest.Until(t, func() string {
		select {
		case <-c.gone:
			t.Fatalf("%s exited before listening on %s\n%s", c.name, addr, c.stderr.tail(20))
		default:
		}
		conn, err := net.DialTimeout("tcp", addr, time.Second)
		if err != nil {
			return err.Error()
		}
		conn.Close()
		return ""
	})
}

// command runs a program to completion and returns its output and exit code.
func command(t testing.TB, limit time.Duration, dir, path string, args ...string) (stdout, stderr string, code int) {
	t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), limit)
	defer cancel()
	cmd := exec.CommandContext(ctx, path, args...)
	cmd.Dir = dir
	var out, errs bytes.Buffer
	cmd.Stdout = &out
	cmd.Stderr = &errs
	tie(cmd)
	cmd.Cancel = func() error { return syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL) }
	cmd.WaitDelay = 5 * time.Second
	err := cmd.Run()
	var exit *exec.ExitError
	if err != nil && !errors.As(err, &exit) {
		t.Fatalf("run %s: %v", filepath.Base(path), err)
	}
	if ctx.Err() != nil {
		t.Fatalf("%s %s: timed out after %v\n%s%s", filepath.Base(path), strings.Join(args, " "), limit, &out, &errs)
	}
	return out.String(), errs.String(), cmd.ProcessState.ExitCode()
}

// maxLines limits the lines of output that are kept for one program.
const maxLines = 50_000

// output collects a program's lines and notifies waiting goroutines. The zero value is ready to use.
type output struct {
	mu    sync.Mutex // guards all below
	lines []string
	part  []byte
	ended bool
	more  chan struct{} // closed at the next change; nil if no goroutine is waiting
}

func (o *output) Write(p []byte) (int, error) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.part = append(o.part, p...)
	for {
		i := bytes.IndexByte(o.part, '\n')
		if i < 0 {
			break
		}
		if len(o.lines) < maxLines {
			o.lines = append(o.lines, string(o.part[:i]))
		}
		o.part = o.part[i+1:]
	}
	o.wake()
	return len(p), nil
}

func (o *output) end() {
	o.mu.Lock()
	defer o.mu.Unlock()
	if len(o.part) > 0 {
		o.lines = append(o.lines, string(o.part))
	}
	o.ended = true
	o.wake()
}

func (o *output) wake() {
	if o.more != nil {
		close(o.more)
		o.more = nil
	}
}

// from returns the lines after the first n, whether the output has ended, and a channel that is closed at the next change.
func (o *output) from(n int) (lines []string, ended bool, more <-chan struct{}) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.more == nil {
		o.more = make(chan struct{})
	}
	return o.lines[n:len(o.lines):len(o.lines)], o.ended, o.more
}

// await waits for n lines that match.
func (o *output) await(t testing.TB, n int, what string, match func(line string) bool) {
	t.Helper()
	seen := 0
	waittest.OnChangeWithin(t, promptly, func() (string, <-chan struct{}) {
		lines, ended, more := o.from(seen)
		seen += len(lines)
		for _, l := range lines {
			if match(l) {
				if n--; n <= 0 {
					return "", nil
				}
			}
		}
		if ended {
			t.Fatalf("the program exited without printing the expected line: %s\n%s", what, o.tail(20))
		}
		return fmt.Sprintf("the program has not printed the expected line: %s\n%s", what, o.tail(20)), more
	})
}

func (o *output) tail(n int) string {
	lines, _, _ := o.from(0)
	return strings.Join(lines[max(0, len(lines)-n):], "\n")
}

// few reports the first five of many similar errors, and counts the rest.
type few struct {
	t testing.TB
	n int
}

func (f *few) Errorf(format string, args ...any) {
	f.t.Helper()
	f.n++
	if f.n <= 5 {
		f.t.Errorf(format, args...)
	}
}

func (f *few) close() {
	if f.n > 5 {
		f.t.Errorf("%d more errors like those above were omitted", f.n-5)
	}
}

// mustRun runs a program that must succeed, and returns its standard output.
func mustRun(t testing.TB, dir, path string, args ...string) string {
	t.Helper()
	out, errs, code := command(t, 2*buildTime, dir, path, args...)
	if code != 0 {
		t.Fatalf("%s %s: exit code %d, want 0\n%s%s", path, strings.Join(args, " "), code, out, errs)
	}
	return out
}

func readText(t testing.TB, path ...string) string {
	t.Helper()
	text, err := os.ReadFile(filepath.Join(path...))
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

func awaitLine(t testing.TB, c *child, text string) {
	t.Helper()
	c.stderr.await(t, 1, text, func(line string) bool { return strings.Contains(line, text) })
}
