package accesslog

import (
	"bufio"
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"roost/internal/testkit/budgettest"
	"roost/internal/testkit/waittest"
)

// journal receives the lines of the process log, so that a test can wait for them.
type journal chan string

func (j journal) Write(p []byte) (int, error) {
	j <- string(p)
	return len(p), nil
}

func (j journal) log() *slog.Logger { return slog.New(slog.NewTextHandler(j, nil)) }

func (j journal) wait(t *testing.T, text string) {
	t.Helper()
	waittest.Receive(t, "a log line with "+text, j, func(line string) bool { return strings.Contains(line, text) })
}

func openLog(t testing.TB, where string, j journal) *Log {
	t.Helper()
	l, err := Open(where, j.log())
	if err != nil {
		t.Fatal(err)
	}
	return l
}

// run starts l.Run. The returned function cancels it and waits for it to return.
func run(t testing.TB, l *Log) (stop func()) {
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan error, 1)
	go func() { done <- l.Run(ctx) }()
	stop = sync.OnceFunc(func() {
		cancel()
		if err := <-done; err != nil {
			t.Errorf("Run: %v", err)
		}
	})
	t.Cleanup(stop)
	return stop
}

// tally counts the request lines in a log, and the lines that the log reports as dropped.
type tally struct{ lines, dropped int }

func (s *tally) add(t *testing.T, line []byte) {
	t.Helper()
	var x struct {
		Status  *int
		Dropped int
	}
	if err := json.Unmarshal(line, &x); err != nil {
		t.Fatalf("line %q is not valid JSON: %v", line, err)
	}
	s.dropped += x.Dropped
	if x.Status != nil {
		s.lines++
	}
}

func read(t *testing.T, path string) (s tally) {
	t.Helper()
	data, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	for line := range bytes.Lines(data) {
		s.add(t, line)
	}
	return s
}

// pipe creates a named pipe and opens it for reading. The caller closes reader.
func pipe(t *testing.T) (path string, reader *os.File) {
	t.Helper()
	path = filepath.Join(t.TempDir(), "pipe")
	if err := syscall.Mkfifo(path, 0o600); err != nil {
		t.Fatal(err)
	}
	reader, err := os.OpenFile(path, os.O_RDWR, 0) // O_RDWR, so that the open does not block until there is a writer
	if err != nil {
		t.Fatal(err)
	}
	if err := reader.SetReadDeadline(time.Now().Add(time.Minute)); err != nil {
		t.Fatal(err)
	}
	return path, reader
}

func TestSingleLineIsFlushed(t *testing.T) {
	path, reader := pipe(t)
	defer reader.Close() // so that Run can end if the test fails
	l := openLog(t, path, make(journal, 1000))
	run(t, l)
	lines := bufio.NewReader(reader)
	for range 3 {
		l.Write(full(), "web", Mask{})
		line, err := lines.ReadBytes('\n')
		if err != nil {
			t.Fatal(err)
		}
		if want := appendLine(nil, full(), "web", Mask{}); !bytes.Equal(line, want) {
			t.Fatalf("read line %s, want %s", line, want)
		}
	}
}

func TestConcurrentLinesAreNotInterleaved(t *testing.T) {
	path := filepath.Join(t.TempDir(), "access.log")
	l := openLog(t, path, make(journal, 1000))
	stop := run(t, l)
	const writers, each = 8, 2000
	var all sync.WaitGroup
	for range writers {
		all.Go(func() {
			for range each {
				l.Write(full(), "web", Mask{})
			}
		})
	}
	for range 10 {
		l.Reopen() // reopens the same file; no line may be lost or torn
	}
	all.Wait()
	stop()
	got := read(t, path)
	if got.lines+got.dropped != writers*each || got.dropped != int(l.Dropped()) {
		t.Errorf("the log has %d lines and reports %d as dropped, want %d in total and Dropped() = %d as dropped", got.lines, got.dropped, writers*each, l.Dropped())
	}
	if got.lines == 0 {
		t.Error("the log has no lines, want at least one")
	}
	info, err := os.Stat(path)
	if err != nil {
		t.Fatal(err)
	}
	if mode := info.Mode().Perm(); mode&0o007 != 0 {
		t.Errorf("log file mode = %v, want no permissions for others", mode)
	}
}

func TestBlockedLogDropsAndCountsLines(t *testing.T) {
	path, reader := pipe(t)
	defer reader.Close() // so that Run can end if the test fails
	l := openLog(t, path, make(journal, 1000))
	stop := run(t, l)
	written := 0
	for ; l.Dropped() < 1000; written++ { // without a reader, the pipe fills, and then the buffers
		if written > 2*bufferBytes/200 {
			t.Fatalf("only %d of %d lines were dropped while the pipe was blocked, want 1000: the buffers are unbounded", l.Dropped(), written)
		}
		l.Write(full(), "web", Mask{})
	}
	// No line is dropped until all buffers are full, except for the buffer that Run is writing.
	if least := bufferBytes / 2 / 420; written-1000 < least {
		t.Errorf("dropping began after %d lines, want at least %d", written-1000, least)
	}
	var got tally
	lines := bufio.NewReader(reader)
	for got.lines+got.dropped < written {
		line, err := lines.ReadBytes('\n')
		if err != nil {
			t.Fatal(err)
		}
		got.add(t, line)
	}
	stop()
	if got.dropped != int(l.Dropped()) {
		t.Errorf("the log reports %d dropped lines, want Dropped() = %d", got.dropped, l.Dropped())
	}
}

// stuck is a writer that blocks until it is closed.
type stuck chan bool

func (s stuck) Write(p []byte) (int, error) {
	<-s
	return 0, io.ErrClosedPipe
}

func TestBlockedLogDoesNotPreventShutdown(t *testing.T) {
	for _, busy := range []bool{false, true} { // whether Run is already blocked in a write when it is canceled
		synctest.Test(t, func(t *testing.T) {
			l := openLog(t, "stdout", make(journal, 1000))
			out := make(stuck)
			l.out = out
			ctx, cancel := context.WithCancel(t.Context())
			done := make(chan error)
			go func() { done <- l.Run(ctx) }()
			l.Write(full(), "web", Mask{})
			if busy {
				time.Sleep(time.Minute) // on the fake clock
			}
			since := time.Now()
			cancel()
			if err := <-done; err == nil || !strings.Contains(err.Error(), "lost") || time.Since(since) != endTimeout {
				t.Errorf("busy=%t: Run returned %v after %v, want an error about lost lines after %v", busy, err, time.Since(since), endTimeout)
			}
			close(out)
		})
	}
}

// A reload that switches files races with requests: a request loads the old log, the new log replaces it, the old log is
// stopped, and only then does the request write its line.
func TestReplacingLogAccountsForEveryLine(t *testing.T) {
	dir := t.TempDir()
	j := make(journal, 1000)
	var current atomic.Pointer[Log]
	const writers, each, reloads = 4, 2000, 20
	path := func(i int) string { return filepath.Join(dir, fmt.Sprint(i)) }
	logs := []*Log{openLog(t, path(0), j)}
	current.Store(logs[0])
	stop := run(t, logs[0])
	var all sync.WaitGroup
	for range writers {
		all.Go(func() {
			for range each {
				current.Load().Write(full(), "web", Mask{})
			}
		})
	}
	for i := 1; i <= reloads; i++ {
		next := openLog(t, path(i), j)
		logs = append(logs, next)
		end := run(t, next)
		current.Store(next)
		stop()
		stop = end
	}
	all.Wait()
	stop()
	sum := 0
	for i, l := range logs {
		sum += read(t, path(i)).lines + int(l.Dropped())
	}
	if sum != writers*each {
		t.Errorf("%d lines written or counted as dropped, want %d", sum, writers*each)
	}
	before := logs[0].Dropped()
	logs[0].Write(full(), "web", Mask{})
	if logs[0].Dropped() != before+1 {
		t.Errorf("after a write to a stopped log: Dropped() = %d, want %d", logs[0].Dropped(), before+1)
	}
}

func TestReopenedLogContinuesInNewFile(t *testing.T) {
	path := filepath.Join(t.TempDir(), "access.log")
	j := make(journal, 1000)
	l := openLog(t, path, j)
	stop := run(t, l)
	const rotations = 10
	old := func(i int) string { return fmt.Sprint(path, ".", i) }
	for i := range rotations {
		for range i + 1 {
			l.Write(full(), "web", Mask{})
		}
		if err := os.Rename(path, old(i)); err != nil {
			t.Fatal(err)
		}
		l.Reopen()
		j.wait(t, "access log reopened")
	}
	l.Write(full(), "web", Mask{})
	stop()
	for i := range rotations {
		if got := read(t, old(i)); got.lines != i+1 {
			t.Errorf("%d lines before rotation %d, want %d", got.lines, i, i+1)
		}
	}
	if got := read(t, path); got.lines != 1 {
		t.Errorf("%d lines after the last rotation, want 1", got.lines)
	}
}

func TestALogThatCannotBeReopenedStaysInTheOldFile(t *testing.T) {
	dir := t.TempDir()
	path := filepath.Join(dir, "logs", "access.log")
	if err := os.Mkdir(filepath.Dir(path), 0o700); err != nil {
		t.Fatal(err)
	}
	j := make(journal, 1000)
	l := openLog(t, path, j)
	stop := run(t, l)
	if err := os.Rename(filepath.Dir(path), filepath.Join(dir, "old")); err != nil {
		t.Fatal(err)
	}
	l.Reopen()
	j.wait(t, "no such file")
	l.Write(full(), "web", Mask{})
	stop()
	if got := read(t, filepath.Join(dir, "old", "access.log")); got.lines != 1 {
		t.Errorf("the old file has %d lines after the failed reopen, want 1", got.lines)
	}
}

func TestLogRecoversAfterFullDisk(t *testing.T) {
	if _, err := os.Stat("/dev/full"); err != nil {
		t.Skip("this system has no /dev/full")
	}
	dir := t.TempDir()
	path := filepath.Join(dir, "access.log")
	roomy := filepath.Join(dir, "roomy")
	if err := os.Symlink("/dev/full", path); err != nil {
		t.Fatal(err)
	}
	j := make(journal, 1000)
	l := openLog(t, path, j)
	stop := run(t, l)
	for range 3 {
		l.Write(full(), "web", Mask{})
	}
	j.wait(t, "no space left on device")
	if err := errors.Join(os.Remove(path), os.Symlink(roomy, path)); err != nil {
		t.Fatal(err)
	}
	l.Reopen()
	j.wait(t, "access log reopened")
	l.Write(full(), "web", Mask{})
	j.wait(t, "access log writes have recovered")
	stop()
	if got := read(t, roomy); got.lines+got.dropped != 4 || got.dropped != int(l.Dropped()) || got.lines == 0 {
		t.Errorf("the new file has %d lines and reports %d as dropped, want 4 in total, at least 1 written, and Dropped() = %d as dropped", got.lines, got.dropped, l.Dropped())
	}
}

// narrow is a writer that fails after room bytes.
type narrow struct {
	bytes.Buffer
	room int
}

func (w *narrow) Write(p []byte) (int, error) {
	if len(p) <= w.room {
		w.room -= len(p)
		return w.Buffer.Write(p)
	}
	n, _ := w.Buffer.Write(p[:w.room])
	w.room = 0
	return n, io.ErrShortWrite
}

func TestPartialWriteDoesNotCorruptNextLine(t *testing.T) {
	l := openLog(t, os.DevNull, make(journal, 1000))
	line := appendLine(nil, full(), "web", Mask{})
	out := &narrow{room: len(line) + 10}
	l.out = out
	for range 3 {
		l.Write(full(), "web", Mask{})
	}
	l.flush()
	out.room = 1 << 20
	l.Write(full(), "web", Mask{})
	l.flush()
	var whole, torn int
	for got := range bytes.Lines(out.Bytes()) {
		switch {
		case bytes.Equal(got, line):
			whole++
		case bytes.HasPrefix(line, bytes.TrimSuffix(got, []byte("\n"))):
			torn++
		case !bytes.Contains(got, []byte(`"dropped":2}`)):
			t.Errorf("unexpected line %s, want a whole line, a torn line or a report of 2 dropped lines", got)
		}
	}
	if whole != 2 || torn != 1 || l.Dropped() != 2 {
		t.Errorf("%d whole, %d torn, %d dropped lines; want 2, 1, 2:\n%s", whole, torn, l.Dropped(), &out.Buffer)
	}
}

func TestDisabledLogCostsNothing(t *testing.T) {
	for _, l := range []*Log{{}, openLog(t, "off", make(journal)), openLog(t, "", make(journal))} {
		stop := run(t, l)
		l.Write(full(), "web", Mask{})
		stop()
		if l.Dropped() != 0 {
			t.Errorf("disabled log: Dropped() = %d, want 0", l.Dropped())
		}
	}
}

func TestOpenErrorIncludesCause(t *testing.T) {
	dir := t.TempDir()
	for where, want := range map[string]string{dir: "is a directory", dir + "/none/x": "no such file"} {
		if _, err := Open(where, nil); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("Open(%q) = %v, want an error containing %q", where, err, want)
		}
	}
}

func TestWritingALineAllocatesNothing(t *testing.T) {
	if budgettest.Delegate(t) {
		return
	}
	l := openLog(t, os.DevNull, make(journal, 1000))
	for i, r := range records() {
		if n := testing.AllocsPerRun(100, func() { l.Write(r, "web", Mask{}) }); n != 0 {
			t.Errorf("Write of record %d: %v allocations, want 0", i, n)
		}
	}
	if l.Dropped() != 0 {
		t.Fatalf("Dropped() = %d, want 0: dropped lines make the allocation count meaningless", l.Dropped())
	}
}

// The benchmarks flush the buffers themselves, because dropping a line is cheaper than writing it and would skew the result.
// The budget is 0.5 µs.
func BenchmarkWrite(b *testing.B) {
	for name, r := range map[string]int{"ordinary": 0, "hostile": 5} {
		b.Run(name, func(b *testing.B) {
			l := openLog(b, os.DevNull, make(journal, 1000))
			r := records()[r]
			b.ReportAllocs()
			for i := 0; b.Loop(); i++ {
				if l.Write(r, "web", Mask{}); i%1000 == 0 {
					l.flush()
				}
			}
			if l.Dropped() > 0 {
				b.Fatalf("Dropped() = %d, want 0", l.Dropped())
			}
		})
	}
}

func BenchmarkWriteParallel(b *testing.B) {
	l := openLog(b, os.DevNull, make(journal, 1000))
	var flushing sync.Mutex
	b.ReportAllocs()
	b.RunParallel(func(pb *testing.PB) {
		r := full()
		for i := 0; pb.Next(); i++ {
			if l.Write(r, "web", Mask{}); i%1000 == 0 && flushing.TryLock() {
				l.flush()
				flushing.Unlock()
			}
		}
	})
	b.ReportMetric(float64(l.Dropped())/float64(b.N), "dropped/op")
}

func TestLogFollowsRotationWithoutSignal(t *testing.T) {
	path := filepath.Join(t.TempDir(), "access.log")
	j := make(journal, 1000)
	l := openLog(t, path, j)
	stop := run(t, l)
	if err := errors.Join(os.Rename(path, path+".1"), os.WriteFile(path, nil, 0o600)); err != nil {
		t.Fatal(err)
	}
	l.Write(full(), "web", Mask{})
	j.wait(t, "access log reopened")
	stop()
	if old, current := read(t, path+".1").lines, read(t, path).lines; old != 0 || current != 1 {
		t.Errorf("%d lines in the old file and %d in the new one, want 0 and 1", old, current)
	}
}

func TestPackagedLogrotateFileRotatesTheLog(t *testing.T) {
	logrotate, err := exec.LookPath("logrotate")
	if err != nil {
		t.Skip("SKIP: logrotate is not installed")
	}
	packaged, err := os.ReadFile("../../../../packaging/linux/logrotate.conf")
	if err != nil {
		t.Fatal(err)
	}
	dir := t.TempDir()
	conf := strings.NewReplacer("/var/log/roost", dir, "roost roost", fmt.Sprint(os.Getuid(), os.Getgid())).Replace(string(packaged))
	if err := errors.Join(os.WriteFile(dir+"/conf", []byte(conf), 0o600), os.WriteFile(dir+"/access.log", []byte("old\n"), 0o600)); err != nil {
		t.Fatal(err)
	}
	l := openLog(t, dir+"/access.log", make(journal, 1000))
	stop := run(t, l)
	if out, err := exec.Command(logrotate, "--force", "--state", dir+"/state", dir+"/conf").CombinedOutput(); err != nil {
		t.Errorf("logrotate: %v: %s", err, out)
	}
	l.Write(full(), "web", Mask{})
	stop()
	if got := read(t, dir+"/access.log").lines; got != 1 {
		t.Errorf("the new file has %d lines, want 1", got)
	}
}
