// Package pick chooses the node for an attempt, and records how the attempt has ended.
//
// Every successful call to [Begin] must be matched by exactly one call to [Finish] or [Release]. The package does
// not lock or block, and allocates only the few times that a pool's memory grows.
//
// Start with choose.go, which leads to one file for each kind of pool: cache.go, session.go, conversation.go, room.go
// and data.go, or max_nodes.go for a cache that limits its keys. Each begins with its rule. [core.NodeUses] states what
// a node may be used for, and limit.go has the two limits on its load.
//
// The packages below this one make the other decisions about an attempt. Package retry decides whether there is another
// one, admit which queued request gets a free slot, and sticky reads and writes the cookies that name a session's node.
package pick
