package roost

// Edits are the changes that operators have made through the API. A store persists them, and
// package control applies them on top of the configuration. They are immutable once passed on.
type Edits struct {
	Rev   uint64 // incremented by each change; 0 if nothing was ever changed
	Pools map[PoolID]PoolEdits

	// Package replica maintains these fields when balancers share no store. Otherwise they are
	// empty.
	Marks map[EditKey]Stamp // time and author of each edit's last change, including its removal
	Met   uint64            // start of the day of the last merge with a peer's edits, in Unix nanoseconds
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

// ChangeError reports why a change was rejected. Nothing has been modified.
type ChangeError struct {
	Code string // one of the codes below; stable, for use in scripts
	Text string // human-readable message, including what to do
}

func (e *ChangeError) Error() string { return e.Text }

// Values of ChangeError.Code.
const (
	CodeNoPool       = "no_such_pool"
	CodeNoNode       = "no_such_node"
	CodeNoPin        = "no_such_pin"
	CodeNoService    = "no_such_service"
	CodeListedByFile = "listed_elsewhere" // the node was not added through the API
	CodeLastNode     = "last_node"        // the last open node of its pool; Force overrides
	CodeNodeExists   = "node_exists"      // with other properties, or the same address under another name
	CodeBadChange    = "invalid"          // an invalid address, name or weight
	CodeNoMember     = "no_such_member"
	CodeMemberHeard  = "member_heard"   // a reachable member cannot be forgotten; it would rejoin at once
	CodeRevMoved     = "revision_moved" // another change was made since the caller read the revision
	CodeStoreAway    = "store_unavailable"
	CodeEnding       = "ending" // the process is draining or being replaced; retry shortly
)

// Listing holds the nodes that one source currently lists for a pool. It is for sources other than
// the configuration and the API, such as fnlb's node table. If a source fails, its last listing
// stays in effect.
type Listing struct {
	Source Source `json:"Source"`
	Pool   PoolID `json:"Pool"`
	Nodes  []Node `json:"Nodes"`
}

// Preview describes the effect that a change would have. Slots and Pins are based on [Table.Homes].
// Moved, Others and To are based on the node that this balancer would try first, so a node that it
// considers unhealthy has no keys and gains none.
type Preview struct {
	ETag  string   `json:"etag" doc:"The If-Match value for the real change. It is valid until another change is made, or the pool's table or usable nodes change."`
	Lines []string `json:"lines" doc:"The preview as sentences."`

	Slots []uint32   `json:"slots" doc:"The slots of the next table whose homes change immediately, in order."`
	Pins  []PinMoved `json:"pins" doc:"The keys, pinned before or after the change, whose homes change immediately."`

	InUse   int        `json:"in_use" doc:"The number of keys that this balancer served in the last ten minutes. If 0, all shares refer to slots."`
	About   bool       `json:"about" doc:"Whether key counts are estimated from a sample, and rounded."`
	Moved   KeyCount   `json:"moved" doc:"The keys that immediately get another first home, or lose their last home."`
	Others  KeyCount   `json:"others" doc:"The moved keys that neither leave nor join the changed node. For a pin, all moved keys except the pinned one."`
	To      []NodeKeys `json:"to" doc:"The nodes that receive the moved keys, largest count first."`
	Later   KeyCount   `json:"later" doc:"The keys that leave a draining node gradually."`
	InSteps bool       `json:"in_steps" doc:"Whether the pool has moves. Groups with connections then move later, and are not counted in moved."`
}

// KeyCount is a portion of a pool's keys in use.
type KeyCount struct {
	Keys  int     `json:"keys"`
	Share float64 `json:"share" doc:"0 to 1"`
}

// NodeKeys counts the keys that a node would receive.
type NodeKeys struct {
	Node NodeID `json:"node"`
	KeyCount
}

// PinMoved holds the homes of a key before and after a change, in order of preference.
type PinMoved struct {
	Key    string   `json:"key" doc:"The key. Empty for a login of the web page, which may not list pins."`
	Before []NodeID `json:"before"`
	After  []NodeID `json:"after"`
}
