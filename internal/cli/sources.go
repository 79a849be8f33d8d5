package cli

import (
	"fmt"
	"time"

	"roost"
	"roost/internal/format/human"
)

// unresponsiveSources reports node sources that do not respond, and entries from node sources that
// cannot be used.
func unresponsiveSources(s *roost.Status, now time.Time) (lines []string) {
	for i := range s.Pools {
		for _, from := range s.Pools[i].Sources {
			source := fmt.Sprintf("pool %s: %s", s.Pools[i].ID, from.Source)
			switch {
			case from.SilentSince == nil && from.Answered == nil:
				lines = append(lines, clean(source+" has not responded yet"))
			case from.SilentSince != nil:
				text := source + " has not responded for " + human.DurationTwoUnits(now.Sub(*from.SilentSince))
				if from.Nodes > 0 {
					text += fmt.Sprintf("; the last result, with %s, stays in use", human.Count(from.Nodes, "node"))
				}
				lines = append(lines, clean(text+": "+from.Problem))
			}
			for _, note := range from.Notes {
				lines = append(lines, clean(source+": "+note))
			}
		}
	}
	return lines
}
