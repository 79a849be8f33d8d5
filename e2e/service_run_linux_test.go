package e2e

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"roost/internal/core"
	"roost/internal/testkit/porttest"
)

// running is a `roost run` process.
type running struct {
	*child
	bin, socket, url, mark string
	client                 *http.Client // not shared: closing a connection from another test would wake the program
}

// runService runs a program behind `roost run` as a user, and waits until the listener is open.
func runService(t *testing.T, bin string, user, port int, command ...string) *running {
	t.Helper()
	dir := shortDir(t)
	address := porttest.Free(t)
	if err := os.Chown(dir, user, user); err != nil {
		t.Fatal(err)
	}
	s := &running{bin: bin, socket: filepath.Join(dir, "s"), url: "http://" + address, mark: "ROOST_TEST=" + dir, client: newClient(t, false)}
	s.client.Timeout = patience
	args := []string{"run", "--listen", address, "--port", strconv.Itoa(port), "--freeze", "1s", "--admin-socket", s.socket, "--"}
	cmd := exec.Command(bin, append(args, command...)...)
	cmd.Dir = dir
	cmd.Env = []string{usualPath, "HOME=" + dir, "TMPDIR=" + dir, s.mark}
	s.child = startAs(t, cmd, user)
	t.Cleanup(func() { // runs before the kill, so that the program and its files are cleaned up
		s.cmd.Process.Signal(syscall.SIGINT)
		s.wait(t, patience)
	})
	s.stderr.await(t, 1, "the message that the listener is open", func(line string) bool { return strings.Contains(line, "the first connection to "+address) })
	return s
}

// ask sends a request to the program on a keep-alive connection, and expects a 200 with a body.
func (s *running) ask(t *testing.T) {
	t.Helper()
	resp, err := s.client.Get(s.url)
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	if text, err := io.ReadAll(resp.Body); err != nil || resp.StatusCode != http.StatusOK || len(text) == 0 {
		t.Errorf("GET %s = %s %q, error %v; want 200 with a body", s.url, resp.Status, text, err)
	}
}

func (s *running) roost(t *testing.T, args ...string) (stdout, stderr string, code int) {
	t.Helper()
	return command(t, patience, "", s.bin, append(args, "--socket", s.socket)...)
}

func (s *running) status(t *testing.T) core.ServiceStatus {
	t.Helper()
	out, errs, code := s.roost(t, "services", "-o", "json")
	var all []core.ServiceStatus
	if err := json.Unmarshal([]byte(out), &all); err != nil || len(all) != 1 {
		t.Fatalf("roost services -o json: exit code %d, parse error %v; want one service\n%s%s", code, err, out, errs)
	}
	return all[0]
}

// left describes a process of this run that still exists, or returns "". It finds them by an inherited environment variable.
func (s *running) left(t *testing.T) string {
	t.Helper()
	files, err := filepath.Glob("/proc/[0-9]*/environ")
	if err != nil {
		t.Fatal(err)
	}
	for _, file := range files {
		if text, _ := os.ReadFile(file); bytes.Contains(text, []byte(s.mark)) {
			line, _ := os.ReadFile(filepath.Join(filepath.Dir(file), "cmdline"))
			return fmt.Sprintf("process %q is still running", line)
		}
	}
	return ""
}
