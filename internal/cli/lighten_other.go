//go:build !linux

package cli

import (
	"runtime"
	"runtime/debug"
)

// lighten gives back what only starting needed, and has garbage collected early.
func lighten() {
	runtime.GOMAXPROCS(1)
	debug.SetGCPercent(25)
	debug.FreeOSMemory()
}
