package probe

import "roost/internal/core/mono"

// A lane runs a limited number of probes at once, because each needs a descriptor. A probe of a node that hangs holds its
// place for the whole timeout. Such nodes therefore have a lane of their own, where they delay only each other.
type lane struct {
	waiting queue // the schedules whose probe is not running
	running int
	width   int // the limit of running
}

// Limits for the width of a lane. The least is a small part of 1,024, the lowest common limit on descriptors. With the most,
// a lane keeps up with 8,000 nodes that hang, at the default interval and timeout.
const (
	minWidth = 128
	maxWidth = 4096
)

// widthFor returns the width of a lane in a process that may have the given number of descriptors.
func widthFor(descriptors int) int { return min(max(descriptors/16, minWidth), maxWidth) }

// nextStart returns when the lane's next probe is due, or mono.Never if it has none or is full.
func (l *lane) nextStart() mono.Time {
	if len(l.waiting) == 0 || l.running >= l.width {
		return mono.Never
	}
	return l.waiting[0].due
}

// queue is a heap of schedules, with the one that is due first at index 0.
type queue []*schedule

func (q queue) Len() int           { return len(q) }
func (q queue) Less(i, j int) bool { return q[i].due < q[j].due }

func (q queue) Swap(i, j int) {
	q[i], q[j] = q[j], q[i]
	q[i].index = i
	q[j].index = j
}

func (q *queue) Push(x any) {
	s := x.(*schedule)
	s.index = len(*q)
	*q = append(*q, s)
}

func (q *queue) Pop() any {
	last := len(*q) - 1
	s := (*q)[last]
	(*q)[last] = nil
	*q = (*q)[:last]
	return s
}
