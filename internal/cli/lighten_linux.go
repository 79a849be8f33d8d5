package cli

import (
	"fmt"
	"os"
	"runtime"
	"runtime/debug"
	"strings"

	"golang.org/x/sys/unix"
)

// lighten gives back what only starting needed. All packages of this program start, whatever runs of it, and most of its file counts
// as memory of this process from then on: 15 MB, where an agent needs a third. What is needed again is mapped again, from the page
// cache (madvise(2), MADV_DONTNEED). Garbage is collected before there are 4 MB of it, which an idle agent has after some minutes.
func lighten() {
	runtime.GOMAXPROCS(1) // it has little to do, and to wake a second thread for it costs more
	debug.SetGCPercent(25)
	debug.FreeOSMemory()
	maps, err := os.ReadFile("/proc/self/smaps") // proc(5)
	self, err2 := os.Readlink("/proc/self/exe")
	if err != nil || err2 != nil {
		return // then it stays as it is
	}
	var from, to uintptr // the mapping that lines speak of; 0 to 0 if it is not one of the file, to read or run only
	for line := range strings.Lines(string(maps)) {
		var a, b uintptr
		var perms string
		if n, _ := fmt.Sscanf(line, "%x-%x %s", &a, &b, &perms); n == 3 {
			if from, to = a, b; perms[1] == 'w' || !strings.HasSuffix(line, " "+self+"\n") {
				from, to = 0, 0
			}
		}
		changed := 0 // by the dynamic linker: that is nowhere else
		if n, _ := fmt.Sscanf(line, "Anonymous: %d kB", &changed); n == 1 && changed == 0 && to > 0 {
			unix.Syscall(unix.SYS_MADVISE, from, to-from, unix.MADV_DONTNEED)
		}
	}
}
