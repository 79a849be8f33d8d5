package core

import (
	"time"
)

// LoopStats holds the statistics of one event loop. Counts cover the loop's whole lifetime.
type LoopStats struct {
	Turns             int64         // batches of events processed
	LongestTurn       time.Duration // longest turn since the last reading, and so the longest wait for other events
	Connections       int64         // open client connections
	Accepted          int64
	HandedOff         int64 // connections accepted and handed to a less loaded loop
	Passed            int64 // always 0, as there is only one engine
	IdleNodeConns     int64 // idle connections to nodes
	Handshakes        int64 // completed TLS handshakes
	FailedHandshakes  int64 // TLS handshakes that failed, timed out or exceeded the limit
	PendingHandshakes int64 // TLS handshakes in progress or queued
}

// Outcomes counts the results that a pool's clients received.
type Outcomes struct {
	Served  uint64 // exchanges with a response from a node, excluding upgraded and raw connections
	Refused uint64 // exchanges and raw connections that ended without a response from a node
	Failed  uint64 // of both, those that have failed; package admin has the definition
}

// GossipStats holds gossip counters for operators.
type GossipStats struct {
	Refused        map[string]uint64 // rejected messages, by reason: key, cluster, protocol, replayed
	Dropped        uint64            // messages dropped because of a limit
	Malformed      uint64            // malformed messages that had the right key
	DuplicateNames int               // current processes that share their name with an earlier one
}

// CompressionStats holds the totals of compression since the process started.
type CompressionStats struct {
	Gzip, Zstd   uint64 // compressed responses
	Busy         uint64 // responses that were not compressed because the workers were busy
	StoredPieces uint64 // parts of compressed responses that were left as they are for the same reason
}
