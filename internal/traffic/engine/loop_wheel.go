package engine

import (
	"time"

	"roost/internal/core/mono"
)

// wheel is a timer wheel for the deadlines of a loop's connections. Each connection is linked into
// the slot in which it must next be checked. When a deadline is extended, the connection stays in
// its slot until that slot expires, so setting a new deadline per request is almost free.
type wheel struct {
	slots [wheelSlots]int32 // 1 + the index of each slot's first connection; 0 if empty
	start mono.Time         // when slot 0 began
	at    int64             // last slot processed
	n     int               // number of connections in the wheel
}

const (
	slotBits   = 26 // 67 ms per slot, which is how late a deadline may fire
	slotTime   = 1 << slotBits
	wheelSlots = 512 // 34 s in total; later deadlines go around again
)

func (w *wheel) slotOf(t mono.Time) int64 { return int64(t.Sub(w.start)) >> slotBits }

func (w *wheel) timeOf(slot int64) mono.Time { return w.start.Add(time.Duration(slot << slotBits)) }

// coarse is a duration, or a time since the wheel's start, rounded up to whole slots. It takes half the
// space of an int64, and has a range of nine years.
type coarse uint32

func coarsely(d time.Duration) coarse { return coarse((d + slotTime - 1) >> slotBits) }

func (t coarse) duration() time.Duration { return time.Duration(t) << slotBits }

func (l *loop) coarseNow() coarse { return coarsely(l.now.Sub(l.wheel.start)) }

// since returns the time that has passed since a result of coarseNow.
func (l *loop) since(t coarse) time.Duration { return l.now.Sub(l.wheel.timeOf(int64(t))) }

// arm schedules a call to timedOut for c after d, replacing any previous deadline. A d of 0 clears
// the deadline.
func (l *loop) arm(c *conn, d time.Duration) {
	if d <= 0 {
		c.deadline = 0
		return
	}
	c.deadline = l.now.Add(d)
	if slot := l.wheel.slotOf(c.deadline) + 1; !c.inWheel || int64(c.slot) > slot {
		l.unlink(c)
		l.link(c, slot)
	}
}

func (l *loop) link(c *conn, slot int64) {
	w := &l.wheel
	slot = min(max(slot, w.at+1), w.at+wheelSlots-1)
	head := &w.slots[slot%wheelSlots]
	c.slot = coarse(slot)
	c.inWheel = true
	c.prev = 0
	c.next = *head
	if c.next != 0 {
		l.slab.at(c.next - 1).prev = c.index + 1
	}
	*head = c.index + 1
	w.n++
}

func (l *loop) unlink(c *conn) {
	if !c.inWheel {
		return
	}
	w := &l.wheel
	if c.prev != 0 {
		l.slab.at(c.prev - 1).next = c.next
	} else {
		w.slots[c.slot%wheelSlots] = c.next
	}
	if c.next != 0 {
		l.slab.at(c.next - 1).prev = c.prev
	}
	c.prev = 0
	c.next = 0
	c.inWheel = false
	w.n--
}

// next returns when the first slot that has a connection expires, or limit if that is earlier.
func (w *wheel) next(limit mono.Time) mono.Time {
	for slot := w.at + 1; slot < w.at+wheelSlots && w.timeOf(slot) < limit; slot++ {
		if w.slots[slot%wheelSlots] != 0 {
			return w.timeOf(slot)
		}
	}
	return limit
}

// runTimers calls timedOut for each connection whose deadline has expired. Deadlines after the loop's horizon wait,
// because the event that cancels them may be pending.
func (l *loop) runTimers() {
	w := &l.wheel
	now := w.slotOf(l.horizon.at)
	if now-w.at > wheelSlots {
		w.at = now - wheelSlots // one revolution visits every slot
	}
	for w.at < now {
		w.at++
		for w.slots[w.at%wheelSlots] != 0 {
			c := l.slab.at(w.slots[w.at%wheelSlots] - 1)
			l.unlink(c)
			switch {
			case c.deadline == 0:
			case c.deadline <= l.horizon.at:
				c.deadline = 0
				l.timedOut(c)
			default:
				l.link(c, w.slotOf(c.deadline)+1)
			}
		}
	}
}
