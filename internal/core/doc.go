// Package core is the model that Roost's packages share: requests, nodes, pools, tables, snapshots
// and configuration. It does no I/O, starts no goroutines and reads no clock. See docs/LEXICON.md
// for the terminology.
//
// A [Snapshot] and everything it points to are immutable once published. The exceptions are the
// counters in [Live] and [PoolLive], which are atomic and outlive snapshots.
//
// Package roost exports the types in ids.go, hash.go and status*.go through aliases, and a test
// there rejects incompatible changes to them. Everything else may change freely, as long as stored
// data and messages between balancers keep their encoding.
package core
