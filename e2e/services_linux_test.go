package e2e

import (
	"fmt"
	"net"
	"net/http"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"roost/internal/testkit/porttest"
	"roost/internal/testkit/waittest"
)

const nodeProgram = `
console.log("ready");
require("http").createServer((req, res) => { console.log("asked for", req.url); res.end("hello"); }).listen(3000);`

// The test runs unmodified programs behind "roost run", as root and as an unprivileged user.
func TestAProgramBehindRoostRunStartsFreezesAndWakes(t *testing.T) {
	t.Parallel()
	bin := worldReadableRoost(t)
	for _, p := range []struct {
		name    string
		port    int
		command []string
		prints  string // printed for a request to /
	}{
		{"node", 3000, []string{"node", "-e", nodeProgram}, "asked for /"},
		{"python3", 8000, []string{"python3", "-u", "-m", "http.server", "8000"}, `"GET / HTTP/1.1" 200`},
	} {
		program(t, p.name)
		for _, user := range []int{os.Geteuid(), nobody} {
			if user == nobody && os.Geteuid() != 0 {
				continue // the current user is already unprivileged
			}
			t.Run(fmt.Sprintf("%s as user %d", p.name, user), func(t *testing.T) {
				t.Parallel()
				s := runService(t, bin, user, p.port, p.command...)
				if state := s.status(t); state.State != "stopped" || state.Starts != 0 {
					t.Errorf("service before its first client = %+v, want stopped with 0 starts", state)
				}
				s.ask(t)
				s.stdout.await(t, 1, "the program's output", func(line string) bool { return strings.Contains(line, p.prints) })
				// On a busy machine, a wake-up can be slow, or the service can freeze again before its status is read.
				waittest.Until(t, func() string {
					before := s.status(t)
					if before.State != "frozen" {
						return fmt.Sprintf("the idle service is %s, want frozen", before.State)
					}
					s.ask(t) // node.js reuses the earlier connection
					after := s.status(t)
					if after.State != "running" || after.Starts != 1 || after.Wakes <= before.Wakes || after.WakeSeconds > 1 {
						return fmt.Sprintf("after a request, the frozen service is %+v; want it running, with 1 start and a new wake-up of at most 1 s", after)
					}
					return ""
				})
				s.client.CloseIdleConnections() // otherwise the stop waits 10 s for them
				out, errs, code := s.roost(t, "services", "stop", p.name)
				if code != 0 || out != p.name+" is stopped; the next connection starts it\n" {
					t.Errorf("roost services stop: exit code %d, want 0 and the message that %s is stopped\n%s%s", code, p.name, out, errs)
				}
				s.ask(t)
				if again := s.status(t); again.Starts != 2 {
					t.Errorf("after a stop and another request, the service has %d starts, want 2", again.Starts)
				}
				s.client.CloseIdleConnections()
				s.signal(t, syscall.SIGINT)
				if code := s.wait(t, patience); code != 0 {
					t.Errorf("exit code after SIGINT = %d, want 0", code)
				}
				waittest.Until(t, func() string { return s.left(t) })
			})
		}
	}
}

// The cause of the failure is reported at once, by the wake command and in the list of services. Clients get a 503.
func TestRoostRunReportsAProgramThatCannotStart(t *testing.T) {
	t.Parallel()
	program(t, "node")
	s := runService(t, worldReadableRoost(t), os.Geteuid(), 3000, "node", "-e", "require('express')")
	_, errs, code := s.roost(t, "services", "wake", "node")
	if want := "last output: Cannot find module 'express'\n"; code != 1 || !strings.HasPrefix(errs, "roost: node: exited with status 1 after ") || !strings.HasSuffix(errs, want) {
		t.Errorf("roost services wake: exit code %d, stderr %q; want 1, the program's exit status, and %q", code, errs, want)
	}
	resp, err := s.client.Get(s.url)
	if err != nil {
		t.Fatal(err)
	}
	resp.Body.Close()
	if resp.StatusCode != http.StatusServiceUnavailable || resp.Header.Get("Retry-After") == "" {
		t.Errorf("GET of a failing service = %s %v, want 503 with Retry-After", resp.Status, resp.Header)
	}
	out, _, _ := s.roost(t, "services")
	if !strings.Contains(out, "answers 503") || !strings.Contains(out, "Cannot find module 'express'") {
		t.Errorf("roost services lacks \"answers 503\" or the program's error:\n%s", out)
	}
}

// Leftover processes would run forever and keep the port, because the next "roost run" cannot find them.
func TestKilledRoostRunLeavesNoProcessesOrFiles(t *testing.T) {
	t.Parallel()
	program(t, "python3")
	s := runService(t, worldReadableRoost(t), os.Geteuid(), 8000, "python3", "-m", "http.server", "8000")
	s.ask(t)
	s.client.CloseIdleConnections()
	s.signal(t, syscall.SIGKILL)
	s.wait(t, patience)
	waittest.Within(t, promptly, func() string { return s.left(t) })
	if left, _ := filepath.Glob(filepath.Join(s.cmd.Dir, "roost-*")); left != nil { // its TMPDIR
		t.Errorf("temporary files %v remain after the kill, want none", left)
	}
	ln, err := net.Listen("tcp", strings.TrimPrefix(s.url, "http://"))
	if err != nil {
		t.Fatal(err)
	}
	ln.Close()
}

// The first Ctrl-C sends SIGTERM to the program, and the second sends SIGKILL.
func TestASecondCtrlCKillsAProgramThatHangs(t *testing.T) {
	t.Parallel()
	program(t, "node")
	s := runService(t, worldReadableRoost(t), os.Geteuid(), 3000, "node", "-e", nodeProgram+`process.on("SIGTERM", () => console.log("not now"))`)
	s.ask(t)
	s.client.CloseIdleConnections()
	began := time.Now()
	s.signal(t, syscall.SIGINT)
	s.stdout.await(t, 1, "the output of the SIGTERM handler", func(line string) bool { return line == "not now" })
	s.stderr.await(t, 1, "the hint to press Ctrl-C again", func(line string) bool { return strings.HasSuffix(line, "press Ctrl-C again to kill it") })
	s.signal(t, syscall.SIGINT)
	if code := s.wait(t, patience); code != 0 {
		t.Errorf("exit code after the second SIGINT = %d, want 0", code)
	}
	// Only the time distinguishes the outcomes: the kill takes milliseconds, and the stop timeout is ten seconds.
	if took := time.Since(began); took >= 10*time.Second {
		t.Errorf("the program ended after %v, by the stop timeout and not by the second Ctrl-C", took)
	}
	if left := s.left(t); left != "" {
		t.Errorf("after the second SIGINT: %s; want nothing left", left)
	}
}

// The new supervisor restarts the program, and its output still reaches the terminal.
func TestRoostRunSurvivesASupervisorRestart(t *testing.T) {
	t.Parallel()
	program(t, "node")
	s := runService(t, worldReadableRoost(t), os.Geteuid(), 3000, "node", "-e", nodeProgram)
	s.ask(t)
	s.client.CloseIdleConnections()
	// Output that the supervisor has not yet forwarded is lost when it dies.
	s.stdout.await(t, 1, "the program's output", func(line string) bool { return line == "asked for /" })
	sockets, _ := filepath.Glob(filepath.Join(s.cmd.Dir, "roost-run-*", "services.sock"))
	if len(sockets) != 1 {
		t.Fatalf("supervisor sockets = %v, want exactly one", sockets)
	}
	killSupervisor(t, sockets[0])
	s.stderr.await(t, 1, "the message about a new supervisor", func(line string) bool { return strings.Contains(line, "starting a new one") })
	waittest.Until(t, func() string {
		out, errs, _ := s.roost(t, "services")
		if strings.Contains(out, "stopped") {
			return ""
		}
		return "roost services does not show the service as stopped:\n" + out + errs
	})
	s.ask(t)
	s.stdout.await(t, 2, "the program's output", func(line string) bool { return line == "asked for /" })
}

func TestRoostRunEndsWithItsTerminal(t *testing.T) {
	t.Parallel()
	program(t, "python3")
	hangups := make(chan os.Signal, 1)
	signal.Notify(hangups, syscall.SIGHUP) // under nohup, the child would otherwise inherit an ignored SIGHUP
	defer signal.Stop(hangups)
	s := runService(t, worldReadableRoost(t), os.Geteuid(), 8000, "python3", "-m", "http.server", "8000")
	s.signal(t, syscall.SIGHUP)
	if code := s.wait(t, patience); code != 0 {
		t.Errorf("exit code after SIGHUP = %d, want 0", code)
	}
}

// A supervisor in a separate systemd unit keeps its services running when the balancer is killed or stopped.
func TestASupervisorOfItsOwnKeepsServicesWithoutABalancer(t *testing.T) {
	t.Parallel()
	dir := shortDir(t)
	address := porttest.Free(t)
	manager, err := net.ListenUnixgram("unixgram", &net.UnixAddr{Net: "unixgram", Name: filepath.Join(dir, "notify")})
	if err != nil {
		t.Fatal(err)
	}
	defer manager.Close()
	cmd := exec.Command(roostBinary(t), "supervise", "--socket", filepath.Join(dir, "services.sock"), "--state", filepath.Join(dir, "services"))
	cmd.Env = append(os.Environ(), "NOTIFY_SOCKET="+manager.LocalAddr().String())
	supervisor := start(t, cmd)
	manager.SetReadDeadline(time.Now().Add(patience))
	notification := make([]byte, 100)
	if n, err := manager.Read(notification); err != nil || string(notification[:n]) != "READY=1" {
		t.Fatalf("notification to systemd = %q, %v; want READY=1", notification[:max(n, 0)], err)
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
		b.stderr.await(t, 1, "service address is open", func(line string) bool { return strings.Contains(line, "service address is open") })
		b.signal(t, how)
		b.wait(t, patience)
		resp, err := client.Get("http://" + address)
		if err != nil {
			t.Fatalf("GET of the service after the balancer ended by the signal %q: %v", how, err)
		}
		resp.Body.Close()
	}
	supervisor.signal(t, syscall.SIGTERM)
	if code := supervisor.wait(t, patience); code != 0 {
		t.Errorf("exit code of the supervisor after SIGTERM = %d, want 0", code)
	}
	if resp, err := client.Get("http://" + address); err == nil {
		resp.Body.Close()
		t.Error("the service still responds after its supervisor has exited")
	}
}
