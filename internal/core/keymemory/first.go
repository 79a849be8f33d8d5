package keymemory

import (
	"roost/internal/core"
	"roost/internal/core/keymemory/keytable"
	"roost/internal/core/mono"
)

// A balancer asks its peers about an unknown session before it chooses a node. It chooses by load only
// if all peers have responded, and no peer has asked about the same key. A peer that asks later gets the choice.
// If two balancers ask each other, both go by the table.

// PlacesByLoad reports whether an unknown session, whose choice is c, may take the least loaded node.
func (m Memory) PlacesByLoad(c Choice, setting core.NewKeys, now mono.Time) bool {
	allowed := setting == core.NewKeysByLoad || (setting == core.NewKeysAuto && m.table.Shared.Load())
	return allowed && c.Free && now >= m.table.PlacesFrom.Load()
}

// DelayPlacing makes a pool's unknown sessions go by the table until the given time. Call it when the pool stops placing all
// sessions that way, because the memory may lack some that have begun.
func DelayPlacing(live *core.PoolLive, until mono.Time) {
	if table := live.Choices.Load(); table != nil {
		table.PlacesFrom.Store(until)
	}
}

// Propose proposes a node for an unknown session, or with NoNode that it goes by the table. It returns
// the first proposal for that key, which all its requests must follow.
func (m Memory) Propose(k core.KeyHash, ref core.NodeRef) core.NodeRef {
	tag := keytable.NoTag
	if ref != core.NoNode {
		tag = m.node(ref).Tag
	}
	switch first := m.table.Propose(uint64(k), tag); first {
	case tag:
		return ref
	case keytable.NoTag:
		return core.NoNode
	default:
		return m.findNode(keytable.Node{Tag: first})
	}
}

// Reveal is like Select, for the question of another balancer or process that has requests with the
// keys. Keys that are unknown here will go by the table.
func (m Memory) Reveal(keys []core.KeyHash, now mono.Time) Batch {
	for _, k := range keys {
		if m.Get(k, now).Found {
			continue
		}
		if ref := m.Propose(k, core.NoNode); ref != core.NoNode {
			m.Put(k, ref, 0, now) // the thread that has proposed the node is about to do the same
		}
	}
	return m.Select(keys, now)
}

// Withdraw takes back the placement of a new session whose node has responded with 404, because another
// node may yet issue that key.
func (m Memory) Withdraw(k core.KeyHash, now mono.Time) { m.table.Withdraw(uint64(k), m.life, now) }
