// Package hitrate tracks which nodes have served which keys. From this it derives the share of
// requests that reached a node where their key was warm, the keys on each node, the movement of
// keys between nodes, and the busiest and the failing keys.
//
// All keys are tracked while they fit in a fixed budget. Beyond that, a pool tracks a sample chosen
// by hash, plus its busiest keys. The request path handles only the common case, in which the same
// node served the key seconds ago. It queues all other cases for [Tracker.Collect], which owns the
// maps.
//
//	Observe  runs on the request path     sample.go, recent.go, package mpsc
//	Collect  runs several times a second  pool.go, moves.go, busiest.go, failing.go
//	Report   runs on demand               report.go
//
// Observe and Keep do not lock, allocate or block. If the queue is full, the request is not
// counted. All other methods must be called from one goroutine at a time. Memory use does not grow
// with the number of keys or requests.
package hitrate
