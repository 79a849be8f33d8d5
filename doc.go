// Package roost defines the types shared by all packages of the project: requests, nodes, pools,
// tables, snapshots and configuration.
//
// The package does no I/O, starts no goroutines and reads no clock. See docs/LEXICON.md for the
// terminology.
//
// A [Snapshot] and everything it points to are immutable once published. The exceptions are the
// counters in [Live] and [PoolLive], which are atomic and outlive snapshots.
package roost
