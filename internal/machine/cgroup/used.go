package cgroup

import (
	"io/fs"
	"math"
	"path"
	"strconv"
	"strings"
)

// MemoryUsed returns the fraction of memory in use, from 0 to 1, for the machine or for a cgroup of
// this process, whichever is closer to its limit. The page cache counts as free. ok is false if the
// system provides no figures.
func MemoryUsed(root fs.FS) (used float64, ok bool) {
	return fullest(root, groups(root, "memory"))
}

// MemoryUsedBy is like MemoryUsed for the cgroup in dir, which is a path in root. ok is false if
// dir is not a cgroup.
func MemoryUsedBy(root fs.FS, dir string) (used float64, ok bool) {
	var dirs []string
	for ; dir != "."; dir = path.Dir(dir) {
		if _, isGroup := firstNumber(root, dir, "memory.current", "memory.usage_in_bytes"); !isGroup {
			break
		}
		dirs = append(dirs, dir)
	}
	if dirs == nil {
		return 0, false
	}
	return fullest(root, dirs)
}

func fullest(root fs.FS, dirs []string) (used float64, ok bool) {
	machine := counters(root, "proc/meminfo")
	if available, known := machine["MemAvailable:"]; known && machine["MemTotal:"] > 0 {
		used = 1 - float64(available)/float64(machine["MemTotal:"])
		ok = true
	}
	for _, dir := range dirs {
		limit := memoryLimit(root, dir)
		if limit == math.MaxInt64 {
			continue
		}
		bytes, known := firstNumber(root, dir, "memory.current", "memory.usage_in_bytes")
		stat := counters(root, dir+"/memory.stat")
		if !known || len(stat) == 0 {
			continue
		}
		// The "file" and "cache" counters are unsuitable because they include tmpfs, which cannot
		// be reclaimed. In cgroup v1, only the total_ counters include child cgroups.
		cache := max(stat["active_file"]+stat["inactive_file"], stat["total_active_file"]+stat["total_inactive_file"])
		used = max(used, float64(bytes-cache-stat["slab_reclaimable"])/float64(limit))
		ok = true
	}
	return min(max(used, 0), 1), ok
}

// firstNumber reads a number from the cgroup v2 file name, or else from the v1 file oldName.
func firstNumber(root fs.FS, dir, name, oldName string) (int64, bool) {
	if n, ok := number(root, dir, name); ok {
		return n, true
	}
	return number(root, dir, oldName)
}

// counters parses a file whose lines begin with a name and a number.
func counters(root fs.FS, file string) map[string]int64 {
	all := map[string]int64{}
	text, _ := fs.ReadFile(root, file)
	for line := range strings.Lines(string(text)) {
		if words := strings.Fields(line); len(words) >= 2 {
			if n, err := strconv.ParseInt(words[1], 10, 64); err == nil {
				all[words[0]] = n
			}
		}
	}
	return all
}
