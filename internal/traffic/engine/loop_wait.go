package engine

import (
	"time"

	"roost/internal/core/mono"
)

// This file decides for how long a loop waits in the kernel, and how.

const (
	// maxWait is the longest wait of a loop that has periodic work.
	maxWait = 100 * time.Millisecond
	// maxSleep is the longest wait of a loop without connections or spare memory. Housekeeping then drops the
	// references to old snapshots.
	maxSleep = time.Minute

	// A loop is hot from hotEvents events in one heatWindow, until a window has fewer than half as
	// many. A hot loop keeps its Go processor while it waits (see kernel.Kernel). The two ways to wait
	// cost about the same at this rate.
	heatWindow = 500 * time.Millisecond
	hotEvents  = 100
)

// heat measures a loop's rate of events.
type heat struct {
	hot    bool
	events int       // in the current window
	since  mono.Time // start of the current window
}

func (h *heat) add(events int, now mono.Time) {
	if now.Sub(h.since) >= heatWindow {
		h.hot = h.hot && h.events >= hotEvents/2
		h.events = 0
		h.since = now
	}
	h.events += events
	h.hot = h.hot || h.events >= hotEvents
}

// hasPeriodicWork reports whether housekeeping or the search for strays must look at something.
// Connections between requests need only their deadlines.
func (l *loop) hasPeriodicWork() bool {
	return len(l.exchanges)+len(l.ownerDials)+len(l.waiters)+l.parked+l.throttle.waiting+len(l.memory.streams)+len(l.transfers.watched) > 0 ||
		l.memory.held.Load() > 0 || l.memory.full || l.strays.pending() || l.tenantsDue
}

// waitTime returns how long the next wait may last.
func (l *loop) waitTime() time.Duration {
	if len(l.runQueue) > 0 || l.waitersDue {
		return 0
	}
	l.wakeBy(l.throttle.nextRun())
	if len(l.waiters)+l.parked > 0 {
		l.wakeBy(l.lastHousekeeping.Add(queueCheckEvery))
	}
	switch {
	case l.heat.hot || l.hasPeriodicWork():
		l.wakeBy(l.now.Add(maxWait))
	case !l.slab.isEmpty(): // there are deadlines, or memory to release
		l.wakeBy(max(l.lastSweep.Add(sweepEvery), l.now.Add(maxWait)))
		l.wakeBy(l.wheel.next(l.wakeAt))
	default:
		l.wakeBy(l.now.Add(maxSleep))
	}
	return max(0, l.wakeAt.Sub(l.now))
}

// noteActivity reports the events of a turn, before they are handled.
func (l *loop) noteActivity(events int) {
	if !l.hasPeriodicWork() {
		l.workSince = l.now
	}
	if l.heat.hot || l.now.Sub(l.workSince) >= maxWait {
		l.noteActive()
	} else if events > 0 {
		l.engine.opts.Traffic(events)
	}
}

// noteActive calls Options.Active, at most once in maxWait.
func (l *loop) noteActive() {
	if l.now >= l.nextActive {
		l.nextActive = l.now.Add(maxWait)
		l.engine.opts.Active()
	}
}
