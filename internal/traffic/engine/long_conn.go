package engine

import (
	"roost/internal/core"
	"roost/internal/core/mono"
	"roost/internal/traffic/engine/kernel"
	"roost/internal/traffic/pick"
)

// A long connection is a tunnel (tunnel.go) or a streamed response (long_response.go). It is
// represented by its node connection, and is registered by trackLong and removed by untrackLong.

// longList holds a loop's long connections to one node. The key hashes are stored contiguously, so
// that the stray search need not touch the connections.
type longList struct {
	pool  core.PoolID
	index int     // position in loop.longLists
	conns []int32 // slab indexes of the node connections
	// keys is parallel to conns; 0 means not hashed yet. It is empty until the search needs it.
	keys []core.KeyHash
	hash core.Hash // hash function used for keys

	examined int       // index of the connection that endSilentConns has examined last
	replaced mono.Time // Live.Replaced, if evictReplaced has seen all of conns
	tenants  tenantCheck
}

// trackLong adds a long connection to the list of its node.
func (l *loop) trackLong(node *conn, pool core.PoolID) {
	list := l.longConns[node.live()]
	if list == nil {
		list = &longList{pool: pool}
		l.longConns[node.live()] = list
		list.index = len(l.longLists)
		l.longLists = append(l.longLists, list)
	}
	l.strays.connsChanged()
	if node.created < list.replaced { // its handshake was in progress
		list.replaced = 0
	}
	node.listIndex = int32(len(list.conns))
	list.conns = append(list.conns, node.index)
	if len(list.keys) > 0 {
		list.keys = append(list.keys, 0)
	}
	l.noteTenant(node, list)
	l.noteGroup(pool, node.route(), node.key())
}

// untrackLong removes a long connection from its list. It does nothing for one that ended before it
// was tracked.
func (l *loop) untrackLong(node *conn) {
	list := l.longConns[node.live()]
	at := int(node.listIndex)
	if list == nil || at >= len(list.conns) || list.conns[at] != node.index {
		return
	}
	l.strays.connsChanged()
	l.noteUse(node, list.pool)
	last := len(list.conns) - 1
	list.conns[at] = list.conns[last]
	l.slab.at(list.conns[at]).listIndex = int32(at)
	list.conns = list.conns[:last]
	if len(list.keys) > 0 {
		list.keys[at] = list.keys[last]
		list.keys = list.keys[:last]
	}
	if last == 0 {
		delete(l.longConns, node.live())
		l.removeLongList(list)
	}
}

func (l *loop) removeLongList(list *longList) {
	last := len(l.longLists) - 1
	l.longLists[last].index = list.index
	l.longLists[list.index] = l.longLists[last]
	l.longLists[last] = nil
	l.longLists = l.longLists[:last]
}

// noteUse reports the key of a closing long connection, which may have been too short-lived to
// appear in a census. A connection that the node closed without sending a byte is ignored: the node
// was full and holds no state for the key.
func (l *loop) noteUse(node *conn, id core.PoolID) {
	if t := node.tunnel; node.key() == "" || (t != nil && t.bytesOut == 0 && t.closer() == core.ClosedByNode) {
		return
	}
	if pool := l.engine.opts.Snapshot.Load().Pool(id); pool != nil && pool.Settings.Moves.Rate > 0 {
		pool.Live.NoteUse(pool.Table.Hash.Sum([]byte(node.key())))
		l.noteGroup(id, node.route(), node.key()) // again, in case the name was lost or hidden at first
	} else if pool != nil && pool.KeepsSessions() {
		pick.KeepInUse(pool, pool.Table.Hash.Sum([]byte(node.key())), node.live(), l.now)
	}
}

// findLong returns the long connection that t refers to, or nil if it has ended.
func (s *slab) findLong(t kernel.Token) *conn {
	c := s.find(t)
	if c == nil || (c.tunnel == nil && c.exchange == nil) { // an HTTP/2 stream may linger
		return nil
	}
	return c
}

// live returns the counters of a long connection's node.
func (c *conn) live() *core.Live {
	if c.tunnel != nil {
		return c.tunnel.Live
	}
	return c.exchange.Attempt.Live
}

func (c *conn) route() *core.Route {
	if c.tunnel != nil {
		return c.tunnel.Route()
	}
	return c.exchange.Record.Route
}

// key returns the key of a long connection, or "" if it has none. The string is valid until the
// connection ends.
func (c *conn) key() string {
	if c.tunnel != nil {
		return c.tunnel.Key()
	}
	return unsafeString(c.exchange.Record.Key)
}

// leaving reports whether a long connection is already being moved or shut down.
func (c *conn) leaving() bool {
	if c.tunnel != nil {
		return c.tunnel.leaving()
	}
	return c.exchange.ResBody.Stopping
}
