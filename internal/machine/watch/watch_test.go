package watch

import (
	"bytes"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"roost/internal/testkit/waittest"
)

// never is a poll interval that leaves a test to rely on notifications.
const never = 24 * time.Hour

func write(t *testing.T, file, text string) {
	t.Helper()
	if err := os.MkdirAll(filepath.Dir(file), 0o700); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
}

func rename(t *testing.T, from, to string) {
	t.Helper()
	if err := os.Rename(from, to); err != nil {
		t.Fatal(err)
	}
}

// replace atomically replaces the contents of file.
func replace(t *testing.T, file, text string) {
	t.Helper()
	write(t, file+".new", text)
	rename(t, file+".new", file)
}

func link(t *testing.T, to, name string) {
	t.Helper()
	if err := os.MkdirAll(filepath.Dir(name), 0o700); err != nil {
		t.Fatal(err)
	}
	if err := os.Symlink(to, name); err != nil {
		t.Fatal(err)
	}
}

// retarget atomically changes the target of a symbolic link.
func retarget(t *testing.T, to, name string) {
	t.Helper()
	link(t, to, name+".new")
	rename(t, name+".new", name)
}

func quietLog() *slog.Logger { return slog.New(slog.DiscardHandler) }

// changes records the file's contents at each callback of a watcher.
type changes struct {
	t        *testing.T
	file     string
	contents chan string
}

// follow runs w on file until the test ends and waits for its first call.
func follow(t *testing.T, w *Watcher, file string) *changes {
	t.Helper()
	n := &changes{t: t, file: file, contents: make(chan string, 1000)}
	run(t, w, func() []string { return []string{file} }, func() {
		text, _ := os.ReadFile(file)
		n.contents <- string(text)
	})
	n.wait("")
	return n
}

func run(t *testing.T, w *Watcher, files func() []string, changed func()) {
	t.Helper()
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan error)
	go func() { done <- w.Run(ctx, files, changed) }()
	t.Cleanup(func() {
		cancel()
		if err := <-done; err != nil {
			t.Errorf("Run: %v", err)
		}
	})
}

// wait waits for a call at which the file contained text. "" matches any call.
func (n *changes) wait(text string) {
	n.t.Helper()
	waittest.Receive(n.t, fmt.Sprintf("a call for the content %q", text), n.contents, func(got string) bool { return text == "" || got == text })
}

// ways lists the ways to update a file in dir. The first call of put creates the file, and later
// calls change it.
var ways = []struct {
	name string
	file string
	put  func(t *testing.T, dir, text string)
}{
	{"written in place", "f", func(t *testing.T, dir, text string) { write(t, filepath.Join(dir, "f"), text) }},
	{"renamed over", "f", func(t *testing.T, dir, text string) {
		replace(t, filepath.Join(dir, "f"), text)
	}},
	{"removed and written", "f", func(t *testing.T, dir, text string) {
		os.Remove(filepath.Join(dir, "f"))
		write(t, filepath.Join(dir, "f"), text)
	}},
	{"a link beside the file retargeted, as in a mounted ConfigMap", "f", func(t *testing.T, dir, text string) {
		write(t, filepath.Join(dir, ".."+text, "f"), text)
		retarget(t, ".."+text, filepath.Join(dir, "..data"))
		if text == "1" {
			link(t, "..data/f", filepath.Join(dir, "f"))
		}
	}},
	{"a link above the file retargeted", "now/deep/f", func(t *testing.T, dir, text string) {
		write(t, filepath.Join(dir, text, "deep", "f"), text)
		retarget(t, text, filepath.Join(dir, "now"))
	}},
	{"the target of a link written", "live/f", func(t *testing.T, dir, text string) {
		write(t, filepath.Join(dir, "archive", "f"), text)
		if text == "1" {
			link(t, filepath.Join(dir, "archive", "f"), filepath.Join(dir, "live", "f"))
		}
	}},
}

func TestEveryKindOfChangeIsReported(t *testing.T) {
	for _, way := range ways {
		t.Run(way.name, func(t *testing.T) {
			t.Parallel() // each waits until its directory is quiet
			dir := t.TempDir()
			way.put(t, dir, "1")
			w := New(quietLog())
			w.poll = never
			n := follow(t, w, filepath.Join(dir, way.file))
			for _, text := range []string{"2", "3", "4"} {
				way.put(t, dir, text)
				n.wait(text)
			}
		})
	}
}

func TestRemovalAndRecreationAreBothReported(t *testing.T) {
	file := filepath.Join(t.TempDir(), "f")
	write(t, file, "1")
	w := New(quietLog())
	w.poll = never
	n := follow(t, w, file)
	if err := os.Remove(file); err != nil {
		t.Fatal(err)
	}
	n.wait("")
	write(t, file, "2")
	n.wait("2")
}

func TestUnchangedContentIsNotReported(t *testing.T) {
	dir := t.TempDir()
	file := filepath.Join(dir, "f")
	write(t, file, "1")
	w := New(quietLog())
	w.poll = never
	var checks atomic.Int64
	var contents []string
	done := make(chan struct{})
	run(t, w, func() []string { checks.Add(1); return []string{file} }, func() {
		text, _ := os.ReadFile(file)
		if contents = append(contents, string(text)); string(text) == "2" {
			close(done)
		}
	})
	for _, same := range []func(){
		func() { replace(t, file, "1") },
		func() { os.Chtimes(file, time.Time{}, time.Now().Add(time.Hour)) },
		func() { write(t, filepath.Join(dir, "other"), "x") },
	} {
		same()
		for range 2 { // the first check may have begun before the change
			before := checks.Load()
			w.CheckNow() // not every system sends a notification for a touch
			waittest.For(t, "the watcher checks the file", func() bool { return checks.Load() != before })
		}
	}
	replace(t, file, "2")
	select {
	case <-done:
	case <-time.After(waittest.HangTimeout):
		t.Fatal("the change was not reported")
	}
	if want := []string{"1", "2"}; !slices.Equal(contents, want) {
		t.Errorf("reported contents = %q, want %q", contents, want)
	}
}

func TestRecreatedDirectoryIsWatchedAgain(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "d")
	file := filepath.Join(dir, "f")
	write(t, file, "1")
	w := New(quietLog())
	w.poll = 10 * time.Millisecond // the directory above is not watched; the poll finds the new one
	n := follow(t, w, file)
	if err := os.RemoveAll(dir); err != nil {
		t.Fatal(err)
	}
	write(t, file, "2")
	n.wait("2")
}

func TestCreationOfMissingPathComponentsIsNoticed(t *testing.T) {
	for name, make := range map[string]func(dir, text string){
		"directories": func(dir, text string) { write(t, filepath.Join(dir, "a", "b", "f"), text) },
		"the target of a link": func(dir, text string) {
			if text == "1" {
				link(t, filepath.Join("..", "c", "now", "f"), filepath.Join(dir, "a", "b", "f"))
				link(t, "v1", filepath.Join(dir, "a", "c", "now"))
			}
			write(t, filepath.Join(dir, "a", "c", "v1", "f"), text)
		},
	} {
		t.Run(name, func(t *testing.T) {
			dir := t.TempDir()
			w := New(quietLog())
			w.poll = never
			n := follow(t, w, filepath.Join(dir, "a", "b", "f"))
			make(dir, "1")
			n.wait("1")
			make(dir, "2")
			n.wait("2")
		})
	}
}

func TestFilesAddedByAChangeAreWatchedImmediately(t *testing.T) {
	dir := t.TempDir()
	first := filepath.Join(dir, "1", "f")
	second := filepath.Join(dir, "2", "f")
	write(t, first, "one")
	write(t, second, "two")
	w := New(quietLog())
	w.poll = never
	files := []string{first}
	n := &changes{t: t, contents: make(chan string, 1000)}
	run(t, w, func() []string { return files }, func() { // both are called by one goroutine
		files = []string{first, second}
		text, _ := os.ReadFile(second)
		n.contents <- string(text)
	})
	n.wait("two")
	n.wait("two") // the added file counts as a change
	write(t, second, "three")
	n.wait("three")
}

func TestPollingCoversUnwatchableFiles(t *testing.T) {
	file := filepath.Join(t.TempDir(), "f")
	write(t, file, "1")
	var log bytes.Buffer
	w := New(slog.New(slog.NewTextHandler(&log, nil)))
	w.poll = 10 * time.Millisecond
	w.newNotifier = func(func()) (*notifier, error) { return nil, errors.New("no watch is left") }
	n := follow(t, w, file)
	if !strings.Contains(log.String(), "no watch is left") {
		t.Errorf("log = %q, want the watcher's error", log.String())
	}
	write(t, file, "2")
	n.wait("2")
}

func TestADirectoryThatIsNeverQuietDoesNotHideAChange(t *testing.T) {
	dir := t.TempDir()
	file := filepath.Join(dir, "f")
	write(t, file, "1")
	w := New(quietLog())
	w.poll = never
	n := follow(t, w, file)
	write(t, file, "2")
	// waittest polls several times in each quietTime, so the directory is never quiet.
	waittest.Within(t, 20*maxQuietWait, func() string {
		if len(n.contents) > 0 {
			return ""
		}
		write(t, filepath.Join(dir, "noise"), "x")
		return "the change was not reported"
	})
	n.wait("2")
}

func TestCheckNowPicksUpNewFileList(t *testing.T) {
	dir := t.TempDir()
	one := filepath.Join(dir, "1", "f")
	two := filepath.Join(dir, "2", "f")
	write(t, one, "one")
	write(t, two, "two")
	w := New(quietLog())
	w.poll = never
	var now atomic.Pointer[string]
	now.Store(&one)
	n := &changes{t: t, contents: make(chan string, 1000)}
	run(t, w, func() []string { return []string{*now.Load()} }, func() {
		text, _ := os.ReadFile(*now.Load())
		n.contents <- string(text)
	})
	n.wait("one")
	now.Store(&two)
	w.CheckNow()
	n.wait("two")
	write(t, two, "three")
	n.wait("three")
}

func TestCheckNeverBlocksOnNonRegularFile(t *testing.T) {
	dir := t.TempDir()
	big := filepath.Join(dir, "big")
	write(t, big, "")
	if err := os.Truncate(big, maxRead+1); err != nil {
		t.Fatal(err)
	}
	for _, name := range []string{dir, big, "/dev/zero", filepath.Join(dir, "none")} {
		first := sum(name)
		if second := sum(name); first != second {
			t.Errorf("two calls of sum(%s) differ, want equal results", name)
		}
	}
}

func TestAReadIsBounded(t *testing.T) {
	var n counter
	if err := read(&n, "/dev/zero"); err != nil {
		t.Fatal(err)
	}
	if n != maxRead {
		t.Errorf("read %d bytes, want %d", n, maxRead)
	}
}

// counter counts the bytes written to it.
type counter int

func (c *counter) Write(p []byte) (int, error) {
	*c += counter(len(p))
	return len(p), nil
}

var _ io.Writer = (*counter)(nil)

func TestKnownFilesAreReportedOnlyIfTheyDiffer(t *testing.T) {
	file := filepath.Join(t.TempDir(), "a")
	write(t, file, "now")
	for read, want := range map[string]int{"now": 0, "earlier": 1} {
		w := New(quietLog())
		calls := 0
		w.Known(file, sha256.Sum256([]byte(read)))
		ctx, cancel := context.WithCancel(t.Context())
		cancel() // Run checks the files before it returns
		if err := w.Run(ctx, func() []string { return []string{file} }, func() { calls++ }); err != nil || calls != want {
			t.Errorf("Run with the known contents %q = %v after %d callbacks, want nil after %d", read, err, calls, want)
		}
	}
}
