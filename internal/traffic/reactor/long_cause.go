package reactor

import "roost"

// This file derives how the access log explains the end of a long connection.

// closerOf returns the side that has closed or broken c.
func closerOf(c *conn) roost.Closer {
	switch {
	case c.toNode:
		return roost.ClosedByNode
	case c.isStream() && (c.stream.err == errCut || refusalOf(c.stream.err).Status != 0): // we reset the HTTP/2 stream
		return roost.ClosedByRoost
	}
	return roost.ClosedByClient
}

// moveCause returns why a long connection has to leave the node with the counters live. key is empty if it has none.
func moveCause(pool *roost.PoolView, live *roost.Live, key string, rekeyed bool) roost.MoveCause {
	at := refOf(pool, live)
	if at == roost.NoNode {
		return roost.MovedByRemoval
	}
	// After an upgrade the older process has only the table, without duties and verdicts.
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

// refOf returns the node of a pool that has the counters live, or NoNode.
func refOf(pool *roost.PoolView, live *roost.Live) roost.NodeRef {
	for i := range pool.Nodes {
		if pool.Nodes[i].Live == live {
			return roost.NodeRef(i)
		}
	}
	return roost.NoNode
}
