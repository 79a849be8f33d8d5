package group

import (
	"fmt"
	"os"
	"slices"
	"time"

	"golang.org/x/sys/unix"
)

const orphanCheckEvery = 10 * time.Millisecond

// EndOrphans sends SIGTERM to processes that are not our children, thaws their groups, and sends SIGKILL after
// termTime. It returns when they have exited, or after a further killTime.
//
// It identifies a process by its start time, because old kernels and some sandboxes have no pidfd.
func EndOrphans(pids []int, groups []*Group, termTime, killTime time.Duration) {
	var left []process
	for _, pid := range pids {
		if p, err := readProcess(pid); err == nil {
			left = append(left, p)
			SignalProcess(pid, unix.SIGTERM)
			unix.Kill(pid, unix.SIGCONT)
		}
	}
	for _, g := range groups {
		g.Thaw()
	}
	left = awaitExits(left, termTime)
	for _, p := range left {
		unix.Kill(p.pid, unix.SIGKILL)
	}
	awaitExits(left, killTime)
}

// awaitExits returns the processes that still run after limit.
func awaitExits(all []process, limit time.Duration) []process {
	for began := time.Now(); ; time.Sleep(orphanCheckEvery) {
		all = slices.DeleteFunc(all, process.hasExited)
		if len(all) == 0 || time.Since(began) >= limit {
			return all
		}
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
