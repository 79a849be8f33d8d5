package group

import (
	"errors"
	"fmt"
	"os"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sys/unix"
)

// process holds fields from /proc/PID/stat.
type process struct {
	pid, parent, session int
	state                byte
	since                uint64 // start time, to detect PID reuse
	reaped               uint64 // CPU time of the children that it has waited for, in ticks
	loaded               bool   // false during the part of an execve in which the environment is missing
	environmentSize      int
}

// isZombie reports whether the process has exited, although it is still listed.
func (p process) isZombie() bool { return p.state == 'Z' || p.state == 'X' }

func readProcess(pid int) (process, error) {
	text, err := os.ReadFile(fmt.Sprintf("/proc/%d/stat", pid))
	if err != nil {
		return process{}, err
	}
	// The command name may contain spaces and parentheses.
	f := strings.Fields(string(text[strings.LastIndexByte(string(text), ')')+1:]))
	if len(f) < 20 {
		return process{}, fmt.Errorf("process %d: malformed stat file", pid)
	}
	p := process{pid: pid, state: f[0][0]}
	p.parent, _ = strconv.Atoi(f[1])
	p.session, _ = strconv.Atoi(f[3])
	user, _ := strconv.ParseUint(f[13], 10, 64)
	system, _ := strconv.ParseUint(f[14], 10, 64)
	p.reaped = user + system
	p.since, _ = strconv.ParseUint(f[19], 10, 64)
	if len(f) > 48 {
		start, _ := strconv.ParseInt(f[47], 10, 64)
		end, _ := strconv.ParseInt(f[48], 10, 64)
		p.environmentSize = int(end - start)
		p.loaded = f[23] != "0" // the kernel sets the address of the code after that of the environment
	}
	return p, nil
}

// threadStates returns the state of each thread of a process, as in /proc/PID/stat.
func threadStates(pid int) (states string) {
	threads, _ := os.ReadDir(fmt.Sprintf("/proc/%d/task", pid))
	for _, entry := range threads {
		text, _ := os.ReadFile(fmt.Sprintf("/proc/%d/task/%s/stat", pid, entry.Name()))
		if _, rest, ok := strings.CutLast(string(text), ") "); ok {
			states += rest[:1]
		}
	}
	return states
}

// readEnvironment returns a process's environment, with NUL after each entry, or "" if it cannot be
// read. It waits up to limit for an execve, during which the environment reads as empty or cut off.
func readEnvironment(pid int, limit time.Duration) string {
	var text []byte
	pollUntil(limit, func() bool {
		p, err := readProcess(pid)
		if err != nil || p.isZombie() {
			return true
		}
		text, err = os.ReadFile(fmt.Sprintf("/proc/%d/environ", pid))
		return err != nil || (!p.isInExec() && len(text) >= p.environmentSize)
	})
	return string(text)
}

func (p process) isInExec() bool {
	if p.loaded {
		return false
	}
	self, _ := readProcess(os.Getpid())
	return self.loaded // a sandbox may report no addresses for any process
}

// isOutOfDescriptors reports whether err means that too many files are open. The process list is
// then unknown, and must not be treated as empty.
func isOutOfDescriptors(err error) bool {
	return errors.Is(err, unix.EMFILE) || errors.Is(err, unix.ENFILE)
}

// readProcesses returns all processes on this host.
func readProcesses() ([]process, error) { return readListed(listPIDs) }

// maxListings ends a scan on a host whose new processes keep exiting before they can be read.
const maxListings = 10

// readListed reads the processes that list returns. A process that exits before it is read may have
// forked since the listing, as a daemon does when it starts. Neither it nor its child would be
// found, so readListed then lists again and reads the new processes.
func readListed(list func() ([]int, error)) ([]process, error) {
	var all []process
	read := map[int]bool{}
	for range maxListings {
		pids, err := list()
		if err != nil {
			return nil, err
		}
		someExited := false
		for _, pid := range pids {
			if read[pid] {
				continue
			}
			read[pid] = true
			p, err := readProcess(pid)
			if isOutOfDescriptors(err) {
				return nil, err
			}
			if err == nil {
				all = append(all, p)
			}
			if err != nil || p.isZombie() {
				someExited = true
			}
		}
		if !someExited {
			break
		}
	}
	return all, nil
}

func listPIDs() (pids []int, err error) {
	dir, err := os.Open("/proc")
	if err != nil {
		return nil, err
	}
	defer dir.Close()
	names, err := dir.Readdirnames(-1)
	for _, name := range names {
		if pid, err := strconv.Atoi(name); err == nil {
			pids = append(pids, pid)
		}
	}
	return pids, err
}
