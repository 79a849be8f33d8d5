package group

import (
	"fmt"
	"os"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"syscall"
)

// Counters holds the last values of counters that come and go, such as those of processes. The zero value is empty.
type Counters[K comparable] struct{ last map[K]uint64 }

// Advance stores the current values, and returns the sum of their growth.
func (c *Counters[K]) Advance(current map[K]uint64) (growth uint64) {
	for key, value := range current {
		growth += value - min(c.last[key], value)
	}
	c.last = current
	return growth
}

// Meter measures what processes write, apart from their logs. A log is a file that was open for appending, or
// as standard output or error, when the Meter was created.
type Meter struct {
	logs                  map[uint64]string // a link in /proc to each log, by its inode
	logged                Counters[uint64]
	passed, calls, stored Counters[int]
}

// NewMeter starts measuring.
func NewMeter(pids []int) *Meter {
	m := &Meter{logs: map[uint64]string{}}
	for _, pid := range pids {
		entries, _ := os.ReadDir(fmt.Sprintf("/proc/%d/fd", pid))
		for _, e := range entries {
			link := fmt.Sprintf("/proc/%d/fd/%s", pid, e.Name())
			var file syscall.Stat_t
			if syscall.Stat(link, &file) != nil || file.Mode&syscall.S_IFMT != syscall.S_IFREG {
				continue
			}
			var position, flags int64
			info, _ := os.ReadFile(fmt.Sprintf("/proc/%d/fdinfo/%s", pid, e.Name()))
			fmt.Sscanf(string(info), "pos: %d\nflags: %o", &position, &flags)
			if flags&syscall.O_APPEND != 0 || e.Name() == "1" || e.Name() == "2" {
				m.logs[file.Ino] = link
			}
		}
	}
	m.Read(pids, 0)
	return m
}

// maxWaste is the most by which the whole pages for one call of write(2) exceed its data.
const maxWaste = 8 << 10

// Read returns the bytes that the processes have written since the last call, and whether one of them waits for a disk. unsaved
// is the number of bytes that have gone to their clients and their output meanwhile.
func (m *Meter) Read(pids []int, unsaved uint64) (written uint64, awaitsDisk bool) {
	passed, calls, stored, sizes := map[int]uint64{}, map[int]uint64{}, map[int]uint64{}, map[uint64]uint64{}
	for _, pid := range pids {
		passed[pid], calls[pid], stored[pid] = writesOf(pid)
	}
	for inode, link := range m.logs {
		if file := new(syscall.Stat_t); syscall.Stat(link, file) == nil && file.Ino == inode {
			sizes[inode] = uint64(file.Size)
		}
	}
	logged := int64(m.logged.Advance(sizes))
	toAnywhere := int64(m.passed.Advance(passed) - unsaved)
	toDisk := int64(m.stored.Advance(stored) - maxWaste*m.calls.Advance(calls)) // includes mmap and asynchronous I/O
	return uint64(max(toAnywhere, toDisk, logged) - logged), slices.ContainsFunc(pids, hasUninterruptibleThread)
}

// cgroupWrites matches the bytes written to one device in io.stat. It is read-only.
var cgroupWrites = regexp.MustCompile(`\bwbytes=(\d+)`)

// writesOf returns the bytes that a process has passed to write(2), its calls, and the bytes that it has caused to be stored (proc_pid_io(5)).
// For the container of another user, only the stored bytes of its cgroup are readable.
func writesOf(pid int) (passed, calls, stored uint64) {
	text, err := os.ReadFile(fmt.Sprintf("/proc/%d/io", pid))
	if os.IsPermission(err) {
		dir, _ := dirOf("/", strconv.Itoa(pid), Unified)
		text, _ = os.ReadFile(dir + "/io.stat")
		return 0, 0, sumCgroupWrites(string(text))
	}
	var other uint64
	fmt.Sscanf(string(text), "rchar: %d\nwchar: %d\nsyscr: %d\nsyscw: %d\nread_bytes: %d\nwrite_bytes: %d", &other, &passed, &other, &calls, &other, &stored)
	return passed, calls, stored
}

func sumCgroupWrites(stat string) (sum uint64) {
	for _, match := range cgroupWrites.FindAllStringSubmatch(stat, -1) {
		n, _ := strconv.ParseUint(match[1], 10, 64)
		sum += n
	}
	return sum
}

func hasUninterruptibleThread(pid int) bool { return strings.Contains(threadStates(pid), "D") }
