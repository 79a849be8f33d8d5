package core

import "math"

// A pool of rooms that move only when idle, and are remembered for a day or more, is used to store data. It is frozen: it
// follows the rules of a pool that keeps data, but the homes in its stored table take the place of shards.

// FrozenWalkFloor marks the table of a frozen pool, because the format of tables has no field for that. Pools with owners do
// not use the floor.
const FrozenWalkFloor = math.MaxUint32

// IsFrozen reports whether t is the table of a frozen pool.
func (t *Table) IsFrozen() bool { return t.Policy.WalkFloor == FrozenWalkFloor }

// CanFreeze reports whether t shows where the keys of a frozen pool are. t may be nil.
func (t *Table) CanFreeze() bool {
	return t != nil && t.Policy.Owner != Shared && t.Hash != ShardHash() && t.Row(0)[0] != NoNode
}

// SlotHome returns the node that has the data of a slot's keys, if they have no exception. In a table of rooms,
// that is the first open node.
func (t *Table) SlotHome(slot uint32) NodeRef {
	if ref := t.SlotOwner(nil, slot); ref != NoNode {
		return ref
	}
	return t.Row(slot)[0]
}

// HomeWithoutPin is like SlotHome for one key, which may have moved apart from its slot. It ignores pins.
func (t *Table) HomeWithoutPin(k KeyHash) NodeRef {
	ex := t.Exception(k)
	if ex == nil || ex.Cause == Pin || len(ex.Homes) == 0 {
		return t.SlotHome(t.SlotOf(k))
	}
	if ref := t.Owner(nil, k); ref != NoNode {
		return ref
	}
	return ex.Homes[0]
}

// NodeWithoutPin returns the name of a key's HomeWithoutPin, or "" if the table has no nodes.
func (t *Table) NodeWithoutPin(key []byte) NodeID {
	if ref := t.HomeWithoutPin(t.Hash.Sum(key)); ref != NoNode {
		return t.Roster[ref].ID
	}
	return ""
}
