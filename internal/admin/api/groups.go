package api

import "roost/internal/core"

// NodeGroups lists the groups that a node owns, across all balancers.
type NodeGroups struct {
	Pool core.PoolID `json:"pool"`
	Node core.NodeID `json:"node"`
	core.GroupCount

	Groups []NodeGroup `json:"groups" doc:"most connections first, then by key"`
	More   int         `json:"more" doc:"the number of groups that the limit has left out"`
}

// NodeGroup is one group of a node.
type NodeGroup struct {
	Key         string `json:"key" doc:"text chosen by a client, or # and the beginning of the key's hash"`
	Masked      bool   `json:"masked,omitempty" doc:"key holds only a hash or prefix, because the real key is secret, unknown or too long; it cannot be used to pin the group"`
	Connections int    `json:"connections"`
	About       bool   `json:"about,omitempty" doc:"connections is an equal part of a count that covers several small groups"`
	Sleeping    bool   `json:"sleeping" doc:"the group has no connection, and the pool still remembers it"`
}

// StartedRebalance is the response to the start of a rebalance.
type StartedRebalance struct {
	PoolMoves
	Preview *core.RebalancePreview `json:"preview,omitempty" doc:"result of a dry run: nothing was changed, and the other fields show the current state"`
}
