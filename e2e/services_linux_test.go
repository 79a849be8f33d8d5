package e2e

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"roost/internal/core"
	"roost/internal/machine/porttest"
	"roost/internal/machine/waittest"
)

// nobody is a user without rights.
const nobody = 65534

// usualPath is where everybody finds programs. Root's may lead to some that only root can read.
const usualPath = "PATH=/usr/local/bin:/usr/bin:/bin"

const nodeProgram = `
console.log("ready");
require("http").createServer((req, res) => { console.log("asked for", req.url); res.end("hello"); }).listen(3000);`

// What people type first: a program as it is, behind "roost run", as root and as somebody without rights.
func TestAProgramBehindRoostRunStartsFreezesAndWakes(t *testing.T) {
	t.Parallel()
	bin := everybodysRoost(t)
	for _, p := range []struct {
		name    string
		port    int
		command []string
		says    string // when it is asked for /
	}{
		{"node", 3000, []string{"node", "-e", nodeProgram}, "asked for /"},
		{"python3", 8000, []string{"python3", "-u", "-m", "http.server", "8000"}, `"GET / HTTP/1.1" 200`},
	} {
		program(t, p.name)
		for _, user := range []int{os.Geteuid(), nobody} {
			if user == nobody && os.Geteuid() != 0 {
				continue // we have no rights anyway
			}
			t.Run(fmt.Sprintf("%s as user %d", p.name, user), func(t *testing.T) {
				t.Parallel()
				s := runService(t, bin, user, p.port, p.command...)
				if state := s.status(t); state.State != "stopped" || state.Starts != 0 {
					t.Errorf("before its first client: %+v", state)
				}
				s.ask(t)
				s.stdout.await(t, 1, "the program's output", func(line string) bool { return strings.Contains(line, p.says) })
				waittest.Until(t, func() string { return s.isNot(t, "frozen") })
				before := s.status(t)
				s.ask(t) // node.js: on the connection from before
				after := s.status(t)
				if before.State != "frozen" || after.State != "running" || after.Starts != 1 || after.Wakes <= before.Wakes || after.WakeSeconds > 1 {
					t.Errorf("frozen: %+v\nasked again: %+v", before, after)
				}
				s.client.CloseIdleConnections() // else they have 10 s
				out, errs, code := s.roost(t, "services", "stop", p.name)
				if code != 0 || out != p.name+" is stopped; the next connection starts it\n" {
					t.Errorf("stop: exit %d: %s%s", code, out, errs)
				}
				s.ask(t)
				if again := s.status(t); again.Starts != 2 {
					t.Errorf("asked after its stop: %+v", again)
				}
				s.client.CloseIdleConnections()
				s.signal(t, syscall.SIGINT)
				if code := s.wait(t, patience); code != 0 {
					t.Errorf("Ctrl-C: exit %d", code)
				}
				waittest.Until(t, func() string { return s.left(t) })
			})
		}
	}
}

// What is wrong is said at once, to who asks and to who looks.
func TestAProgramThatCannotStartBehindRoostRun(t *testing.T) {
	t.Parallel()
	program(t, "node")
	s := runService(t, everybodysRoost(t), os.Geteuid(), 3000, "node", "-e", "require('express')")
	_, errs, code := s.roost(t, "services", "wake", "node")
	if want := "last output: Cannot find module 'express'\n"; code != 1 || !strings.HasPrefix(errs, "roost: node: exited with status 1 after ") || !strings.HasSuffix(errs, want) {
		t.Errorf("wake: exit %d: %s", code, errs)
	}
	resp, err := s.client.Get(s.url)
	if err != nil {
		t.Fatal(err)
	}
	resp.Body.Close()
	if resp.StatusCode != http.StatusServiceUnavailable || resp.Header.Get("Retry-After") == "" {
		t.Errorf("%s %v", resp.Status, resp.Header)
	}
	out, _, _ := s.roost(t, "services")
	if !strings.Contains(out, "answers 503") || !strings.Contains(out, "Cannot find module 'express'") {
		t.Errorf("services:\n%s", out)
	}
}

// Nobody else would end them: the next one neither finds them nor can listen there.
func TestNothingIsLeftOfAKilledRoostRun(t *testing.T) {
	t.Parallel()
	program(t, "python3")
	s := runService(t, everybodysRoost(t), os.Geteuid(), 8000, "python3", "-m", "http.server", "8000")
	s.ask(t)
	s.client.CloseIdleConnections()
	s.signal(t, syscall.SIGKILL)
	s.wait(t, patience)
	waittest.Within(t, promptly, func() string { return s.left(t) })
	if left, _ := filepath.Glob(filepath.Join(s.cmd.Dir, "roost-*")); left != nil { // its TMPDIR
		t.Errorf("%v is left", left)
	}
	ln, err := net.Listen("tcp", strings.TrimPrefix(s.url, "http://"))
	if err != nil {
		t.Fatal(err)
	}
	ln.Close()
}

// The first Ctrl-C asks the program to end, the second one doesn't ask.
func TestASecondCtrlCKillsAProgramThatHangs(t *testing.T) {
	t.Parallel()
	program(t, "node")
	s := runService(t, everybodysRoost(t), os.Geteuid(), 3000, "node", "-e", nodeProgram+`process.on("SIGTERM", () => console.log("not now"))`)
	s.ask(t)
	s.client.CloseIdleConnections()
	began := time.Now()
	s.signal(t, syscall.SIGINT)
	s.stdout.await(t, 1, "SIGTERM", func(line string) bool { return line == "not now" })
	s.stderr.await(t, 1, "what to do", func(line string) bool { return strings.HasSuffix(line, "press Ctrl-C again to kill it") })
	s.signal(t, syscall.SIGINT)
	if code := s.wait(t, patience); code != 0 {
		t.Errorf("exit %d", code)
	}
	// Only the time tells the outcomes apart: the kill takes milliseconds, and the stop timeout is ten seconds.
	if took := time.Since(began); took >= 10*time.Second {
		t.Errorf("the program ended after %v, by the stop timeout and not by the second Ctrl-C", took)
	}
	if left := s.left(t); left != "" {
		t.Error(left)
	}
}

// The next supervisor starts the program again, and people still read what it says.
func TestRoostRunSurvivesASupervisorRestart(t *testing.T) {
	t.Parallel()
	program(t, "node")
	s := runService(t, everybodysRoost(t), os.Geteuid(), 3000, "node", "-e", nodeProgram)
	s.ask(t)
	s.client.CloseIdleConnections()
	// What the supervisor has not passed on dies with it.
	s.stdout.await(t, 1, "the program's output", func(line string) bool { return line == "asked for /" })
	sockets, _ := filepath.Glob(filepath.Join(s.cmd.Dir, "roost-run-*", "services.sock"))
	if len(sockets) != 1 {
		t.Fatalf("supervisors at %v", sockets)
	}
	killSupervisor(t, sockets[0])
	s.stderr.await(t, 1, "another supervisor", func(line string) bool { return strings.Contains(line, "starting a new one") })
	waittest.Until(t, func() string {
		out, errs, _ := s.roost(t, "services")
		if strings.Contains(out, "stopped") {
			return ""
		}
		return out + errs
	})
	s.ask(t)
	s.stdout.await(t, 2, "the program's output", func(line string) bool { return line == "asked for /" })
}

func TestRoostRunEndsWithItsTerminal(t *testing.T) {
	t.Parallel()
	program(t, "python3")
	heard := make(chan os.Signal, 1)
	signal.Notify(heard, syscall.SIGHUP) // else it would ignore the signal as we do, if these tests run under nohup
	defer signal.Stop(heard)
	s := runService(t, everybodysRoost(t), os.Geteuid(), 8000, "python3", "-m", "http.server", "8000")
	s.signal(t, syscall.SIGHUP)
	if code := s.wait(t, patience); code != 0 {
		t.Errorf("exit %d", code)
	}
}

// With a unit of its own, the supervisor keeps services when the balancer is killed, and when it ends.
func TestASupervisorOfItsOwnKeepsServicesWithoutABalancer(t *testing.T) {
	t.Parallel()
	dir, address := shortDir(t), porttest.Free(t)
	manager, err := net.ListenUnixgram("unixgram", &net.UnixAddr{Net: "unixgram", Name: filepath.Join(dir, "notify")})
	if err != nil {
		t.Fatal(err)
	}
	defer manager.Close()
	cmd := exec.Command(roostBinary(t), "supervise", "--socket", filepath.Join(dir, "services.sock"), "--state", filepath.Join(dir, "services"))
	cmd.Env = append(os.Environ(), "NOTIFY_SOCKET="+manager.LocalAddr().String())
	supervisor := start(t, cmd)
	manager.SetReadDeadline(time.Now().Add(patience))
	said := make([]byte, 100)
	if n, err := manager.Read(said); err != nil || string(said[:n]) != "READY=1" {
		t.Fatalf("%q %v", said[:n], err)
	}

	self, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	file := filepath.Join(dir, "roost.yaml")
	config := fmt.Sprintf(`{ listeners: { web: { address: %q, service: files } }, admin: "off", services: { files: { command: [ env, %s=files, %q, "127.0.0.1:8000" ], port: 8000, idle: { freeze: 1s } } } }`,
		address, nodeEnv, self)
	if err := os.WriteFile(file, []byte(config), 0o600); err != nil {
		t.Fatal(err)
	}
	client := &http.Client{Timeout: patience, Transport: &http.Transport{DisableKeepAlives: true}}
	for _, how := range []syscall.Signal{syscall.SIGKILL, syscall.SIGTERM} {
		b := launchCommand(t, exec.Command(roostBinary(t), "serve", "-c", file), dir, "")
		b.stderr.await(t, 1, "the service listens", func(line string) bool { return strings.Contains(line, "service address is open") })
		b.signal(t, how)
		b.wait(t, patience)
		resp, err := client.Get("http://" + address)
		if err != nil {
			t.Fatalf("after %v: %v", how, err)
		}
		resp.Body.Close()
	}
	supervisor.signal(t, syscall.SIGTERM)
	if code := supervisor.wait(t, patience); code != 0 {
		t.Errorf("the supervisor ended with %d", code)
	}
	if resp, err := client.Get("http://" + address); err == nil {
		resp.Body.Close()
		t.Error("the service still answers")
	}
}

// running is a running `roost run`.
type running struct {
	*child
	bin, socket, url, mark string
	client                 *http.Client // with connections of its own: one that another test closes would wake the program
}

// runService runs a program by a user, and waits until its listener is open.
func runService(t *testing.T, bin string, user, port int, command ...string) *running {
	t.Helper()
	dir, address := shortDir(t), porttest.Free(t)
	if err := os.Chown(dir, user, user); err != nil {
		t.Fatal(err)
	}
	s := &running{bin: bin, socket: filepath.Join(dir, "s"), url: "http://" + address, mark: "ROOST_TEST=" + dir, client: newClient(t, false)}
	s.client.Timeout = patience
	args := []string{"run", "--listen", address, "--port", strconv.Itoa(port), "--freeze", "1s", "--admin-socket", s.socket, "--"}
	cmd := exec.Command(bin, append(args, command...)...)
	cmd.Dir, cmd.Env = dir, []string{usualPath, "HOME=" + dir, "TMPDIR=" + dir, s.mark}
	s.child = startAs(t, cmd, user)
	t.Cleanup(func() { // before it is killed, so that nothing is left
		s.cmd.Process.Signal(syscall.SIGINT)
		s.wait(t, patience)
	})
	s.stderr.await(t, 1, "its listener is open", func(line string) bool { return strings.Contains(line, "the first connection to "+address) })
	return s
}

// ask asks the program over a connection that stays open if the program likes.
func (s *running) ask(t *testing.T) {
	t.Helper()
	resp, err := s.client.Get(s.url)
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	if text, err := io.ReadAll(resp.Body); err != nil || resp.StatusCode != http.StatusOK || len(text) == 0 {
		t.Errorf("%s %q %v", resp.Status, text, err)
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
		t.Fatalf("services: exit %d, %v: %s%s", code, err, out, errs)
	}
	return all[0]
}

func (s *running) isNot(t *testing.T, state string) string {
	t.Helper()
	if is := s.status(t); is.State != state {
		return fmt.Sprintf("it is %s, not %s", is.State, state)
	}
	return ""
}

// left says which processes of this run still exist. All have inherited its mark.
func (s *running) left(t *testing.T) string {
	t.Helper()
	files, err := filepath.Glob("/proc/[0-9]*/environ")
	if err != nil {
		t.Fatal(err)
	}
	for _, file := range files {
		if text, _ := os.ReadFile(file); bytes.Contains(text, []byte(s.mark)) {
			line, _ := os.ReadFile(filepath.Join(filepath.Dir(file), "cmdline"))
			return fmt.Sprintf("%q is left", line)
		}
	}
	return ""
}

// startAs is start by another user.
func startAs(t *testing.T, cmd *exec.Cmd, user int) *child {
	t.Helper()
	if user != os.Geteuid() {
		cmd.SysProcAttr = &syscall.SysProcAttr{Credential: &syscall.Credential{Uid: uint32(user), Gid: uint32(user)}}
	}
	return start(t, cmd)
}

// everybodysRoost is the program under test where all users may run it. Another process copies it: if a program were started here while the
// copy is open, it would inherit it, and nobody could run it ("text file busy").
func everybodysRoost(t *testing.T) string {
	t.Helper()
	dir := shortDir(t)
	if err := os.Chmod(dir, 0o755); err != nil {
		t.Fatal(err)
	}
	path := filepath.Join(dir, "roost")
	if _, errs, code := command(t, patience, "", program(t, "install"), "-m", "755", roostBinary(t), path); code != 0 {
		t.Fatal(errs)
	}
	return path
}
