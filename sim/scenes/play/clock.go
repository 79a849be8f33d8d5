package play

import "math"

// clock runs functions in the order of their virtual times, in seconds.
type clock struct {
	now    float64
	timers []timer // a binary heap
	added  uint64
}

type timer struct {
	at    float64
	order uint64 // breaks ties, so that runs repeat
	run   func()
}

func (t *timer) before(u *timer) bool { return t.at < u.at || (t.at == u.at && t.order < u.order) }

// nanos returns the time as Unix nanoseconds.
func (c *clock) nanos() int64 { return 1e18 + int64(math.Round(c.now*1e9)) }

func (c *clock) after(delay float64, run func()) {
	c.added++
	t := timer{c.now + delay, c.added, run}
	i := len(c.timers)
	c.timers = append(c.timers, t)
	for ; i > 0 && t.before(&c.timers[(i-1)/2]); i = (i - 1) / 2 {
		c.timers[i] = c.timers[(i-1)/2]
	}
	c.timers[i] = t
}

func (c *clock) every(first, interval float64, run func()) {
	var repeat func()
	repeat = func() {
		run()
		c.after(interval, repeat)
	}
	c.after(first, repeat)
}

// advance runs the functions that are due until a time.
func (c *clock) advance(to float64) {
	for len(c.timers) > 0 && c.timers[0].at <= to {
		t := c.pop()
		c.now = t.at
		t.run()
	}
	c.now = to
}

func (c *clock) pop() timer {
	first, last := c.timers[0], c.timers[len(c.timers)-1]
	c.timers = c.timers[:len(c.timers)-1]
	heap := c.timers
	i := 0
	for child := 1; child < len(heap); child = 2*i + 1 {
		if child+1 < len(heap) && heap[child+1].before(&heap[child]) {
			child++
		}
		if !heap[child].before(&last) {
			break
		}
		heap[i] = heap[child]
		i = child
	}
	if len(heap) > 0 {
		heap[i] = last
	}
	return first
}
