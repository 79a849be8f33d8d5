package systemd

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"
)

const (
	// leftoverCheckInterval is the time between two scans for processes, which are not our children.
	leftoverCheckInterval = 50 * time.Millisecond
	// killTime is how long a process may take to exit after SIGKILL.
	killTime = 10 * time.Second
)

// StoppedUnit is the service whose ExecStopPost runs this process.
type StoppedUnit struct {
	proc   fs.FS // proc(5)
	self   int
	cgroup string
	signal func(pid int, sig syscall.Signal) error
}

// Process is a process that is left in a unit.
type Process struct {
	PID  int
	Args []string
}

// Stopped returns the service whose ExecStopPost runs this process. It fails for any other process, because that
// shares its cgroup with processes that must keep running, such as those of a login session.
func Stopped() (*StoppedUnit, error) {
	return stopped(os.DirFS("/proc"), os.Getpid(), os.Getenv)
}

func stopped(proc fs.FS, self int, env func(string) string) (*StoppedUnit, error) {
	// systemd.exec(5): only ExecStop and ExecStopPost get SERVICE_RESULT, and MAINPID is set while that process runs.
	if env("SERVICE_RESULT") == "" || env("MAINPID") != "" {
		return nil, errors.New("this process is not the ExecStopPost of a systemd service")
	}
	cgroup := strings.TrimSuffix(cgroupOf(proc, self), "/.control") // with Delegate=yes
	if !strings.HasSuffix(cgroup, ".service") {
		return nil, fmt.Errorf("the control group %q is not that of a systemd service", cgroup)
	}
	return &StoppedUnit{proc: proc, self: self, cgroup: cgroup, signal: syscall.Kill}, nil
}

// cgroupOf returns the cgroup by which systemd tracks a process, or "".
func cgroupOf(proc fs.FS, pid int) string {
	text, _ := fs.ReadFile(proc, filepath.Join(strconv.Itoa(pid), "cgroup"))
	var legacy string
	for line := range strings.Lines(string(text)) {
		_, rest, _ := strings.Cut(strings.TrimSpace(line), ":")
		switch controllers, cgroup, _ := strings.Cut(rest, ":"); {
		case controllers == "" && cgroup != "/": // cgroup v2, if systemd uses it
			return cgroup
		case controllers == "name=systemd":
			legacy = cgroup
		}
	}
	return legacy
}

// Leftovers returns the unit's other processes, as far as this one may signal them.
func (u *StoppedUnit) Leftovers() (left []Process) {
	entries, _ := fs.ReadDir(u.proc, ".")
	for _, e := range entries {
		pid, err := strconv.Atoi(e.Name())
		if err != nil || pid == u.self || !strings.HasPrefix(cgroupOf(u.proc, pid)+"/", u.cgroup+"/") {
			continue
		}
		args, _ := fs.ReadFile(u.proc, filepath.Join(e.Name(), "cmdline"))
		if !u.isZombie(pid) && u.signal(pid, 0) == nil {
			left = append(left, Process{PID: pid, Args: strings.Split(strings.TrimSuffix(string(args), "\x00"), "\x00")})
		}
	}
	return left
}

func (u *StoppedUnit) isZombie(pid int) bool {
	status, _ := fs.ReadFile(u.proc, filepath.Join(strconv.Itoa(pid), "status"))
	// The main thread becomes a zombie before the last thread has closed the descriptors.
	return strings.Contains(string(status), "\nState:\tZ") && strings.Contains(string(status), "\nThreads:\t1\n")
}

// EndLeftovers does what KillMode=control-group does: it sends the leftovers SIGTERM, and SIGKILL after limit. It
// returns when they have exited. The error names those that had to be killed.
func (u *StoppedUnit) EndLeftovers(limit time.Duration) error {
	for _, p := range u.Leftovers() {
		u.signal(p.PID, syscall.SIGTERM) // fails only if the process has exited
		u.signal(p.PID, syscall.SIGCONT)
	}
	var killed []string
	for began := time.Now(); time.Since(began) < limit+killTime; time.Sleep(leftoverCheckInterval) {
		left := u.Leftovers()
		if len(left) == 0 {
			break
		}
		if time.Since(began) < limit {
			continue
		}
		for _, p := range left {
			u.signal(p.PID, syscall.SIGKILL)
			if name := fmt.Sprintf("%d (%s)", p.PID, p.Args[0]); !slices.Contains(killed, name) {
				killed = append(killed, name)
			}
		}
	}
	if len(killed) > 0 {
		return fmt.Errorf("killed the processes that were still running %v after SIGTERM: %s", limit, strings.Join(killed, ", "))
	}
	return nil
}
