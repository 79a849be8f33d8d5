package cli

import (
	"bufio"
	"bytes"
	"context"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"syscall"
	"testing"

	"roost/internal/testkit/waittest"
)

// lines collects standard error, so that a test can wait for a line.
type lines struct {
	t     *testing.T
	mu    sync.Mutex // guards the two below
	text  bytes.Buffer
	fresh chan struct{}
}

func (l *lines) Write(b []byte) (int, error) {
	l.t.Output().Write(b)
	l.mu.Lock()
	defer l.mu.Unlock()
	l.text.Write(b)
	close(l.fresh)
	l.fresh = make(chan struct{})
	return len(b), nil
}

// await waits for a match of the pattern want, and returns its submatches.
func (l *lines) await(want string) (found []string) {
	l.t.Helper()
	re := regexp.MustCompile(want)
	waittest.OnChange(l.t, func() (string, <-chan struct{}) {
		l.mu.Lock()
		defer l.mu.Unlock()
		if found = re.FindStringSubmatch(l.text.String()); found != nil {
			return "", nil
		}
		return "standard error has no match of " + want, l.fresh
	})
	return found
}

func TestSignalsReloadReopenTheLogAndCutADrainShort(t *testing.T) {
	arrived := make(chan struct{})
	release := make(chan struct{})
	node := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/hold" {
			close(arrived)
			<-release
		}
	}))
	defer node.Close()
	defer close(release)
	dir := t.TempDir()
	file := filepath.Join(dir, "roost.yaml")
	log := filepath.Join(dir, "access.log")
	write := func(pool string) {
		t.Helper()
		text := fmt.Sprintf("state: off\nadmin: off\nlisteners: { web: { address: \"127.0.0.1:0\" } }\nlog: { access: access.log }\npools: { fn: { %s } }\n", pool)
		if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	write("nodes: [ " + strings.TrimPrefix(node.URL, "http://") + " ]")
	stderr := &lines{t: t, fresh: make(chan struct{})}
	ctx, stop := signal.NotifyContext(t.Context(), syscall.SIGTERM) // as main does
	defer stop()
	code := make(chan int, 1)
	go func() { code <- run(ctx, []string{"serve", "-c", file, "--drain", "15s"}, io.Discard, stderr) }()
	addr := stderr.await(`msg=listening listener=web address=(\S+)`)[1]
	send := func(s syscall.Signal) {
		t.Helper()
		if err := syscall.Kill(os.Getpid(), s); err != nil {
			t.Fatal(err)
		}
	}

	send(syscall.SIGHUP)
	stderr.await(`msg=reloaded by=signal`)
	write("noodles: [ a ]")
	stderr.await(`msg="reload failed; .* by=file`)
	send(syscall.SIGHUP)
	stderr.await(`msg="reload failed; .* by=signal`)

	if err := os.Rename(log, log+".1"); err != nil {
		t.Fatal(err)
	}
	send(syscall.SIGUSR1)
	stderr.await(`msg="access log reopened" file=` + regexp.QuoteMeta(log))

	failed := make(chan error, 1)
	go func() {
		_, err := http.Get("http://" + addr + "/hold")
		failed <- err
	}()
	<-arrived
	send(syscall.SIGTERM)
	stderr.await(`msg=draining`)
	send(syscall.SIGINT) // a second SIGTERM might be merged with the first
	if c := <-code; c != exitFail {
		t.Errorf("exit code after a second signal aborted the drain = %d, want %d", c, exitFail)
	}
	if err := <-failed; err == nil {
		t.Error("the held request succeeded, want it cut off by the aborted drain")
	}
	stderr.await(`drain deadline passed`)
}

func TestBalancerSurvivesClosedLogPipe(t *testing.T) {
	t.Parallel()
	self, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	r, w, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	defer r.Close()
	cmd := exec.Command(self, "serve", "--listen", "127.0.0.1:0", "--nodes", "127.0.0.1:1", "--state", "off", "--admin", "off")
	cmd.Args[0], cmd.Stderr = "roost", w // see TestMain
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	defer cmd.Process.Kill() // harmless if it has exited
	w.Close()
	stderr := bufio.NewScanner(r)
	for addr := regexp.MustCompile(`msg=listening listener=web address=`); stderr.Scan() && !addr.Match(stderr.Bytes()); {
	}
	r.Close()
	if err := cmd.Process.Signal(syscall.SIGTERM); err != nil { // makes it write to the closed log
		t.Fatal(err)
	}
	if err := cmd.Wait(); err != nil {
		t.Errorf("the balancer with a closed stderr exited with %v, want status 0", err)
	}
}

func TestWarningsAreShownByCheckAtStartupAndOnReload(t *testing.T) {
	file := filepath.Join(t.TempDir(), "roost.yaml")
	write := func(allow string) {
		t.Helper()
		text := "state: off\nadmin: off\nlisteners: { web: { address: \"127.0.0.1:0\" } }\nroutes: [ { allow: " + allow + ", respond: 200 } ]\n"
		if err := os.WriteFile(file+".new", []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		if err := os.Rename(file+".new", file); err != nil {
			t.Fatal(err)
		}
	}
	write("203.0.113.7/3")
	const want = "warning: routes[0].allow: 203.0.113.7/3 means the whole network 192.0.0.0/3"
	var checked bytes.Buffer
	if code := run(t.Context(), []string{"check", file}, io.Discard, &checked); code != 0 || !strings.Contains(checked.String(), want) {
		t.Errorf("roost check: exit %d, stderr %q; want 0 and %q", code, checked.String(), want)
	}

	stderr := &lines{t: t, fresh: make(chan struct{})}
	ctx, stop := context.WithCancel(t.Context())
	done := make(chan int)
	go func() { done <- run(ctx, []string{"serve", "-c", file}, io.Discard, stderr) }()
	defer func() {
		stop()
		<-done
	}()
	stderr.await(regexp.QuoteMeta(want))
	stderr.await(`msg=listening`)
	write("10.0.0.1/2")
	stderr.await(`level=WARN msg="10.0.0.1/2 means the whole network .*write 10.0.0.1 for one address`)
	stderr.await(`msg=reloaded`)
}
