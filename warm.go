package roost

import "time"

// WarmFor is how long a key counts as warm on a node that served it.
const WarmFor = 10 * time.Minute

// CameHome says how many requests went to a node that had served their key within [WarmFor], and why the others did not. A key's first
// request in that time counts for neither side. The four shares add up to 1.
type CameHome struct {
	Share float64 `json:"share"`
	Busy  float64 `json:"busy"`  // the key's node was at its limit
	Gone  float64 `json:"gone"`  // it had failed, or was drained or removed
	Moved float64 `json:"moved"` // the key was given another home
	About bool    `json:"about"` // they are from a sample of the keys
}
