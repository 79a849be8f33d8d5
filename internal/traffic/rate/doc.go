// Package rate enforces the rate limits of routes, on one balancer or across a cluster.
//
// Each limit has a token bucket for each client or key. A bucket is stored as the time at which it
// will be full again (the generic cell rate algorithm). A request's cost is the time that its token
// takes to refill, so taking a token is one compare-and-swap. A full bucket holds no information,
// and its slot in the table can be reused.
//
// In a cluster, each balancer keeps a whole bucket. Its [Sharer] reports the total cost of its own
// requests for the buckets that are busy, and subtracts the totals of its peers, below zero if
// necessary. No request waits for a report.
//
// All times are nanoseconds on one monotonic clock that starts at or above zero. The clocks of
// different balancers are never compared.
package rate
