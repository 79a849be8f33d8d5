package group

import (
	"fmt"
	"maps"
	"os"
	"slices"
	"time"

	"golang.org/x/sys/unix"
)

const orphanCheckEvery = 10 * time.Millisecond

// EndOrphans sends SIGTERM to processes that are not our children, and thaws their groups. termTimes has the time
// until SIGKILL for each process ID. EndOrphans returns when they have exited, or after a further killTime.
//
// It identifies a process by its start time, because old kernels and some sandboxes have no pidfd.
func EndOrphans(termTimes map[int]time.Duration, groups []*Group, killTime time.Duration) {
	var left []process
	for _, pid := range slices.Sorted(maps.Keys(termTimes)) {
		if p, err := readProcess(pid); err == nil {
			left = append(left, p)
			SignalProcess(pid, unix.SIGTERM)
			unix.Kill(pid, unix.SIGCONT)
		}
	}
	for _, g := range groups {
		g.Thaw()
	}
	for began := time.Now(); len(left) > 0; {
		time.Sleep(orphanCheckEvery)
		waited := time.Since(began)
		left = slices.DeleteFunc(left, process.hasExited)
		for _, p := range left {
			if waited >= termTimes[p.pid] {
				unix.Kill(p.pid, unix.SIGKILL)
			}
		}
		left = slices.DeleteFunc(left, func(p process) bool { return waited >= termTimes[p.pid]+killTime })
	}
}

func (p process) hasExited() bool {
	current, err := readProcess(p.pid)
	if err != nil || current.since != p.since {
		return true
	}
	// The main thread becomes a zombie before the last thread has closed the descriptors.
	threads, _ := os.ReadDir(fmt.Sprintf("/proc/%d/task", p.pid))
	return current.state == 'Z' && len(threads) <= 1
}
