package dns

import (
	"maps"
	"time"

	"roost/internal/discover/nodelist"
)

const (
	// sampleSize is the number of records that Route 53 returns from a larger set. It picks them
	// anew for each response.
	sampleSize = 8
	// sampleMemory is how long an address in such a set is kept after the last response that
	// included it.
	sampleMemory = 15 * time.Minute
)

// sample detects responses that are a changing subset of a larger set, and reassembles the set. The
// sign is an address that disappears and returns while every response has sampleSize entries.
// Replaced nodes do not return.
type sample struct {
	seen    map[string]seenEntry // by address
	last    time.Time            // time of the previous response
	changes bool
}

type seenEntry struct {
	nodelist.Entry
	at time.Time
}

// complete returns the entries of a response, plus those that it probably omitted.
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
		s.changes = s.changes || (known && before.at.Before(s.last))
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
