package warm

import "roost"

// Counts are a pool's requests with a key since the start, by what they met. They only grow. Long connections count when they begin.
type Counts struct {
	Home  float64 // their node had served the key
	Busy  float64 // it had not, for the reasons of [roost.CameHome]
	Gone  float64
	Moved float64
	First float64 // no node had

	Sampled bool // only some keys are followed now, so all numbers are estimates
}

// Report says where the keys of a pool are.
type Report struct {
	Keys    float64
	Nodes   []NodeKeys // by NodeRef
	Busiest []BusyKey  // the busiest first
	Moves   []Move     // of the last hour, the latest first
}

// NodeKeys are the keys of one node.
type NodeKeys struct {
	Warm      float64
	MovedHere float64 // of those, in the last hour
	Left      float64 // moved away in the last hour, or lost because the node is unhealthy
}

// BusyKey is one of the busiest keys of about the last ten seconds.
type BusyKey struct {
	Hash    roost.KeyHash
	Name    string // any bytes
	Cut     bool   // Name is only its beginning
	Secret  bool   // it is from a cookie or from credentials
	Rate    float64
	Busy    float64 // its share of the time that the pool's nodes worked
	Sampled bool
}

// Cause is why keys moved.
type Cause string

const (
	Failed   Cause = "failed"
	Drained  Cause = "drained"
	Removed  Cause = "removed"
	Returned Cause = "returned"
	Pinned   Cause = "pinned"
	Placed   Cause = "placed" // by a new table: a node joined, a weight changed, a pin was lifted
)

// Move is keys that changed their node for one cause. A key is added with its first request at the new node.
type Move struct {
	First, Last int64 // Unix nanoseconds
	Cause       Cause
	Node        roost.NodeID // that failed, was drained or removed, or returned
	Keys        float64
	From, To    []Share // the largest first
}

// Share is a node's part of a Move.
type Share struct {
	Node roost.NodeID
	Keys float64
}
