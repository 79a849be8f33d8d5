package cli

import (
	"os"
	"runtime/debug"

	"roost/internal/machine/cgroup"
)

// heapShare is the part of the memory at hand beyond which collections come more often: the rest is for the kernel, whose
// socket buffers count against a container too.
const heapShare = 0.75

// boundMemory keeps the heap within the memory at hand, as far as the operator has not decided it by GOMEMLIMIT. GOGC stays
// Go's: requests on the loops allocate nothing, so that collecting seldom would save them nothing, and would let what TLS
// handshakes and HTTP/2 leave behind grow to a multiple of what lives.
func boundMemory() {
	if limit := cgroup.Memory(os.DirFS("/")); limit > 0 && os.Getenv("GOMEMLIMIT") == "" {
		debug.SetMemoryLimit(int64(float64(limit) * heapShare))
	}
}
