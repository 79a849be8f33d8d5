package group

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"time"

	"golang.org/x/sys/unix"
)

// CPU returns how much CPU time all processes have used, also those that have ended. Where control groups don't count it, that of
// short ones is missing.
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
		if unix.ClockGettime(int32(^pid<<3|2), &t) == nil { // as clock_getcpuclockid makes it
			now[pid] = time.Duration(t.Nano())
			sum += now[pid]
		}
	}
	for pid, used := range g.used {
		if now[pid] < used { // it ended, and another one may have its number
			g.ended += used
		}
	}
	g.used = now
	return g.ended + sum
}

// Memory returns how many bytes all processes have in use. What they share counts once, about.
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
