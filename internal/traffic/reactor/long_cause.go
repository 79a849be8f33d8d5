package reactor

import "roost"

// This file determines how the end of a long connection is explained in the access log.

// closerOf returns the side that has closed or broken c.
func closerOf(c *conn) roost.Closer {
	switch {
	case c.toNode:
		return roost.ClosedByNode
	// The proxy reset the HTTP/2 stream.
	case c.isStream() && (c.stream.err == errAborted || refusalOf(c.stream.err).Status != 0):
		return roost.ClosedByRoost
	}
	return roost.ClosedByClient
}

// moveCause returns the reason that a long connection must leave the node identified by live. key
// is empty if the connection has no key.
func moveCause(pool *roost.PoolView, live *roost.Live, key string, rekeyed bool) roost.MoveCause {
	at := refOf(pool, live)
	if at == roost.NoNode {
		return roost.MovedByRemoval
	}
	// After a binary upgrade, the old process gets only the table, without admin states or health.
	node, listed := &pool.Nodes[at], &pool.Table.Roster[at]
	switch {
	case node.Cut:
		return roost.MovedByDown
	case node.Duty == roost.DutyDown || listed.Share == 0:
		return roost.MovedByRemoval
	case pool.Liveness.IsDead(at):
		return roost.MovedByFailure
	case rekeyed:
		return roost.MovedByKeyChange
	case node.Duty == roost.DutyDraining || listed.Closed:
		return roost.MovedByDrain
	}
	if e := pool.Table.Exception(pool.Table.Hash.Sum([]byte(key))); e != nil && e.Cause == roost.Pin {
		return roost.MovedByPin
	}
	return roost.MovedByRebalance
}

// refOf returns the pool's node whose counters are live, or NoNode.
func refOf(pool *roost.PoolView, live *roost.Live) roost.NodeRef {
	for i := range pool.Nodes {
		if pool.Nodes[i].Live == live {
			return roost.NodeRef(i)
		}
	}
	return roost.NoNode
}
