// Package warm remembers which nodes have served which keys. From that follow the share of requests that came home, the keys of each
// node, who took whose keys, and the busiest keys.
//
// All keys are followed while they fit. Beyond that a pool follows a sample, chosen by hash, and its busiest keys. The request path
// decides only the usual case, that this key was at this node seconds ago. It queues the rest for [Tracker.Collect], which alone has
// the maps.
//
//	Observe   on the request path: sample.go, recent.go, package queue
//	Collect   several times a second: pool.go, moves.go, busiest.go
//	Report    for those who watch
//
// Guarantee: Observe and Keep take no lock, allocate nothing and never wait. Memory does not grow with keys or requests.
//
// Trap: all other methods are for one goroutine at a time. A request that finds the queue full is not counted.
package warm
