package core

// Edits are the changes that operators have made through the API. A store persists them, and
// package control applies them on top of the configuration. They are immutable once passed on.
type Edits struct {
	Rev   uint64 // incremented by each change; 0 if nothing was ever changed
	Pools map[PoolID]PoolEdits

	// Package replica maintains these fields when balancers share no store. Otherwise they are
	// empty.
	Stamps    map[EditKey]Stamp // time and author of each edit's last change, including its removal
	LastMerge uint64            // start of the day of the last merge with a peer's edits, in Unix nanoseconds
}

// EditKey identifies one edit across all pools. Stores use the same key.
type EditKey struct {
	Kind string // node, weight, hold, pin, homes
	Pool PoolID
	Name string // the node's name; for a pin, the hex SHA-256 of its key; empty for homes
}

// PoolEdits are the edits of one pool. They are kept when the pool is removed from the
// configuration, in case it returns.
type PoolEdits struct {
	Nodes   []Node            // added through the API, sorted by ID; without Sources and Holds
	Weights map[NodeID]uint32 // in thousandths; overrides the weight from the node's source
	Holds   map[NodeID]Hold   // operator holds, at most one per node
	Pins    []PinIntent       // sorted by key; each overrides a configured pin for the same key
	Homes   uint8             // overrides the configured number of homes; 0 if not set
}

// Change is one modification requested by an operator: [AddNode], [RemoveNode], [SetWeight],
// [SetHold], [LiftHold], [SetPin], [RemovePin] or [SetHomes].
type Change interface {
	On() PoolID // returns the affected pool
}

// AddNode adds a node to a pool. Adding an identical node again has no effect.
type AddNode struct {
	Pool PoolID
	Node Node
}

// RemoveNode undoes an AddNode. A node listed by another source cannot be removed, only put on
// hold.
type RemoveNode struct {
	Pool PoolID
	Node NodeID
}

// SetWeight overrides a node's weight, whichever source lists the node. A weight of 0 removes the
// override.
type SetWeight struct {
	Pool   PoolID
	Node   NodeID
	Weight uint32 // thousandths
}

// SetHold drains a node or takes it down. Force allows this even for the last open node of a pool.
type SetHold struct {
	Pool  PoolID
	Node  NodeID
	Hold  Hold
	Force bool
}

// LiftHold removes the operator's hold from a node. Holds with other causes remain.
type LiftHold struct {
	Pool PoolID
	Node NodeID
}

// SetPin sets a key's homes manually.
type SetPin struct {
	Pool PoolID
	Pin  PinIntent
}

// RemovePin undoes a SetPin.
type RemovePin struct {
	Pool PoolID
	Key  string
	// IsListed is set if the key has a line in the pool's tenants file, so that the pin has no effect.
	IsListed bool
}

// SetHomes overrides the number of homes per key in a pool. A value of 0 removes the override.
type SetHomes struct {
	Pool  PoolID
	Homes uint8
}

func (c AddNode) On() PoolID    { return c.Pool }
func (c RemoveNode) On() PoolID { return c.Pool }
func (c SetWeight) On() PoolID  { return c.Pool }
func (c SetHold) On() PoolID    { return c.Pool }
func (c LiftHold) On() PoolID   { return c.Pool }
func (c SetPin) On() PoolID     { return c.Pool }
func (c RemovePin) On() PoolID  { return c.Pool }
func (c SetHomes) On() PoolID   { return c.Pool }
