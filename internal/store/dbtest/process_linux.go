package dbtest

import (
	"bytes"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
)

// killWithParent makes a server exit when its parent process dies for any reason. The server gets
// its own process group, so that it is not woken from SIGSTOP when another of our processes exits:
// the kernel wakes process groups that it considers orphaned.
func killWithParent(cmd *exec.Cmd) {
	cmd.SysProcAttr.Setpgid = true
	cmd.SysProcAttr.Pdeathsig = syscall.SIGQUIT // PostgreSQL then stops its child processes
}

// childPIDs returns the children of a process. PostgreSQL has one per connection.
func childPIDs(pid int) []int {
	text, _ := os.ReadFile(fmt.Sprintf("/proc/%d/task/%[1]d/children", pid))
	var all []int
	for _, f := range strings.Fields(string(text)) {
		if child, err := strconv.Atoi(f); err == nil {
			all = append(all, child)
		}
	}
	return all
}

// halted reports whether all threads of a process have stopped.
func halted(pid int) bool {
	stats, _ := filepath.Glob(fmt.Sprintf("/proc/%d/task/*/stat", pid))
	for _, name := range stats {
		// The format is "pid (name) state ...", see proc(5). The name may contain any character.
		stat, _ := os.ReadFile(name)
		if i := bytes.LastIndexByte(stat, ')'); i > 0 && len(stat) > i+2 && !strings.ContainsRune("TtZX", rune(stat[i+2])) {
			return false
		}
	}
	return true
}
