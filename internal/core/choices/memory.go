// Package choices remembers the node that each key of a pool last went to, for pools with the
// setting remember, and keeps these choices equal on all balancers.
//
// Package pick reads and writes a [Memory] on the request path, without locks or allocations. A
// [Sharer] sends the changed entries to the other balancers.
package choices

import (
	"time"

	"roost/internal/core"
	"roost/internal/core/choicetable"
)

// Memory gives access to the choices of one pool. It is safe for concurrent use.
type Memory struct {
	table    *choicetable.Table
	lifetime time.Duration
	pool     *core.PoolView
}

// Configure gives a pool a memory if lifetime is positive, and otherwise removes it. In a cluster, a
// new memory places keys by the table until a [Sharer] has the choices of all other balancers.
func Configure(live *core.PoolLive, lifetime time.Duration, inCluster bool) {
	switch has := live.Choices.Load() != nil; {
	case has && lifetime <= 0:
		live.Choices.Store(nil)
	case !has && lifetime > 0:
		table := choicetable.New()
		table.ByTable.Store(inCluster)
		live.Choices.Store(table)
	}
}

// Of returns the memory of a pool. ok is false if the pool does not remember keys.
func Of(p *core.PoolView) (_ Memory, ok bool) {
	if p.Settings.Remember <= 0 || p.Live == nil {
		return Memory{}, false
	}
	table := p.Live.Choices.Load()
	return Memory{table, p.Settings.Remember, p}, table != nil
}

// Pool returns the ID of the memory's pool.
func (m Memory) Pool() core.PoolID { return m.pool.ID }

// CopyKey gives another pool a small memory that treats the key k as m does.
func (m Memory) CopyKey(to *core.PoolLive, k core.KeyHash) {
	to.Choices.Store(m.table.CopyKey(uint64(k)))
}

// SetByTable sets whether new keys go to their home in the table instead of the least busy node.
func (m Memory) SetByTable(on bool) { m.table.ByTable.Store(on) }

// ByTable returns the value that SetByTable has set.
func (m Memory) ByTable() bool { return m.table.ByTable.Load() }

// Choice describes what a Memory holds about a key.
type Choice struct {
	Node core.NodeRef  // NoNode if the key is unknown, or if its node has left the table
	Age  time.Duration // since the key's last request; valid if Node is
	// Free is set if the key is certainly new, and the memory has room for it. Any node may then be
	// chosen. Other keys without a node must go by the table, as they do on all balancers.
	Free bool
}

// Get looks up a key. now is in Unix nanoseconds.
func (m Memory) Get(k core.KeyHash, now int64) Choice {
	r := m.table.Get(uint64(k), m.lifetime, now)
	if !r.Found {
		return Choice{Node: core.NoNode, Free: r.Free}
	}
	return Choice{Node: m.findNode(r.Node), Age: r.Age}
}

// Put records that a request with a body of size bytes went to a node. It returns how many of those
// bytes are new to the node.
func (m Memory) Put(k core.KeyHash, ref core.NodeRef, size, now int64) (newBytes int64) {
	node := choicetable.Node{Tag: tagOf(m.pool.Table.Roster[ref].ID), Hint: uint16(ref)}
	return m.table.Put(uint64(k), node, size, m.lifetime, now)
}

func (m Memory) findNode(n choicetable.Node) core.NodeRef {
	roster := m.pool.Table.Roster
	if int(n.Hint) < len(roster) && tagOf(roster[n.Hint].ID) == n.Tag {
		return core.NodeRef(n.Hint)
	}
	for ref := range roster {
		if tagOf(roster[ref].ID) == n.Tag {
			return core.NodeRef(ref)
		}
	}
	return core.NoNode
}

// tagOf returns the FNV-1a hash of a node's name. Unlike a NodeRef, it is the same in all tables.
func tagOf(id core.NodeID) uint32 {
	tag := uint32(2166136261)
	for i := range len(id) {
		tag = (tag ^ uint32(id[i])) * 16777619
	}
	return tag
}
