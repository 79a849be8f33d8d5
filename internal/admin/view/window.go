package view

import (
	"slices"
	"time"
)

// windowTicks is how far rates and shares look back. A tick is a second, unless the process was held up.
const windowTicks = 10

// clock knows when the last ticks were.
type clock struct {
	started time.Time
	tick    uint32
	times   [windowTicks + 1]time.Time
}

func newClock(now time.Time) clock {
	c := clock{started: now}
	for i := range c.times {
		c.times[i] = now
	}
	return c
}

func (c *clock) advance(now time.Time) {
	c.tick++
	c.times[c.tick%(windowTicks+1)] = now
}

// seconds is the length of the windows.
func (c *clock) seconds(now time.Time) float64 {
	return max(now.Sub(c.times[(c.tick+1)%(windowTicks+1)]).Seconds(), 1)
}

// window remembers what counters were some ticks ago. While they stand still it has no memory beyond itself.
type window[T comparable] struct {
	start T         // at its beginning
	later []mark[T] // the changes since
}

type mark[T any] struct {
	tick  uint32
	value T
}

// note is called at each tick. The window then begins length ticks ago.
func (w *window[T]) note(tick, length uint32, value T) {
	if len(w.later) > 0 && tick-w.later[0].tick >= length {
		w.start = w.later[0].value
		w.later = slices.Delete(w.later, 0, 1)
	}
	if value != w.last() {
		if w.later == nil {
			w.later = make([]mark[T], 0, length)
		}
		w.later = append(w.later, mark[T]{tick, value})
	} else if len(w.later) == 0 {
		w.later = nil
	}
}

func (w *window[T]) last() T {
	if len(w.later) == 0 {
		return w.start
	}
	return w.later[len(w.later)-1].value
}
