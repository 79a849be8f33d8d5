package group

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"time"

	"golang.org/x/sys/unix"
)

// CPU returns the total CPU time of the group, including processes that have exited. Without cgroup
// v2 accounting, short-lived processes are missed.
func (g *Group) CPU() time.Duration {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.kind == Unified {
		text, _ := os.ReadFile(filepath.Join(g.path, "cpu.stat"))
		var us int64
		if _, err := fmt.Sscanf(string(text), "usage_usec %d", &us); err == nil {
			return time.Duration(us) * time.Microsecond
		}
	}
	pids, _ := g.processes()
	now, sum := map[int]time.Duration{}, time.Duration(0)
	for _, pid := range pids {
		var t unix.Timespec
		if unix.ClockGettime(int32(^pid<<3|2), &t) == nil { // the clock ID that clock_getcpuclockid returns
			now[pid] = time.Duration(t.Nano())
			sum += now[pid]
		}
	}
	for pid, used := range g.used {
		if now[pid] < used { // the process exited, and its PID may have been reused
			g.ended += used
		}
	}
	g.used = now
	return g.ended + sum
}

// Memory returns the resident memory of all processes in bytes. Shared pages are counted
// approximately once.
func (g *Group) Memory() int64 {
	g.mu.Lock()
	defer g.mu.Unlock()
	pids, _ := g.processes()
	var own, shared int64
	for _, pid := range pids {
		text, _ := os.ReadFile(fmt.Sprintf("/proc/%d/statm", pid))
		var size, resident, files int64
		if _, err := fmt.Fscan(strings.NewReader(string(text)), &size, &resident, &files); err == nil {
			own += resident - files
			shared = max(shared, files)
		}
	}
	return (own + shared) * int64(os.Getpagesize())
}
