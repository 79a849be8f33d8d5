package e2e

import (
	"fmt"
	"os"
	"runtime"
	"strconv"
	"strings"
	"testing"

	"roost/internal/testkit/waittest"
)

// awaitSmallAgent waits until an agent has released its startup memory. Only private memory counts:
// the pages of the executable are shared, and the kernel drops them when it needs room.
func (c *child) awaitSmallAgent(t testing.TB) {
	t.Helper()
	if runtime.GOOS != "linux" {
		return
	}
	waittest.Within(t, promptly, func() string {
		if private := c.memory(t, "RssAnon:"); private > 8<<20 {
			return fmt.Sprintf("the agent has %d KiB of private memory, want at most 8 MiB", private>>10)
		}
		return ""
	})
	t.Logf("the agent has %d KiB of private memory and %d KiB of shared", c.memory(t, "RssAnon:")>>10, c.memory(t, "RssFile:")>>10)
}

// memory reads a line of /proc/PID/status, in bytes.
func (c *child) memory(t testing.TB, name string) int64 {
	t.Helper()
	text, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", c.cmd.Process.Pid))
	if err != nil {
		t.Fatal(err)
	}
	for line := range strings.Lines(string(text)) {
		if f := strings.Fields(line); len(f) == 3 && f[0] == name {
			if kib, err := strconv.ParseInt(f[1], 10, 64); err == nil {
				return kib << 10
			}
		}
	}
	t.Fatalf("/proc/%d/status has no field %s", c.cmd.Process.Pid, name)
	return 0
}

// descriptors returns the number of files that the balancer has open, or 0 on a system without /proc.
func descriptors(b *balancer) int {
	all, err := os.ReadDir(fmt.Sprintf("/proc/%d/fd", b.cmd.Process.Pid))
	if err != nil {
		return 0
	}
	return len(all)
}
