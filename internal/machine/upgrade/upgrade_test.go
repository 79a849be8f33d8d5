package upgrade

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"roost/internal/testkit/porttest"
	"roost/internal/testkit/waittest"
)

// limit is the timeout for waiting on a process.
const limit = 30 * time.Second

// attempt starts a child in a role.
func attempt(t *testing.T, play string, timeout time.Duration) (*Child, error) {
	t.Helper()
	return Start(t.Context(), Options{Env: []string{role + "=" + play}, Timeout: timeout})
}

func script(t *testing.T, text string) string {
	t.Helper()
	file := filepath.Join(t.TempDir(), "roost")
	if err := os.WriteFile(file, []byte("#!/bin/sh\n"+text+"\n"), 0o700); err != nil {
		t.Fatal(err)
	}
	return file
}

func TestUnreadyChildErrorIncludesCause(t *testing.T) {
	for play, want := range map[string]string{
		"reports an error":  "roost.yaml:3:5: unknown setting",
		"exits":             "exited before it was ready: exit status 1; last output:\nfirst line\nno room on the device",
		"panics":            "panic: a broken invariant",
		"sends garbage":     "invalid readiness report",
		"is ready and dies": "exited right after reporting that it was ready",
	} {
		t.Run(play, func(t *testing.T) {
			_, err := attempt(t, play, limit)
			if err == nil || !strings.Contains(err.Error(), want) {
				t.Errorf("Start = %v, want an error containing %q", err, want)
			}
			if strings.Contains(fmt.Sprint(err), "not this") {
				t.Errorf("Start = %v, want the child's reported error without its stderr", err)
			}
			noChildren(t)
		})
	}
}

// noChildren checks that this process has no running or unreaped child.
func noChildren(t *testing.T) {
	t.Helper()
	if pid, err := syscall.Wait4(-1, nil, syscall.WNOHANG, nil); err != syscall.ECHILD {
		t.Errorf("Wait4 = %d, %v; want ECHILD, because no child should be left", pid, err)
	}
}

func TestStartFailsOnUnrunnableBinary(t *testing.T) {
	dir := t.TempDir()
	text := filepath.Join(dir, "text")
	if err := os.WriteFile(text, []byte("just words"), 0o700); err != nil {
		t.Fatal(err)
	}
	locked := filepath.Join(dir, "locked")
	if err := os.WriteFile(locked, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	for path, want := range map[string]string{
		filepath.Join(dir, "none"): "no such file or directory",
		dir:                        "permission denied",
		locked:                     "permission denied",
		text:                       "exec format error",
		script(t, "exit 0"):        "exited before it was ready: exit status 0",
		script(t, "echo what is ROOST >&2; exit 7"): "exit status 7; last output:\nwhat is ROOST",
	} {
		_, err := Start(t.Context(), Options{Path: path, Timeout: limit})
		if err == nil || !strings.Contains(err.Error(), want) || !strings.Contains(err.Error(), path) {
			t.Errorf("Start(%s) = %v, want an error containing %q and the path", path, err, want)
		}
	}
	noChildren(t)
}

func TestOnlyTailOfChildStderrIsKept(t *testing.T) {
	_, err := attempt(t, "floods stderr", limit)
	_, stderr, _ := strings.Cut(fmt.Sprint(err), "last output:\n")
	lines := strings.Split(stderr, "\n")
	if n := len(lines); n < 3 || lines[n-1] != "the end of it" || lines[n-2] != "line 1999" || !strings.HasPrefix(lines[0], "line 1") {
		t.Errorf("stderr in the error = %.100q..., want the child's last complete lines", stderr)
	}
	if len(stderr) > maxTail {
		t.Errorf("stderr in the error has %d bytes, want at most %d", len(stderr), maxTail)
	}
}

func TestAChildThatHangsIsKilledInTime(t *testing.T) {
	_, err := attempt(t, "hangs", 200*time.Millisecond)
	if err == nil || !strings.Contains(err.Error(), "not ready after 200ms") {
		t.Errorf("Start = %v, want an error that the child was not ready after 200ms", err)
	}
	noChildren(t)
}

func TestCancelKillsUnreadyChild(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	ready := filepath.Join(t.TempDir(), "started")
	if err := syscall.Mkfifo(ready, 0o600); err != nil {
		t.Fatal(err)
	}
	done := make(chan error)
	go func() {
		_, err := Start(ctx, Options{Path: script(t, "echo > "+ready+"; exec sleep 1000"), Timeout: limit})
		done <- err
	}()
	if _, err := os.ReadFile(ready); err != nil { // waits for the script
		t.Fatal(err)
	}
	cancel()
	if err := <-done; !errors.Is(err, context.Canceled) {
		t.Errorf("Start = %v, want Canceled", err)
	}
	noChildren(t)
}

// A wrapper's children are killed with it, although they are not children of this process.
func TestChildrenOfWrapperAreKilled(t *testing.T) {
	life := filepath.Join(t.TempDir(), "life")
	if err := syscall.Mkfifo(life, 0o600); err != nil {
		t.Fatal(err)
	}
	wrapper := script(t, "sleep 1000 > "+life+" & wait")
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	done := make(chan error)
	go func() {
		_, err := Start(ctx, Options{Path: wrapper, Timeout: limit})
		done <- err
	}()
	pipe, err := os.Open(life) // returns once the wrapper's child has opened the other end
	if err != nil {
		t.Fatal(err)
	}
	defer pipe.Close()
	cancel()
	if _, err := io.ReadAll(pipe); err != nil { // returns once that child has exited
		t.Fatal(err)
	}
	if err := <-done; err == nil {
		t.Error("Start succeeded after its context was canceled")
	}
}

func TestCrashOfReadyChildIsReported(t *testing.T) {
	c, err := attempt(t, "serves and crashes", limit)
	if err != nil {
		t.Fatal(err)
	}
	if c.Version != "2" || c.PID <= 0 || c.PID == os.Getpid() {
		t.Errorf("Start = %+v, want version 2 and the child's PID", c)
	}
	<-c.Ended()
	if exit, ok := errors.AsType[*exec.ExitError](c.Err()); !ok || exit.ExitCode() != 1 {
		t.Errorf("Err() = %v, want exit status 1", c.Err())
	}
	noChildren(t)
}

func TestChildGetsArgumentsAndCleanEnvironment(t *testing.T) {
	for _, args := range [][]string{nil, {"serve", "-c", "other.yaml"}, {}} {
		_, err := Start(t.Context(), Options{Args: args, Env: []string{role + "=reports its environment"}, Timeout: limit})
		if args == nil {
			args = os.Args[1:]
		}
		want := fmt.Sprintf("%s=\"\" %v", Variable, append([]string{os.Args[0]}, args...))
		if err == nil || !strings.HasSuffix(err.Error(), want) {
			t.Errorf("the child reported %v, want the suffix %s", err, want)
		}
	}
}

func TestFindBinaryLocatesExecutable(t *testing.T) {
	dir := t.TempDir()
	file := func(name string) string {
		path := filepath.Join(dir, name)
		if err := os.WriteFile(path, nil, 0o700); err != nil {
			t.Fatal(err)
		}
		return path
	}
	image := func() (string, error) { return file("image"), nil }
	v1 := file("roost-1")
	v2 := file("roost-2")
	link := filepath.Join(dir, "roost")
	for _, to := range []string{v1, v2} {
		os.Remove(link)
		if err := os.Symlink(to, link); err != nil {
			t.Fatal(err)
		}
		if got, err := findBinary(link, image); err != nil || got != link {
			t.Errorf("findBinary = %s, %v; want the unresolved link %s", got, err, link)
		}
	}
	t.Setenv("PATH", dir)
	for called, want := range map[string]string{
		"roost":                   link,
		"-a name of fancy":        filepath.Join(dir, "image"),
		filepath.Join(dir, "old"): filepath.Join(dir, "image"), // it was moved away
	} {
		if got, err := findBinary(called, image); err != nil || got != want {
			t.Errorf("findBinary(%q) = %s, %v; want %s", called, got, err, want)
		}
	}
	if _, err := findBinary("none", func() (string, error) { return "", errors.New("no /proc") }); err == nil {
		t.Error("findBinary succeeded with an unknown name and no /proc")
	}
}

func TestParentIsIgnoredWithoutItsPipes(t *testing.T) {
	other, err := os.Open(os.DevNull)
	if err != nil {
		t.Fatal(err)
	}
	defer other.Close()
	fd := other.Fd()
	for _, text := range []string{"", "x", "{}", `{"report":1,"answer":2,"stderr":0}`, `{"report":900,"answer":901,"stderr":902}`,
		`{"report":-3,"answer":-4,"stderr":-5}`, fmt.Sprintf(`{"report":%d,"answer":%d,"stderr":%d}`, fd, fd, fd)} {
		t.Setenv(Variable, text)
		if p := FromParent(); p != nil {
			t.Errorf("FromParent with %s=%s returned a parent, want nil", Variable, text)
		}
		if left, ok := os.LookupEnv(Variable); ok {
			t.Errorf("FromParent left %s=%q in the environment", Variable, left)
		}
	}
	var none *Parent
	none.Fail(errors.New("discarded"))
	if err := none.Ready("1"); err != nil {
		t.Errorf("Ready on a nil Parent = %v, want nil", err)
	}
}

// The reply stops a child that a signal cannot reach. A child whose parent has died must keep running.
func TestReadyChildFollowsParentsReply(t *testing.T) {
	for word, want := range map[string]error{wordServe: nil, wordStop: errParentGaveUp, "": nil, "serv": errParentGaveUp} {
		r, w, err := os.Pipe()
		if err != nil {
			t.Fatal(err)
		}
		_, report, err := os.Pipe()
		if err != nil {
			t.Fatal(err)
		}
		w.WriteString(word)
		w.Close()
		stderr, err := os.Open(os.DevNull)
		if err != nil {
			t.Fatal(err)
		}
		mine, err := syscall.Dup(2)
		if err != nil {
			t.Fatal(err)
		}
		err = (&Parent{report: report, answer: r, stderr: stderr}).Ready("1")
		if back := replaceStderr(os.NewFile(uintptr(mine), "stderr")); back != nil {
			t.Fatal(back)
		}
		if !errors.Is(err, want) {
			t.Errorf("Ready with the reply %q = %v, want %v", word, err, want)
		}
	}
}

func TestChildKeepsStderrAfterParentExits(t *testing.T) {
	self, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	cmd := exec.Command(self)
	cmd.Env = append(os.Environ(), role+"=has its orphan write")
	stdin, err := cmd.StdinPipe()
	if err != nil {
		t.Fatal(err)
	}
	r, w, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	cmd.Stderr = w
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	w.Close()
	if err := cmd.Process.Release(); err != nil { // Wait would close the pipe that is the orphan's standard input
		t.Fatal(err)
	}
	var status syscall.WaitStatus
	if _, err := syscall.Wait4(cmd.Process.Pid, &status, 0, nil); err != nil && !errors.Is(err, syscall.EINTR) {
		t.Fatal(err)
	}
	stdin.Close() // lets the orphan write
	text, err := io.ReadAll(r)
	if err != nil || string(text) != "still here\n" {
		t.Errorf("the orphan's stderr = %q, %v; want %q", text, err, "still here\n")
	}
}

// generation is a connection to a serving process.
type generation struct {
	t    *testing.T
	conn net.Conn
	in   *bufio.Scanner
	pid  string
}

func dial(t *testing.T, network, address string) *generation {
	t.Helper()
	conn, err := net.Dial(network, address)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { conn.Close() })
	conn.SetDeadline(time.Now().Add(limit))
	g := &generation{t: t, conn: conn, in: bufio.NewScanner(conn)}
	g.pid = g.line()
	return g
}

func (g *generation) line() string {
	g.t.Helper()
	if !g.in.Scan() {
		g.t.Fatalf("the server closed the connection before replying: %v", g.in.Err())
	}
	return g.in.Text()
}

func (g *generation) send(command string) string {
	g.t.Helper()
	if _, err := fmt.Fprintln(g.conn, command); err != nil {
		g.t.Fatal(err)
	}
	return g.line()
}

// end closes the connection and waits until the process has closed its side.
func (g *generation) end() {
	g.conn.(interface{ CloseWrite() error }).CloseWrite()
	io.Copy(io.Discard, g.conn)
	g.conn.Close()
}

// first starts the first generation on a port and a unix socket.
func first(t *testing.T) (tcp, socket string) {
	t.Helper()
	tcp = porttest.Free(t)
	dir, err := os.MkdirTemp("", "roost")
	if err != nil {
		t.Fatal(err)
	}
	socket = filepath.Join(dir, "s")
	c, err := Start(t.Context(), Options{Env: []string{role + "=serves", addresses + "=" + tcp + " unix:" + socket}, Timeout: limit})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		conn, err := net.Dial("tcp", tcp)
		if err == nil {
			fmt.Fprintln(conn, "end")
			conn.Close()
		}
		<-c.Ended()
		os.RemoveAll(dir)
	})
	return tcp, socket
}

func TestThreeGenerationsServeAtOnceAndOneAccepts(t *testing.T) {
	tcp, socket := first(t)
	var old []*generation
	for range 3 {
		g := dial(t, "tcp", tcp)
		for _, o := range old {
			if o.pid == g.pid {
				t.Errorf("process %s accepts after it was replaced", g.pid)
			}
		}
		if pid := g.send("upgrade"); pid == g.pid || strings.ContainsFunc(pid, func(r rune) bool { return r < '0' || r > '9' }) {
			t.Fatalf("upgrade replied %q, want the PID of a new process", pid)
		}
		old = append(old, g)
	}
	for i, g := range old { // all still serve their connections
		if got := g.send("hello"); got != "hello" {
			t.Errorf("generation %d replied %q, want hello", i, got)
		}
	}
	now := dial(t, "unix", socket)
	for _, g := range old {
		g.end()
	}
	for range 10 {
		if g := dial(t, "unix", socket); g.pid != now.pid {
			t.Errorf("process %s accepts, want %s", g.pid, now.pid)
		}
	}
	// The socket file survived the earlier processes. The last one removes it.
	if _, err := fmt.Fprintln(dial(t, "unix", socket).conn, "end"); err != nil {
		t.Fatal(err)
	}
	now.end()
	waittest.For(t, "the socket file is removed", func() bool { _, err := os.Lstat(socket); return os.IsNotExist(err) })
}

func TestNoConnectionIsRefusedOrDroppedDuringTwentyUpgrades(t *testing.T) {
	const upgrades = 20
	tcp, socket := first(t)
	stop := make(chan struct{})
	faults := make(chan error, 2)
	served := make([]map[string]int, 2)
	for i, to := range [][2]string{{"tcp", tcp}, {"unix", socket}} {
		served[i] = map[string]int{}
		go func() { faults <- dialLoop(to[0], to[1], stop, served[i]) }()
	}
	pids := map[string]bool{}
	for range upgrades {
		g := dial(t, "tcp", tcp)
		g.send("upgrade")
		pids[g.pid] = true
		g.end()
	}
	close(stop)
	for range served {
		if err := <-faults; err != nil {
			t.Error(err)
		}
	}
	if len(pids) != upgrades {
		t.Errorf("%d processes were upgraded, want %d", len(pids), upgrades)
	}
	for i, by := range served {
		n := 0
		for _, c := range by {
			n += c
		}
		t.Logf("client %d: %d connections to %d processes", i, n, len(by))
		if len(by) < upgrades/2 {
			t.Errorf("client %d reached %d processes, want at least %d for a meaningful test", i, len(by), upgrades/2)
		}
	}
}

// dialLoop opens one connection after another until stop is closed, and counts them by server PID.
func dialLoop(network, address string, stop <-chan struct{}, by map[string]int) error {
	for {
		select {
		case <-stop:
			return nil
		default:
		}
		conn, err := net.Dial(network, address)
		if err != nil {
			return fmt.Errorf("refused: %w", err)
		}
		conn.SetDeadline(time.Now().Add(limit))
		pid, err := bufio.NewReader(conn).ReadString('\n')
		conn.Close()
		if err != nil {
			return fmt.Errorf("dropped: %w", err)
		}
		by[strings.TrimSpace(pid)]++
	}
}

func TestFailedUpgradeKeepsProcessServing(t *testing.T) {
	tcp, socket := first(t)
	g := dial(t, "tcp", tcp)
	for env, want := range map[string]string{
		role + "=exits":            "no room on the device",
		role + "=reports an error": "unknown setting",
		role + "=hangs":            "not ready after 500ms",
		addresses + "=" + tcp:      "are not asked for", // this child inherits the Unix socket and closes it
	} {
		if got := g.send("upgrade " + env); !strings.Contains(got, want) {
			t.Errorf("upgrade with %s replied %q, want it to contain %q", env, got, want)
		}
		for range 10 {
			if pid := dial(t, "tcp", tcp).pid; pid != g.pid {
				t.Errorf("%s: process %s accepts, want %s", env, pid, g.pid)
			}
			if pid := dial(t, "unix", socket).pid; pid != g.pid {
				t.Errorf("%s: process %s accepts, want %s", env, pid, g.pid)
			}
		}
	}
	if pid := g.send("upgrade"); dial(t, "unix", socket).pid != pid {
		t.Error("a valid upgrade after the failed ones did not take over the socket")
	}
}
