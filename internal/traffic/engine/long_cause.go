package engine

import "roost/internal/core"

// This file determines how the end of a long connection is explained in the access log.

// closerOf returns the side that has closed or broken c.
func closerOf(c *conn) core.Closer {
	switch {
	case c.toNode:
		return core.ClosedByNode
	// The proxy reset the HTTP/2 stream.
	case c.isStream() && (c.stream.err == errAborted || refusalOf(c.stream.err).Status != 0):
		return core.ClosedByRoost
	}
	return core.ClosedByClient
}

// moveCause returns the reason that a long connection must leave the node identified by live. key
// is empty if the connection has no key.
func moveCause(pool *core.PoolView, live *core.Live, key string, rekeyed bool) core.MoveCause {
	at := refOf(pool, live)
	if at == core.NoNode {
		return core.MovedByRemoval
	}
	// After a binary upgrade, the old process gets only the table, without admin states or health.
	node := &pool.Nodes[at]
	listed := &pool.Table.Roster[at]
	switch {
	case node.Barred:
		return core.MovedByFailure
	case node.Cut:
		return core.MovedByDown
	case node.AdminState == core.AdminDown || listed.Weight == 0:
		return core.MovedByRemoval
	case pool.Liveness.IsDead(at):
		return core.MovedByFailure
	case rekeyed:
		return core.MovedByKeyChange
	case node.AdminState == core.AdminDraining || listed.Closed:
		return core.MovedByDrain
	}
	if e := pool.Table.Exception(pool.Table.Hash.Sum([]byte(key))); e != nil && e.Cause == core.Pin {
		return core.MovedByPin
	}
	return core.MovedByRebalance
}

// refOf returns the pool's node whose counters are live, or NoNode.
func refOf(pool *core.PoolView, live *core.Live) core.NodeRef {
	for i := range pool.Nodes {
		if pool.Nodes[i].Live == live {
			return core.NodeRef(i)
		}
	}
	return core.NoNode
}
