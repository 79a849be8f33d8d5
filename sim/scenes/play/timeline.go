package play

import (
	"fmt"
	"strings"
)

const logEvery = 5

func (w *world) logf(format string, args ...any) {
	if w.timeline != nil {
		fmt.Fprintf(w.timeline, "%7.2f %s\n", w.now, fmt.Sprintf(format, args...))
	}
}

// logNodes logs the calls that have arrived at each node and those that are there now, and the tries that
// have failed by their status.
func (w *world) logNodes() {
	var line strings.Builder
	for _, n := range w.listed {
		present := 0
		if p := n.process; p != nil {
			present = p.running + len(p.waiting)
		}
		fmt.Fprintf(&line, " n%d %d/%d", n.number, n.arrived, present)
		n.arrived = 0
	}
	failed := map[string]int{}
	for _, t := range w.tries {
		if t.ended && t.endedAt > w.now-logEvery && t.status != statusOK && t.counts() {
			failed[statusName(t.status)]++
		}
	}
	if len(failed) > 0 {
		fmt.Fprintf(&line, "; failed %s", strings.TrimPrefix(fmt.Sprint(failed), "map"))
	}
	w.logf("arrived/present:%s", &line)
}

func statusName(status int) string {
	switch status {
	case statusLeft:
		return "gave-up"
	case statusBroken:
		return "closed"
	}
	return fmt.Sprint(status)
}
