package group

import (
	"fmt"
	"os"
	"slices"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"
)

// SignalProcess sends sig to the main thread of a process, or to any thread if the main thread
// blocks sig or has exited. The kernel makes the same choice for a running process. For a frozen
// process it picks an arbitrary thread, in which case a Python program never handles the signal.
func SignalProcess(pid int, sig unix.Signal) error {
	if p, err := readProcess(pid); err != nil || p.state == 'Z' || inMask(pid, sig, "SigBlk") {
		return unix.Kill(pid, sig)
	}
	return unix.Tgkill(pid, pid, sig)
}

// inMask reports whether a signal is in one of the named masks of a process's main thread
// (proc_pid_status(5)).
func inMask(pid int, sig unix.Signal, masks ...string) bool {
	text, _ := os.ReadFile(fmt.Sprintf("/proc/%d/status", pid))
	for line := range strings.Lines(string(text)) {
		name, value, _ := strings.Cut(line, ":")
		if slices.Contains(masks, name) {
			if mask, err := strconv.ParseUint(strings.TrimSpace(value), 16, 64); err == nil && mask>>(sig-1)&1 != 0 {
				return true
			}
		}
	}
	return false
}

// Discards reports whether a signal is certain to have no effect on a container, given its
// init process. An init with children may wait for signals without a handler, as tini does.
func Discards(init int, sig unix.Signal) bool {
	all, err := readProcesses()
	return err == nil && !inMask(init, sig, "SigCgt", "SigBlk") && !slices.ContainsFunc(all, func(p process) bool { return p.parent == init })
}
