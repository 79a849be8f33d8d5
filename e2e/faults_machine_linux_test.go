package e2e

import (
	"context"
	"encoding/json"
	"errors"
	"io"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"

	"roost/internal/admin/api"
	"roost/internal/store/dbtest"
	"roost/internal/testkit/waittest"
)

// faultMachine is a host with a balancer and a small disk. The balancer may be down, or have several processes after an upgrade.
type faultMachine struct {
	*host
	t                    testing.TB
	api                  *balancer // only for calls of the API
	config, disk, backup string
	log                  *os.File

	processes []*os.Process
	exited    chan struct{} // closed when all processes have exited
}

func newFaultMachine(t testing.TB, h *host, logDir string) *faultMachine {
	dir := shortDir(t)
	m := &faultMachine{host: h, t: t, config: filepath.Join(dir, "roost.yaml"), disk: filepath.Join(dir, "disk"), backup: filepath.Join(dir, "backup")}
	m.api = &balancer{admin: "localhost", state: m.disk, dial: func(ctx context.Context, _, _ string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, "unix", filepath.Join(m.disk, "roost.sock"))
	}}
	m.check(os.Mkdir(m.disk, 0o700))
	if err := syscall.Mount("tmpfs", m.disk, "tmpfs", 0, "size=8m,mode=700"); err != nil {
		missing(t, "cannot mount a tmpfs: "+err.Error())
	}
	t.Cleanup(func() { syscall.Unmount(m.disk, syscall.MNT_DETACH) })
	log, err := os.Create(filepath.Join(logDir, h.name+".log"))
	m.check(err)
	m.log = log
	t.Cleanup(func() {
		m.stop(syscall.SIGKILL)
		log.Close()
		m.checkLog()
	})
	return m
}

func (m *faultMachine) check(err error) {
	m.t.Helper()
	if err != nil {
		m.t.Fatalf("%s: %v", m.name, err)
	}
}

func (m *faultMachine) start() {
	// The successors of an upgrade inherit the pipe, so it ends with the last process.
	r, w, err := os.Pipe()
	m.check(err)
	defer w.Close()
	cmd := m.command(roostBinary(m.t), "serve", "-c", m.config, "--drain-delay", "0s")
	cmd.Env = append(os.Environ(), "STATE_DIRECTORY="+m.disk)
	cmd.Stderr = w
	tie(cmd)
	m.check(cmd.Start())
	exited := make(chan struct{})
	m.processes = []*os.Process{cmd.Process}
	m.exited = exited
	go func() {
		defer close(exited)
		defer r.Close()
		io.Copy(m.log, r)
		cmd.Wait()
	}()
}

func (m *faultMachine) awaitReady() {
	m.t.Helper()
	waittest.For(m.t, m.name+" is ready", func() bool {
		status, _, _, _ := m.api.call(patience, http.MethodGet, "/readyz", "")
		return status == http.StatusOK
	})
}

func (m *faultMachine) signal(signal syscall.Signal) {
	for _, p := range m.processes {
		p.Signal(signal) // fails for those that have exited
	}
}

func (m *faultMachine) stop(signal syscall.Signal) {
	if m.processes == nil {
		return
	}
	m.signal(signal)
	waittest.OnChange(m.t, func() (string, <-chan struct{}) {
		select {
		case <-m.exited:
			return "", nil
		default:
			return m.name + " has not exited", m.exited
		}
	})
	m.processes = nil
}

func (m *faultMachine) upgrade() {
	status, body := m.api.post(m.t, "/api/v1/upgrade")
	var u api.Upgrade
	if status != http.StatusOK || json.Unmarshal([]byte(body), &u) != nil {
		m.t.Errorf("upgrade of %s: status %d, body %q; want 200 and valid JSON", m.name, status, body)
		return
	}
	p, err := os.FindProcess(u.PID)
	m.check(err)
	m.processes = append(m.processes, p)
}

// backUpDisk copies the disk as a snapshot of the volume would.
func (m *faultMachine) backUpDisk() {
	m.signal(syscall.SIGSTOP)
	defer m.signal(syscall.SIGCONT)
	dbtest.Halted(m.t, m.processes[len(m.processes)-1].Pid)
	mustRun(m.t, "", "cp", "-a", m.disk, m.backup)
}

func (m *faultMachine) eraseDisk() { mustRun(m.t, "", "find", m.disk, "-mindepth", "1", "-delete") }

func (m *faultMachine) restoreDisk() {
	m.eraseDisk()
	mustRun(m.t, "", "cp", "-a", m.backup+"/.", m.disk)
}

func (m *faultMachine) fillDisk() (free func()) {
	filler := filepath.Join(m.disk, "filler")
	if err := os.WriteFile(filler, make([]byte, 8<<20), 0o600); !errors.Is(err, syscall.ENOSPC) {
		m.t.Fatalf("filling the disk of %s: got %v, want ENOSPC", m.name, err)
	}
	return func() { m.check(os.Remove(filler)) }
}

// checkLog reports a crash, and prints the end of the log if the test has failed.
func (m *faultMachine) checkLog() {
	log := readText(m.t, m.log.Name())
	if crash := regexp.MustCompile(`(?m)^(panic|fatal error): (.*\n){1,30}|.*\bgoroutine \d+ \[running\].*`).FindString(log); crash != "" {
		m.t.Errorf("%s has crashed:\n%s", m.name, crash)
	}
	if lines := strings.Split(log, "\n"); m.t.Failed() {
		m.t.Logf("end of %s:\n%s", m.log.Name(), strings.Join(lines[max(0, len(lines)-15):], "\n"))
	}
}
