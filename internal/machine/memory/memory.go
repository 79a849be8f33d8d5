// Package memory returns unused memory to the operating system while the process is mostly idle.
package memory

import (
	"context"
	"runtime/debug"
	"runtime/metrics"
	"time"

	"roost/internal/machine/idle"
)

// collector decides when to release memory. Go collects garbage when the heap has doubled, and
// keeps freed memory for reuse. After a burst of TLS handshakes, the heap is several times larger
// than the connections need, and idle connections never trigger another collection. Forcing one
// reduces an idle TLS connection from 7.6 to 4.2 KiB.
type collector struct {
	seen      uint64 // total bytes allocated at the last check
	collected uint64 // total bytes allocated at the last collection
}

const (
	// quietFor is how long allocation must stay low before a collection, so that the collection
	// delays no requests.
	quietFor = time.Second
	// quietBytes is the allocation threshold for quietFor. It leaves room for the control plane's
	// own work and a few handshakes.
	quietBytes = 1 << 20
	// minGarbage is the minimum allocation since the last collection that justifies another. The
	// amount must also be at least an eighth of the live heap, whose size determines the cost of
	// marking.
	minGarbage = 4 << 20
)

// due reports whether to collect now, given the total bytes allocated and the size of the live
// heap.
func (c *collector) due(allocated, live uint64) bool {
	quiet := allocated-c.seen < quietBytes
	c.seen = allocated
	if !quiet || allocated-c.collected < max(minGarbage, live/8) {
		return false
	}
	c.collected = allocated
	return true
}

// Release collects garbage and returns free memory to the operating system whenever allocation is
// low, until ctx is done.
func Release(ctx context.Context, activity *idle.Activity) {
	heap := []metrics.Sample{{Name: "/gc/heap/allocs:bytes"}, {Name: "/gc/heap/live:bytes"}}
	var c collector
	activity.Every(ctx, quietFor, func() {
		metrics.Read(heap)
		if c.due(heap[0].Value.Uint64(), heap[1].Value.Uint64()) {
			debug.FreeOSMemory()
		}
	})
}
