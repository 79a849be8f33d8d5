package dns

import (
	"maps"
	"time"

	"roost/internal/discover/nodelist"
)

const (
	// sampleSize is how many records Route 53 returns of a larger set, chosen anew for each answer.
	sampleSize = 8
	// sampleMemory is how long an address of such a set stays after the last answer that had it.
	sampleMemory = 15 * time.Minute
)

// sample recognizes answers that hold a changing part of a larger set, and puts the set together. The sign is an address that goes
// and returns while all answers have sampleSize entries. Nodes that are replaced do not return.
type sample struct {
	seen    map[string]seenEntry // by address
	last    time.Time            // of the answer before
	changes bool
}

type seenEntry struct {
	nodelist.Entry
	at time.Time
}

// complete returns the entries of an answer, and those that it probably has left out.
func (s *sample) complete(entries []nodelist.Entry, now time.Time) []nodelist.Entry {
	if len(entries) != sampleSize {
		*s = sample{}
		return entries
	}
	if s.seen == nil {
		s.seen = map[string]seenEntry{}
	}
	maps.DeleteFunc(s.seen, func(_ string, e seenEntry) bool { return now.Sub(e.at) > sampleMemory })
	for _, e := range entries {
		before, known := s.seen[e.Address]
		s.changes = s.changes || known && before.at.Before(s.last)
		s.seen[e.Address] = seenEntry{e, now}
	}
	s.last = now
	s.changes = s.changes && len(s.seen) > sampleSize
	for _, e := range s.seen {
		if s.changes && e.at.Before(now) {
			entries = append(entries, e.Entry)
		}
	}
	return entries
}
