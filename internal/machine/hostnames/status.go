package hostnames

import (
	"time"

	"roost/internal/core"
)

// reportFor is how long a failed query is reported. The name of a removed node is never queried
// again, so its failure must expire.
const reportFor = time.Minute

// Describe sets s.Resolver if any name keeps its addresses because its last query has failed.
func (r *Resolver) Describe(s *core.Status) {
	r.mu.Lock()
	defer r.mu.Unlock()
	var first *name
	failing := 0
	for _, n := range r.names {
		if n.err == nil || !n.isUsable() || time.Since(n.answeredAt) >= reportFor {
			continue
		}
		failing++
		if first == nil || n.failingSince.Before(first.failingSince) {
			first = n
		}
	}
	if first != nil {
		s.Resolver = &core.ResolverStatus{Names: failing, FailingSince: first.failingSince, Error: first.err.Error()}
	}
}
