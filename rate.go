package roost

import "time"

// MaxRates is the maximum number of rate limits on one route.
const MaxRates = 8

// Rate limits the requests of each client or key on a route, across all balancers of a cluster.
type Rate struct {
	Count int // requests allowed in each period of length Per
	Per   time.Duration
	Burst int  // requests that may arrive at once
	ByKey bool // count by key; requests without a key count by client

	Cost time.Duration // Per divided by Count
	// ID identifies the limit's buckets across reloads and balancers. It is derived from the other
	// fields and from the route's match.
	ID uint64
}

// RateStatus describes the table in which a balancer counts requests for its rate limits.
type RateStatus struct {
	Uncounted uint64     `json:"uncounted"`           // checks that passed because the table had no room
	LastFull  *time.Time `json:"last_full,omitempty"` // when the last of those happened
	Unshared  uint64     `json:"unshared"`            // updates not exchanged with peers because too many buckets were busy
}
