package main

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"
)

// Usage is the resource usage of processes since they started.
type Usage struct {
	Run       int64 // exact CPU time of all threads, in nanoseconds
	Switches  int64 // number of times that a thread was put on a CPU
	User, Sys int64 // clock ticks; the kernel samples this split, so only its proportion is used
	Reaped    int64 // clock ticks of children that have exited
	RSS       int64 // bytes
}

// clockTick is the unit of the times in stat files (USER_HZ).
const clockTick = 10 * time.Millisecond

// total returns the CPU time of the processes and of their exited children.
func (u Usage) total() time.Duration { return time.Duration(u.Run) + time.Duration(u.Reaped)*clockTick }

// usage sums the usage of all threads of the given processes. It misses threads that have exited,
// but no contestant ends threads under a steady load.
func usage(pids []int) (Usage, error) {
	var u Usage
	for _, pid := range pids {
		dir := filepath.Join("/proc", strconv.Itoa(pid))
		tasks, err := os.ReadDir(filepath.Join(dir, "task"))
		if err != nil {
			return u, fmt.Errorf("read the threads of process %d: %w", pid, err)
		}
		for _, task := range tasks {
			text, err := os.ReadFile(filepath.Join(dir, "task", task.Name(), "schedstat"))
			if os.IsNotExist(err) && task.Name() != strconv.Itoa(pid) {
				continue // the thread exited after the directory was read
			}
			if err != nil {
				return u, fmt.Errorf("read the run time of process %d: %w", pid, err)
			}
			run, switches, err := parseSchedstat(string(text))
			if err != nil {
				return u, err
			}
			u.Run += run
			u.Switches += switches
		}
		text, err := os.ReadFile(filepath.Join(dir, "stat"))
		if err != nil {
			return u, fmt.Errorf("read the state of process %d: %w", pid, err)
		}
		st, err := parseStat(string(text))
		if err != nil {
			return u, err
		}
		u.User += st.User
		u.Sys += st.Sys
		u.Reaped += st.Reaped
		u.RSS += st.Pages * int64(os.Getpagesize())
	}
	return u, nil
}

// mainThreadRun returns the CPU time of a process's first thread, in nanoseconds.
func mainThreadRun(pid int) (int64, error) {
	text, err := os.ReadFile(filepath.Join("/proc", strconv.Itoa(pid), "schedstat"))
	if err != nil {
		return 0, fmt.Errorf("read the run time of process %d: %w", pid, err)
	}
	run, _, err := parseSchedstat(string(text))
	return run, err
}

// memory returns the anonymous user memory of the processes in bytes, which excludes file-backed
// pages.
func memory(pids []int) (int64, error) {
	var sum int64
	for _, pid := range pids {
		n, err := rollup(pid, "Anonymous")
		if err != nil {
			return 0, err
		}
		sum += n[0]
	}
	return sum, nil
}

// footprint returns the private and the shared memory of a program's processes in bytes. Private
// memory is anonymous, and a page that forked workers share counts once. Shared memory is the
// resident pages of files, in the process that maps the most.
func footprint(pids []int) (private, shared int64, err error) {
	for _, pid := range pids {
		n, err := rollup(pid, "Pss_Anon", "Rss", "Anonymous")
		if err != nil {
			return 0, 0, err
		}
		private = private + n[0]
		shared = max(shared, n[1]-n[2])
	}
	return private, shared, nil
}

// rollup returns the named figures of a process's memory, in bytes.
func rollup(pid int, names ...string) ([]int64, error) {
	text, err := os.ReadFile(filepath.Join("/proc", strconv.Itoa(pid), "smaps_rollup"))
	if err != nil {
		return nil, fmt.Errorf("read the memory of process %d: %w", pid, err)
	}
	values := make([]int64, len(names))
	for i, name := range names {
		values[i], err = parseRollup(string(text), name)
		if err != nil {
			return nil, err
		}
	}
	return values, nil
}

// parseRollup returns one figure of a smaps_rollup file (proc_pid_smaps(5)), in bytes.
func parseRollup(text, name string) (int64, error) {
	for line := range strings.Lines(text) {
		v, ok := strings.CutPrefix(line, name+":")
		if !ok {
			continue
		}
		n, err := strconv.ParseInt(strings.TrimSpace(strings.TrimSuffix(strings.TrimSpace(v), "kB")), 10, 64)
		if err != nil {
			return 0, fmt.Errorf("%s of smaps_rollup: %w", name, err)
		}
		return n << 10, nil
	}
	return 0, fmt.Errorf("smaps_rollup has no figure %s", name)
}

// parseSchedstat returns a thread's nanoseconds on a CPU and its number of time slices, which equals
// its number of context switches.
func parseSchedstat(text string) (run, switches int64, err error) {
	fields := strings.Fields(text)
	if len(fields) != 3 {
		return 0, 0, fmt.Errorf("schedstat has %d fields instead of 3: %q", len(fields), text)
	}
	run, err = strconv.ParseInt(fields[0], 10, 64)
	if err == nil {
		switches, err = strconv.ParseInt(fields[2], 10, 64)
	}
	if err != nil {
		return 0, 0, fmt.Errorf("schedstat: %w", err)
	}
	return run, switches, nil
}

// connectionsOpened returns the number of TCP connections that all processes of the network namespace have begun.
func connectionsOpened() (int64, error) {
	text, err := os.ReadFile("/proc/net/snmp")
	if err != nil {
		return 0, fmt.Errorf("read the counters of TCP: %w", err)
	}
	return parseActiveOpens(string(text))
}

// parseActiveOpens reads an snmp file, which has a line of names and then a line of values for each protocol.
func parseActiveOpens(text string) (int64, error) {
	column := -1
	for line := range strings.Lines(text) {
		fields := strings.Fields(line)
		if column >= 0 && column < len(fields) {
			return strconv.ParseInt(fields[column], 10, 64)
		}
		column = slices.Index(fields, "ActiveOpens")
	}
	return 0, errors.New("snmp has no figure ActiveOpens")
}

// Machine holds the number of CPUs and their total times since boot, in clock ticks.
type Machine struct {
	CPUs        int
	Busy, Total int64
}

// machine reads /proc/stat.
func machine() (Machine, error) {
	text, err := os.ReadFile("/proc/stat")
	if err != nil {
		return Machine{}, fmt.Errorf("read the machine's CPU usage: %w", err)
	}
	return parseMachine(string(text))
}

// parseMachine parses the "cpu" and "cpuN" lines of a stat file (proc_stat(5)). Steal time counts
// as busy.
func parseMachine(text string) (m Machine, err error) {
	for line := range strings.Lines(text) {
		fields := strings.Fields(line)
		if len(fields) < 9 || !strings.HasPrefix(fields[0], "cpu") {
			continue
		}
		if fields[0] != "cpu" {
			m.CPUs++
			continue
		}
		for i, f := range fields[1:9] { // guest time follows, but is already included in user time
			n, err := strconv.ParseInt(f, 10, 64)
			if err != nil {
				return m, fmt.Errorf("cpu line of stat: %w", err)
			}
			m.Total += n
			if idle, wait := 3, 4; i != idle && i != wait {
				m.Busy += n
			}
		}
	}
	if m.CPUs == 0 || m.Total == 0 {
		return m, errors.New("stat has no cpu lines")
	}
	return m, nil
}

// others returns the share of the machine that unrelated processes used between m and to. ours is
// our own CPU time and wall is the elapsed time, both in nanoseconds.
func (m Machine) others(to Machine, ours, wall int64) float64 {
	if to.Total <= m.Total || wall <= 0 {
		return 0
	}
	busy := float64(to.Busy-m.Busy) / float64(to.Total-m.Total)
	return max(busy-float64(ours)/float64(wall)/float64(to.CPUs), 0)
}

// Stat holds the fields of /proc/PID/stat that the bench uses.
type Stat struct {
	Parent    int
	User, Sys int64 // clock ticks
	Reaped    int64 // clock ticks of children that have exited
	Pages     int64 // resident pages
}

// parseStat parses a stat file (proc_pid_stat(5)). The name in parentheses may contain any
// character, including parentheses.
func parseStat(text string) (Stat, error) {
	i := strings.LastIndexByte(text, ')')
	fields := strings.Fields(text[i+1:])
	if i < 0 || len(fields) < 22 {
		return Stat{}, fmt.Errorf("stat is cut short: %q", text)
	}
	var st Stat
	var err error
	number := func(field int) int64 { // numbered as in the manual; the state after the name is 3
		n, e := strconv.ParseInt(fields[field-3], 10, 64)
		if e != nil && err == nil {
			err = fmt.Errorf("stat, field %d: %w", field, e)
		}
		return n
	}
	st.Parent = int(number(4))
	st.User = number(14)
	st.Sys = number(15)
	st.Pages = number(24)
	st.Reaped = number(16) + number(17)
	return st, err
}

// tree returns a process and all its descendants.
func tree(root int) ([]int, error) {
	dirs, err := os.ReadDir("/proc")
	if err != nil {
		return nil, fmt.Errorf("list processes: %w", err)
	}
	children := map[int][]int{}
	for _, d := range dirs {
		pid, err := strconv.Atoi(d.Name())
		if err != nil {
			continue
		}
		text, err := os.ReadFile(filepath.Join("/proc", d.Name(), "stat"))
		if err != nil {
			continue // the process has exited
		}
		st, err := parseStat(string(text))
		if err != nil {
			return nil, err
		}
		children[st.Parent] = append(children[st.Parent], pid)
	}
	pids := []int{root}
	for i := 0; i < len(pids); i++ {
		pids = append(pids, children[pids[i]]...)
	}
	return pids, nil
}
