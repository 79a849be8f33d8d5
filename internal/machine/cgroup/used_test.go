package cgroup_test

import (
	"testing"

	"roost/internal/machine/cgroup"
)

func TestMemoryUseIsOfFullestCgroupExcludingCache(t *testing.T) {
	files := map[string]string{"proc/meminfo": "MemTotal:  1000 kB\nMemFree:  1 kB\nMemAvailable:  750 kB\n"}
	for dir, group := range map[string][3]string{
		"free":        {"max", "900", "anon 900"},
		"roomy":       {"10000", "900", "anon 900"},
		"cached":      {"1000", "1000", "file 600\nshmem 200\nactive_file 100\ninactive_file 300\nslab_reclaimable 100"},
		"cached/unit": {"max", "10", "anon 10"},
		"throttled":   {"10000", "900", "anon 900"},
		"over":        {"1000", "1100", "anon 1100"},
	} {
		for i, name := range []string{"max", "current", "stat"} {
			files["sys/fs/cgroup/"+dir+"/memory."+name] = group[i] + "\n"
		}
	}
	for name, text := range map[string]string{"limit_in_bytes": "1000", "usage_in_bytes": "950", "stat": "inactive_file 1\ntotal_inactive_file 150\ntotal_active_file 50"} {
		files["sys/fs/cgroup/memory/old/memory."+name] = text
	}
	files["sys/fs/cgroup/throttled/memory.high"] = "1800\n"
	for dir, want := range map[string]float64{"throttled": 0.5, "free": 0.25, "roomy": 0.25, "cached": 0.5, "cached/unit": 0.5, "over": 1, "memory/old": 0.75} {
		if got, ok := cgroup.MemoryUsedBy(tree(files), "sys/fs/cgroup/"+dir); !ok || got != want {
			t.Errorf("MemoryUsedBy(%s) = %v, %v; want %v, true", dir, got, ok, want)
		}
	}
	for own, want := range map[string]float64{"": 0.25, "0::/cached/unit\n": 0.5, "4:memory:/old\n0::/\n": 0.75} {
		files["proc/self/cgroup"] = own
		if got, ok := cgroup.MemoryUsed(tree(files)); !ok || got != want {
			t.Errorf("MemoryUsed in cgroup %q = %v, %v; want %v, true", own, got, ok, want)
		}
	}
	if _, ok := cgroup.MemoryUsedBy(tree(files), "proc"); ok {
		t.Error("MemoryUsedBy succeeded for a directory that is not a cgroup")
	}
	if _, ok := cgroup.MemoryUsed(tree(nil)); ok {
		t.Error("MemoryUsed succeeded without /proc")
	}
}

func FuzzMemoryUsed(f *testing.F) {
	f.Add("MemTotal: 10 kB\nMemAvailable: 5 kB\n", "100", "90", "active_file 10\n")
	f.Fuzz(func(t *testing.T, machine, limit, current, stat string) {
		root := tree(map[string]string{"proc/meminfo": machine, "g/memory.max": limit, "g/memory.current": current, "g/memory.stat": stat})
		if used, _ := cgroup.MemoryUsedBy(root, "g"); !(used >= 0 && used <= 1) {
			t.Errorf("MemoryUsedBy = %v, want a fraction from 0 to 1", used)
		}
	})
}
