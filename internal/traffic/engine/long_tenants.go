package engine

import "roost/internal/core"

// In a pool that keeps data, a long connection is closed once its tenant has another node or address. Unlike a stray, it
// does not wait for its turn or for a pause, because each write that the old node acknowledges is lost.
//
// A node that gets another address also gets a new core.Live, so its old connections are at a node that the pool lacks.

// maxTenantChecks is the number of connections that closeMisplaced examines in one round. That takes a few milliseconds.
const maxTenantChecks = 50_000

// tenantCheck is the progress of closeMisplaced in a longList.
type tenantCheck struct {
	applies bool        // the pool has kept data since the list began
	table   core.Digest // that the connections are compared with
	left    int         // number of connections to compare; the search runs backwards, as that for strays does
}

// noteTenant makes closeMisplaced see a new long connection whose node was chosen with an older snapshot.
func (l *loop) noteTenant(node *conn, list *longList) {
	pool := l.engine.opts.Snapshot.Load().Pool(list.pool)
	if pool == nil || pool.Kind != core.KeepsData {
		return
	}
	list.tenants.applies = true
	if isMisplaced(node, pool) {
		list.tenants.left = len(list.conns)
	}
}

func isMisplaced(node *conn, pool *core.PoolView) bool {
	if node.key() == "" {
		return false
	}
	home := pool.Table.FirstHome(pool.Table.Hash.Sum([]byte(node.key())))
	return pool.Nodes[home].Live != node.live()
}

// closeMisplaced closes some of the connections whose tenants have left their node.
func (l *loop) closeMisplaced(snapshot *core.Snapshot) {
	checks := maxTenantChecks
	evictions := maxEvictions
	for i := len(l.longLists) - 1; i >= 0; i-- {
		if i >= len(l.longLists) { // the end of one connection may have ended others
			continue
		}
		list := l.longLists[i]
		check := &list.tenants
		pool := snapshot.Pool(list.pool)
		keepsData := pool != nil && pool.Kind == core.KeepsData
		check.applies = check.applies || keepsData
		if !check.applies {
			continue
		}
		isGone := !keepsData || refOf(pool, l.slab.at(list.conns[0]).live()) == core.NoNode
		switch {
		case isGone && check.left == 0:
			check.left = len(list.conns)
		case !isGone && check.table != pool.Table.Digest:
			check.table = pool.Table.Digest
			check.left = len(list.conns)
		}
		for ; checks > 0 && evictions > 0; checks-- {
			check.left = min(check.left, len(list.conns))
			if check.left == 0 {
				break
			}
			check.left--
			node := l.slab.at(list.conns[check.left])
			if (isGone || isMisplaced(node, pool)) && l.closeTenant(node) {
				evictions--
			}
		}
	}
}

// closeTenant closes a long connection, and reports whether it was still open.
func (l *loop) closeTenant(node *conn) bool {
	defer l.recoverPanic(node)
	switch t := node.tunnel; {
	case t == nil:
		l.stopResponse(node.exchange)
	case t.endingSince == 0:
		l.shutdownTunnel(t)
	default:
		return false
	}
	return true
}
