//go:build !linux

package cli

import (
	"runtime"
	"runtime/debug"
)

// releaseStartupMemory releases memory that was needed only at startup, and makes the GC run
// earlier.
func releaseStartupMemory() {
	runtime.GOMAXPROCS(1)
	debug.SetGCPercent(25)
	debug.FreeOSMemory()
}
