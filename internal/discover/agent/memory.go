package agent

import (
	"context"
	"errors"
	"fmt"
	"math"
	"os"
	"path/filepath"
	"runtime"
	"strconv"
	"strings"
	"time"

	"roost/internal/core"
	"roost/internal/machine/cgroup"
)

const (
	memoryEvery = 2 * time.Second
	// memoryStep is the smallest change that is reported, because each report is gossiped to all
	// members. It is one percentage point, less a margin for rounding.
	memoryStep = 0.0099
	// memoryFailures is the number of consecutive failed readings after which the last report is
	// withdrawn. A single reading may fail because the file is being written.
	memoryFailures = 3
	maxMemoryFile  = 64 // bytes
)

// Gauge returns the fraction of their memory that the nodes use, from 0 to 1.
type Gauge func() (float64, error)

// NewGauge returns a Gauge that reads from "auto" (this machine or container), a cgroup directory,
// or a file that holds a number. It returns nil for "off", and for "auto" on systems other than
// Linux.
func NewGauge(from string) Gauge {
	switch {
	case from == "off", from == "auto" && runtime.GOOS != "linux":
		return nil
	case from == "auto":
		return machineMemory
	}
	return func() (float64, error) { return memoryAt(from) }
}

func machineMemory() (float64, error) {
	if used, ok := cgroup.MemoryUsed(os.DirFS("/")); ok {
		return used, nil
	}
	return 0, errors.New("memory usage not found in /proc/meminfo")
}

func memoryAt(path string) (float64, error) {
	path, err := filepath.Abs(path)
	if err != nil {
		return 0, err
	}
	switch info, err := os.Stat(path); {
	case err != nil:
		return 0, err
	case info.IsDir():
		if used, ok := cgroup.MemoryUsedBy(os.DirFS("/"), path[1:]); ok {
			return used, nil
		}
		return 0, fmt.Errorf("%s is not a cgroup with memory accounting", path)
	case info.Mode().IsRegular() && info.Size() <= maxMemoryFile:
		text, err := os.ReadFile(path)
		if err != nil {
			return 0, err
		}
		if used, err := strconv.ParseFloat(strings.TrimSpace(string(text)), 64); err == nil && used >= 0 && used <= 1 {
			return used, nil
		}
	}
	return 0, fmt.Errorf("%s is not a file with a number from 0 to 1, such as 0.85", path)
}

// reportMemory reports the nodes' memory usage until ctx is done. If the usage is unknown, it sends
// an empty report, which replaces any from the previous process.
func reportMemory(ctx context.Context, o *Options, publish func([]core.MemoryReport) error) {
	const unknown = -1.0
	published := unknown
	report := func(used float64) {
		reports := []core.MemoryReport{}
		if published = used; used != unknown {
			for _, n := range o.Nodes {
				reports = append(reports, core.MemoryReport{Pool: o.Pool, Node: n.ID, Used: math.Round(used*1000) / 1000})
			}
		}
		if err := publish(reports); err != nil {
			o.Log.Error("failed to publish memory usage", "error", err)
		}
	}
	if o.Memory == nil || len(o.Nodes) == 0 {
		report(unknown)
		return
	}
	ticker := time.NewTicker(memoryEvery)
	defer ticker.Stop()
	for failures := memoryFailures - 1; ; { // at startup there is no report to preserve
		if used, err := o.Memory(); err != nil {
			failures++
			if failures == memoryFailures {
				o.Log.Warn("failed to read memory usage", "error", err)
				report(unknown)
			}
		} else if failures = 0; math.Abs(used-published) >= memoryStep {
			report(used)
		}
		select {
		case <-ctx.Done():
			return
		case <-ticker.C:
		}
	}
}
