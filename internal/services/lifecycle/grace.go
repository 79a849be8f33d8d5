package lifecycle

import (
	"cmp"
	"time"

	"roost/internal/core"
)

// After SIGTERM, a program has graceTime. Writing to a disk or another server renews that time, up to maxGraceTime. A service's
// StopTimeout sets a fixed time instead.

const (
	// graceTime leaves time for a start before a waiting request times out.
	graceTime    = 45 * time.Second
	maxGraceTime = 15 * time.Minute
	// writeRate is the average rate in one writeWindow, in bytes per second, below which written data counts as a heartbeat.
	writeRate   = 4 << 10
	writeWindow = 10 * time.Second
	// WriteCheckInterval is the time between two observations after SIGTERM.
	WriteCheckInterval = time.Second
	// minDiskWaits is the number of consecutive observations in which a wait for a disk counts as a write. The short waits of a
	// program that flushes its log do not.
	minDiskWaits = 3
)

// Writes describes what a program has written since the last observation, apart from its log.
type Writes struct {
	Bytes      uint64 // for disks and other servers
	AwaitsDisk bool   // a thread is in an uninterruptible wait, as during a long fsync, which writes no new bytes
}

// Grace follows the writes of a program that has got SIGTERM.
type Grace struct {
	RenewedAt int64  // when the program was last seen writing, or 0
	Window    int64  // the number of the current writeWindow
	Pending   uint64 // bytes in that window
	DiskWaits int    // consecutive observations with AwaitsDisk
}

// Observe records the writes of a program that has got SIGTERM at since.
func (g *Grace) Observe(since, now int64, w Writes) {
	if window := (now - since) / int64(writeWindow); window != g.Window {
		g.Window = window
		g.Pending = 0
	}
	g.Pending += w.Bytes
	g.DiskWaits++
	if !w.AwaitsDisk {
		g.DiskWaits = 0
	}
	if (w.Bytes > 0 && float64(g.Pending) >= writeRate*writeWindow.Seconds()) || g.DiskWaits >= minDiskWaits {
		g.RenewedAt = now
	}
}

// End returns when the program is to be killed, unless it writes more.
func (g *Grace) End(since int64, stopTimeout time.Duration) int64 {
	if stopTimeout > 0 {
		return since + int64(stopTimeout)
	}
	return min(max(g.RenewedAt, since)+int64(graceTime), since+int64(maxGraceTime))
}

// LongestStop returns the most that the stop of a service can take, including its drain.
func LongestStop(s core.Service) time.Duration {
	return max(drainTime, s.StopTimeout) + cmp.Or(s.StopTimeout, maxGraceTime)
}
