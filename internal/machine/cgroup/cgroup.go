// Package cgroup reads the memory and CPU limits that the machine and cgroups (v1 and v2) impose on
// this process.
//
// The limits of a cgroup's ancestors also apply, and a container may see its own cgroup as the
// root.
package cgroup

import (
	"fmt"
	"io/fs"
	"math"
	"path"
	"slices"
	"strconv"
	"strings"
)

// Memory returns how many bytes the process may use, or 0 if that is unknown. root is the root of
// the file system.
func Memory(root fs.FS) int64 {
	least := int64(math.MaxInt64)
	text, _ := fs.ReadFile(root, "proc/meminfo")
	for line := range strings.Lines(string(text)) {
		var kib int64
		if _, err := fmt.Sscanf(line, "MemTotal: %d kB", &kib); err == nil {
			least = kib << 10
		}
	}
	for _, dir := range groups(root, "memory") {
		least = min(least, memoryLimit(root, dir))
	}
	if least == math.MaxInt64 {
		return 0
	}
	return least
}

// MemoryOmitsSockets reports whether the limit that Memory returns does not apply to the buffers of sockets. That holds for
// a cgroup of version 1.
func MemoryOmitsSockets(root fs.FS) bool {
	least := Memory(root)
	return slices.ContainsFunc(groups(root, "memory"), func(dir string) bool {
		limit, ok := number(root, dir, "memory.limit_in_bytes")
		return ok && limit == least
	})
}

// memoryLimit returns the lowest limit of the cgroup in dir, or math.MaxInt64. That includes
// memory.high, above which the kernel throttles the processes instead of killing them.
func memoryLimit(root fs.FS, dir string) int64 {
	least := int64(math.MaxInt64)
	for _, name := range []string{"memory.max", "memory.high", "memory.limit_in_bytes"} {
		if limit, ok := number(root, dir, name); ok && limit > 0 {
			least = min(least, limit)
		}
	}
	return least
}

// CPUs returns the CPU quota of the process, such as 0.5 for half a CPU, or 0 if there is no quota.
func CPUs(root fs.FS) float64 {
	least := math.Inf(1)
	for _, dir := range groups(root, "cpu") {
		text, _ := fs.ReadFile(root, dir+"/cpu.max")
		quota, period, _ := strings.Cut(strings.TrimSpace(string(text)), " ")
		q, err1 := strconv.ParseInt(quota, 10, 64) // fails for "max"
		p, err2 := strconv.ParseInt(period, 10, 64)
		if err1 != nil || err2 != nil {
			q, _ = number(root, dir, "cpu.cfs_quota_us") // -1: no quota
			p, _ = number(root, dir, "cpu.cfs_period_us")
		}
		if q > 0 && p > 0 {
			least = min(least, float64(q)/float64(p))
		}
	}
	if math.IsInf(least, 1) {
		return 0
	}
	return least
}

// groups returns the directories of the process's cgroup and of all its ancestors in the hierarchy
// of controller.
func groups(root fs.FS, controller string) (dirs []string) {
	text, _ := fs.ReadFile(root, "proc/self/cgroup")
	for line := range strings.Lines(string(text)) {
		parts := strings.SplitN(strings.TrimSpace(line), ":", 3) // number:controllers:/path
		if len(parts) != 3 {
			continue
		}
		top := ""
		switch {
		case parts[0] == "0" && parts[1] == "": // version 2
			top = "sys/fs/cgroup"
		case strings.Contains(","+parts[1]+",", ","+controller+","):
			top = "sys/fs/cgroup/" + controller // a symlink if controllers share a hierarchy
		default:
			continue
		}
		for dir := path.Join(top, path.Clean("/"+parts[2])); ; dir = path.Dir(dir) {
			dirs = append(dirs, dir)
			if dir == top {
				break
			}
		}
	}
	return dirs
}

func number(root fs.FS, dir, name string) (n int64, ok bool) {
	text, _ := fs.ReadFile(root, dir+"/"+name)
	n, err := strconv.ParseInt(strings.TrimSpace(string(text)), 10, 64)
	return n, err == nil
}
