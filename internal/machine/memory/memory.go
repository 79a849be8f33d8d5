// Package memory measures the memory in use, and returns unused memory to the operating system while
// the process is mostly idle.
package memory

import (
	"context"
	"runtime/debug"
	"runtime/metrics"
	"sync/atomic"
	"time"

	"roost/internal/machine/idle"
)

// InUse returns the bytes that the Go runtime holds, without garbage and free pages. The figure for
// heap objects dates from the last collection; the rest, including stacks, is current.
func InUse() int64 {
	m := []metrics.Sample{{Name: "/memory/classes/total:bytes"}, {Name: "/gc/heap/live:bytes"},
		{Name: "/memory/classes/heap/objects:bytes"}, {Name: "/memory/classes/heap/free:bytes"}, {Name: "/memory/classes/heap/released:bytes"}}
	metrics.Read(m)
	return int64(m[0].Value.Uint64() + m[1].Value.Uint64() - m[2].Value.Uint64() - m[3].Value.Uint64() - m[4].Value.Uint64())
}

// collector decides when to release memory. Go collects garbage when the heap has doubled, and
// keeps freed memory for reuse. After a burst of TLS handshakes, the heap is several times larger
// than the connections need, and idle connections never trigger another collection. Forcing one
// reduces an idle TLS connection from 7.6 to 4.2 KiB.
type collector struct {
	seen      uint64 // total bytes allocated at the last check
	collected uint64 // total bytes allocated at the last collection
	freed     uint64 // total bytes reported as freed at the last collection
	postponed bool   // a collection waits for allocation to pause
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
	// minFreed is the corresponding minimum for memory that was reported as freed, and must be at
	// least a 64th of the live heap. It is lower because reports omit much of the garbage, such as
	// the buffers of dropped exchanges and TLS connections.
	minFreed = 256 << 10
)

// due reports whether to collect now, given the total bytes allocated, the total bytes reported as
// freed, and the size of the live heap.
func (c *collector) due(allocated, freed, live uint64) bool {
	quiet := allocated-c.seen < quietBytes
	c.seen = allocated
	worthwhile := allocated-c.collected >= max(minGarbage, live/8) || freed-c.freed >= max(minFreed, live/64)
	c.postponed = worthwhile && !quiet
	if !quiet || !worthwhile {
		return false
	}
	c.collected = allocated
	c.freed = freed
	return true
}

// Releaser returns free memory to the operating system. It is safe for concurrent use.
type Releaser struct {
	activity  *idle.Activity
	freed     atomic.Uint64
	muchFreed chan struct{}
}

// NewReleaser returns a Releaser that checks less often while the process is idle.
func NewReleaser(activity *idle.Activity) *Releaser {
	return &Releaser{activity: activity, muchFreed: make(chan struct{}, 1)}
}

// NoteFreed reports that long-lived memory has become garbage. Go would not notice that before the
// next collection, and a process that allocates nothing rarely collects.
func (r *Releaser) NoteFreed(bytes int) {
	r.freed.Add(uint64(bytes))
	if bytes >= minFreed/4 { // each event loop reports only its own share
		select {
		case r.muchFreed <- struct{}{}:
		default:
		}
	}
}

// Run collects garbage and releases memory whenever allocation is low, until ctx is done.
func (r *Releaser) Run(ctx context.Context) {
	heap := []metrics.Sample{{Name: "/gc/heap/allocs:bytes"}, {Name: "/gc/heap/live:bytes"}}
	var c collector
	tick := r.activity.NewTimer(quietFor)
	defer tick.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-r.muchFreed:
			tick.Wake()
		case <-tick.C:
			metrics.Read(heap)
			if c.due(heap[0].Value.Uint64(), r.freed.Load(), heap[1].Value.Uint64()) {
				debug.FreeOSMemory()
			}
			tick.Next(c.postponed)
		}
	}
}
