package cli

import (
	"time"

	"roost/internal/core"
	"roost/internal/format/human"
)

// sessionsLeft reports the draining nodes that still have sessions.
func sessionsLeft(s *core.Status, now time.Time) (lines []string) {
	for i := range s.Pools {
		for j := range s.Pools[i].Nodes {
			n := &s.Pools[i].Nodes[j]
			if n.Sessions == 0 {
				continue
			}
			limit := "it has no deadline"
			if n.Held != nil && n.Held.Deadline != nil {
				limit = "its deadline is in " + human.DurationTwoUnits(max(n.Held.Deadline.Sub(now), 0))
			}
			lines = append(lines, line("the drain of node %s in pool %s waits for %s; %s", n.ID, s.Pools[i].ID, human.Count(n.Sessions, "session"), limit))
		}
	}
	return lines
}
