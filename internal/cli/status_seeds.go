package cli

import (
	"time"

	"roost"
	"roost/internal/format/human"
)

func seedProblems(s *roost.Status, now time.Time) (lines []string) {
	for _, from := range s.Members.Seeds {
		switch {
		case from.FailingSince != nil:
			lines = append(lines, line("gossip.join: %s has failed for %s: %s", from.Source, human.DurationTwoUnits(now.Sub(*from.FailingSince)), from.Problem))
		case from.Answered == nil:
			lines = append(lines, line("gossip.join: %s has not responded yet", from.Source))
		}
		for _, note := range from.Notes {
			lines = append(lines, line("gossip.join: %s: %s", from.Source, note))
		}
	}
	return lines
}
