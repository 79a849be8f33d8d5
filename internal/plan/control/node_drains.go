package control

import (
	"time"

	"roost/internal/core"
	"roost/internal/core/mono"
	"roost/internal/plan/edits/intent"
)

// drainEnds holds the deadlines of the current drains on the monotonic clock. A hold gives its deadline
// as a time of day. Each deadline is converted once, so that a step of the clock neither ends nor prolongs a
// drain.
type drainEnds map[drainID]mono.Time

type drainID struct {
	since    core.Stamp
	deadline time.Duration
}

// of returns the deadline of h, or never if it has none.
func (d drainEnds) of(h core.Hold, now mono.Time, offset mono.Offset) mono.Time {
	cutAt, ok := h.CutAt()
	if !ok {
		return never
	}
	if end, known := d[drainID{h.Since, h.Deadline}]; known {
		return end
	}
	end := offset.FromUnixNano(cutAt)
	if end.Sub(now) > h.Deadline { // the hold seems to begin in the future, so one of the clocks is wrong
		return now.Add(h.Deadline)
	}
	return end
}

// overdueAt returns the test for deadlines that have passed at now. Any goroutine may use it.
func (w *World) overdueAt(now mono.Time) intent.Overdue {
	ends := w.drainEnds
	offset := w.offset
	return func(h core.Hold) bool { return now >= ends.of(h, now, offset) }
}

// trackDrains records the deadlines of the holds in pools, and forgets all others.
func (w *World) trackDrains(now mono.Time, pools []core.Pool) {
	ends := drainEnds{}
	w.nextDrainEnd = never
	for i := range pools {
		for j := range pools[i].Intent.Nodes {
			for _, h := range pools[i].Intent.Nodes[j].Holds {
				end := w.drainEnds.of(h, now, w.offset)
				if end == never {
					continue
				}
				ends[drainID{h.Since, h.Deadline}] = end
				if h.Kind == core.Draining {
					w.nextDrainEnd = min(w.nextDrainEnd, end)
				}
			}
		}
	}
	w.drainEnds = ends
}

// endDrains cuts the remaining connections of nodes whose drain deadline has passed.
func (w *World) endDrains(now mono.Time) {
	if now < w.nextDrainEnd {
		return
	}
	w.nextDrainEnd = never // the next successful rebuild sets it again
	w.rebuildWithSameInputs(now)
}
