package cli

import (
	"fmt"
	"os"
	"runtime"
	"runtime/debug"
	"strings"

	"golang.org/x/sys/unix"
)

// releaseStartupMemory releases memory that was needed only at startup. Every package of the binary
// is initialized, whichever command runs, which leaves most of the executable resident: 15 MB, of
// which an agent needs a third. Pages that are needed again are faulted back in from the page cache
// (madvise(2), MADV_DONTNEED). lighten also makes the GC run before the heap reaches 4 MB, as an
// idle agent's does after a few minutes.
func releaseStartupMemory() {
	runtime.GOMAXPROCS(1) // there is little work, and waking a second thread costs more
	debug.SetGCPercent(25)
	debug.FreeOSMemory()
	maps, err := os.ReadFile("/proc/self/smaps") // proc(5)
	self, err2 := os.Readlink("/proc/self/exe")
	if err != nil || err2 != nil {
		return // best effort
	}
	var from, to uintptr // the current mapping; both 0 unless it is a read-only part of the executable
	for line := range strings.Lines(string(maps)) {
		var a, b uintptr
		var perms string
		if n, _ := fmt.Sscanf(line, "%x-%x %s", &a, &b, &perms); n == 3 {
			if from, to = a, b; perms[1] == 'w' || !strings.HasSuffix(line, " "+self+"\n") {
				from, to = 0, 0
			}
		}
		changed := 0 // pages modified by the dynamic linker cannot be reloaded
		if n, _ := fmt.Sscanf(line, "Anonymous: %d kB", &changed); n == 1 && changed == 0 && to > 0 {
			unix.Syscall(unix.SYS_MADVISE, from, to-from, unix.MADV_DONTNEED)
		}
	}
}
