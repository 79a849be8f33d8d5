package engine

import "roost/internal/core"

// In a pool that keeps data, a long connection is closed once its tenant has another node or address. Unlike a stray, it
// does not wait for its turn or for a pause, because each write that the old node acknowledges is lost. The connection
// of a held tenant does wait for a pause, because its data is copied only afterwards.
//
// A node that gets another address also gets a new core.Live, so its old connections are at a node that the pool lacks.

// maxTenantChecks is the number of connections that closeMisplaced examines in one round. That takes a few milliseconds.
const maxTenantChecks = 50_000

// tenantCheck is the progress of closeMisplaced in a longList.
type tenantCheck struct {
	applies bool             // the pool has kept data since the list began
	table   core.Digest      // that the connections are compared with
	list    *core.TenantList // likewise
	left    int              // number of connections to compare; the search runs backwards, as that for strays does
}

// noteTenant makes closeMisplaced see a new long connection whose node was chosen with an older snapshot.
func (l *loop) noteTenant(node *conn, list *longList) {
	pool := l.engine.opts.Snapshot.Load().Pool(list.pool)
	if pool == nil || pool.Kind != core.KeepsData {
		return
	}
	list.tenants.applies = true
	if fateOf(pool, []byte(node.key()), node.live()) != tenantStays {
		list.tenants.left = len(list.conns)
		l.tenantsDue = true
	}
}

// tenantFate is what becomes of a tenant's connection or response.
type tenantFate uint8

const (
	tenantStays tenantFate = iota
	tenantIsHeld
	tenantHasLeft
)

// fateOf returns the fate of a connection with a key, which may be empty, at a node of a pool that keeps data.
func fateOf(pool *core.PoolView, key []byte, at *core.Live) tenantFate {
	d := pool.Live.Tenants.Load()
	if len(key) == 0 {
		return tenantStays
	}
	switch t := pool.FindTenant(d, key, pool.Table.Hash.Sum(key)); {
	case t.Obstacle == core.TenantHeld:
		return tenantIsHeld
	case d != nil && d.IsUnread:
		return tenantStays
	case t.Obstacle != core.NoObstacle, t.Node == core.NoNode, pool.Nodes[t.Node].Live != at:
		return tenantHasLeft
	}
	return tenantStays
}

// closeMisplaced closes some of the connections whose tenants have left their node.
func (l *loop) closeMisplaced(snapshot *core.Snapshot) {
	l.tenantsDue = false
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
		case !isGone && (check.table != pool.Table.Digest || check.list != pool.Live.Tenants.Load()):
			check.table = pool.Table.Digest
			check.list = pool.Live.Tenants.Load()
			check.left = len(list.conns)
		}
		for ; checks > 0 && evictions > 0; checks-- {
			check.left = min(check.left, len(list.conns))
			if check.left == 0 {
				break
			}
			check.left--
			node := l.slab.at(list.conns[check.left])
			fate := tenantHasLeft
			if !isGone {
				fate = fateOf(pool, []byte(node.key()), node.live())
			}
			switch {
			case fate == tenantHasLeft && l.closeTenant(node):
				evictions--
			case fate == tenantIsHeld && !node.leaving():
				l.moveStray(node, pool, core.NoNode)
				evictions--
			}
		}
		l.tenantsDue = l.tenantsDue || (check.left > 0 && len(list.conns) > 0)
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
