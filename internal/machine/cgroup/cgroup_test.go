package cgroup_test

import (
	"testing"
	"testing/fstest"

	"roost/internal/machine/cgroup"
)

func tree(files map[string]string) fstest.MapFS {
	root := fstest.MapFS{}
	for file, text := range files {
		root[file] = &fstest.MapFile{Data: []byte(text)}
	}
	return root
}

func TestMemoryIsMinimumOfHostAndCgroupLimits(t *testing.T) {
	const machine = "MemTotal:       2000000 kB\nMemFree:         100 kB\n"
	for name, x := range map[string]struct {
		files map[string]string
		want  int64
	}{
		"not Linux":   {nil, 0},
		"no groups":   {map[string]string{"proc/meminfo": machine}, 2_048_000_000},
		"a container": {map[string]string{"proc/meminfo": machine, "proc/self/cgroup": "0::/\n", "sys/fs/cgroup/memory.max": "134217728\n"}, 128 << 20},
		"memory.high": {map[string]string{"proc/meminfo": machine, "proc/self/cgroup": "0::/\n", "sys/fs/cgroup/memory.max": "max\n",
			"sys/fs/cgroup/memory.high": "1000000\n"}, 1_000_000},
		"memory.high above memory.max": {map[string]string{"proc/meminfo": machine, "proc/self/cgroup": "0::/\n", "sys/fs/cgroup/memory.max": "1000000\n",
			"sys/fs/cgroup/memory.high": "2000000\n"}, 1_000_000},
		"a unit below a slice": {map[string]string{"proc/meminfo": machine, "proc/self/cgroup": "0::/system.slice/roost.service\n",
			"sys/fs/cgroup/system.slice/roost.service/memory.max": "max\n", "sys/fs/cgroup/system.slice/memory.max": "1000000\n"}, 1_000_000},
		"a container that sees the path outside": {map[string]string{"proc/meminfo": machine, "proc/self/cgroup": "0::/docker/1f\n",
			"sys/fs/cgroup/memory.max": "1000000\n"}, 1_000_000},
		"outside its own root":            {map[string]string{"proc/meminfo": machine, "proc/self/cgroup": "0::/../other\n", "sys/fs/cgroup/memory.max": "1000000\n"}, 1_000_000},
		"a limit above the host's memory": {map[string]string{"proc/meminfo": machine, "proc/self/cgroup": "0::/x\n", "sys/fs/cgroup/x/memory.max": "9000000000000\n"}, 2_048_000_000},
		"version 1": {map[string]string{"proc/meminfo": machine, "proc/self/cgroup": "11:cpu,cpuacct:/docker/1f\n5:memory:/docker/1f\n1:name=systemd:/docker/1f\n",
			"sys/fs/cgroup/memory/docker/1f/memory.limit_in_bytes": "268435456\n", "sys/fs/cgroup/memory/memory.limit_in_bytes": "9223372036854771712\n"}, 256 << 20},
		"version 1 in a container": {map[string]string{"proc/meminfo": machine, "proc/self/cgroup": "5:memory:/docker/1f\n0::/system.slice/docker.service\n",
			"sys/fs/cgroup/memory/memory.limit_in_bytes": "268435456\n"}, 256 << 20},
		"version 1 without a limit": {map[string]string{"proc/meminfo": machine, "proc/self/cgroup": "5:memory:/x\n",
			"sys/fs/cgroup/memory/x/memory.limit_in_bytes": "9223372036854771712\n"}, 2_048_000_000},
	} {
		if got := cgroup.Memory(tree(x.files)); got != x.want {
			t.Errorf("%s: Memory = %d, want %d", name, got, x.want)
		}
		want := name == "version 1" || name == "version 1 in a container"
		if got := cgroup.MemoryOmitsSockets(tree(x.files)); got != want {
			t.Errorf("%s: MemoryOmitsSockets = %v, want %v", name, got, want)
		}
	}
}

func TestCPUsIsSmallestQuota(t *testing.T) {
	for name, x := range map[string]struct {
		files map[string]string
		want  float64
	}{
		"not Linux":  {nil, 0},
		"no quota":   {map[string]string{"proc/self/cgroup": "0::/\n", "sys/fs/cgroup/cpu.max": "max 100000\n"}, 0},
		"half a CPU": {map[string]string{"proc/self/cgroup": "0::/\n", "sys/fs/cgroup/cpu.max": "50000 100000\n"}, 0.5},
		"the slice's quota": {map[string]string{"proc/self/cgroup": "0::/a/b\n", "sys/fs/cgroup/a/b/cpu.max": "400000 100000\n",
			"sys/fs/cgroup/a/cpu.max": "150000 100000\n"}, 1.5},
		"version 1": {map[string]string{"proc/self/cgroup": "4:cpu,cpuacct:/docker/1f\n", "sys/fs/cgroup/cpu/cpu.cfs_quota_us": "100000\n",
			"sys/fs/cgroup/cpu/cpu.cfs_period_us": "100000\n"}, 1},
		"version 1 without a quota": {map[string]string{"proc/self/cgroup": "4:cpu,cpuacct:/\n", "sys/fs/cgroup/cpu/cpu.cfs_quota_us": "-1\n",
			"sys/fs/cgroup/cpu/cpu.cfs_period_us": "100000\n"}, 0},
	} {
		if got := cgroup.CPUs(tree(x.files)); got != x.want {
			t.Errorf("%s: CPUs = %v, want %v", name, got, x.want)
		}
	}
}
