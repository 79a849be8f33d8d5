package cli

import (
	"time"

	"roost"
	"roost/internal/format/human"
)

// refusalWindow is how long a refused connection counts as a problem.
const refusalWindow = 5 * time.Minute

func fullListeners(s *roost.Status, now time.Time) (lines []string) {
	for i := range s.Listeners {
		l := &s.Listeners[i]
		if l.LastRefused != nil && now.Sub(*l.LastRefused) < refusalWindow {
			lines = append(lines, line("listener %s has refused %s, the last %s ago; open connections: %s, limit: %s; raise limits.connections, or the limit of open files",
				l.Name, human.Count(l.Refused, "connection"), human.DurationTwoUnits(max(0, now.Sub(*l.LastRefused))), human.Thousands(l.Connections), human.Thousands(l.ConnectionLimit)))
		}
	}
	return lines
}
