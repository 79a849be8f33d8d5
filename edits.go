package roost

// Edits are what operators made through the API, beside the configuration: a store keeps them, control folds them into
// what the configuration says. They are immutable once handed over.
type Edits struct {
	Rev   uint64 // rises by one with each change; 0: nothing was ever changed
	Pools map[PoolID]PoolEdits

	// Where balancers share no store, package replica keeps these; elsewhere they are empty.
	Marks map[EditKey]Stamp // when and by whom each edit that there is or was, was last made or taken back
	Met   uint64            // the day when they were last merged with another balancer's: its start, Unix nanoseconds
}

// EditKey names one edit in all pools, as stores do.
type EditKey struct {
	Kind string // node, weight, hold, pin, homes
	Pool PoolID
	Name string // of the node; of a pin the SHA-256 of its key in hex; of homes none
}

// PoolEdits are the edits of one pool. A pool that leaves the configuration keeps its own, for the day it returns.
type PoolEdits struct {
	Nodes   []Node            // added by the API, sorted by id; without Sources and Holds
	Weights map[NodeID]uint32 // in thousandths, in place of what the node's source says
	Holds   map[NodeID]Hold   // the operator's hold; a node has at most one of them
	Pins    []PinIntent       // sorted by key; each beats a pin of the configuration for the same key
	Homes   uint8             // in place of the configuration's; 0: not set
}

// Change is one wish of an operator: [AddNode], [RemoveNode], [SetWeight], [SetHold], [LiftHold], [SetPin], [RemovePin]
// or [SetHomes].
type Change interface {
	On() PoolID // the pool that it is about
}

// AddNode lists a node in a pool. Adding one again as it stands changes nothing.
type AddNode struct {
	Pool PoolID
	Node Node
}

// RemoveNode takes back an AddNode. A node that other sources list cannot be removed, only held.
type RemoveNode struct {
	Pool PoolID
	Node NodeID
}

// SetWeight weighs a node, whoever lists it. 0 takes the wish back.
type SetWeight struct {
	Pool   PoolID
	Node   NodeID
	Weight uint32 // thousandths
}

// SetHold drains a node or takes it down. Force allows it for the last open node of a pool.
type SetHold struct {
	Pool  PoolID
	Node  NodeID
	Hold  Hold
	Force bool
}

// LiftHold takes the operator's hold back; holds of other causes stay.
type LiftHold struct {
	Pool PoolID
	Node NodeID
}

// SetPin places a key by hand.
type SetPin struct {
	Pool PoolID
	Pin  PinIntent
}

// RemovePin takes back a SetPin.
type RemovePin struct {
	Pool PoolID
	Key  string
}

// SetHomes changes how many homes a key of the pool has. 0 takes the wish back.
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

// ChangeError says why a change was not made. Everything stands as before.
type ChangeError struct {
	Code string // one of the codes below: stable, for scripts
	Text string // for people; says what to do
}

func (e *ChangeError) Error() string { return e.Text }

// Codes of a ChangeError.
const (
	CodeNoPool       = "no_such_pool"
	CodeNoNode       = "no_such_node"
	CodeNoPin        = "no_such_pin"
	CodeNoService    = "no_such_service"
	CodeListedByFile = "listed_elsewhere" // the node is not the API's to remove
	CodeLastNode     = "last_node"        // of its pool; Force allows it
	CodeNodeExists   = "node_exists"      // with other properties, or the address under another name
	CodeBadChange    = "invalid"          // what it says cannot be: an address, a name, a weight
	CodeNoMember     = "no_such_member"
	CodeMemberHeard  = "member_heard"   // one that is heard is not forgotten: it would be back at once
	CodeRevMoved     = "revision_moved" // somebody else made a change since the caller looked
	CodeStoreAway    = "store_unavailable"
	CodeEnding       = "ending" // the process drains, or another takes over: ask again in a moment
)

// Listing is what a source beside configuration and API lists in one pool now, such as fnlb's table of nodes. A source
// that fails keeps its last listing.
type Listing struct {
	Source Source `json:"Source"`
	Pool   PoolID `json:"Pool"`
	Nodes  []Node `json:"Nodes"`
}

// Preview is what a change would do. Slots and Pins go by [Table.Homes]. Moved, Others and To go by where this balancer sends requests
// first, so a node that it holds unhealthy has no keys and gets none.
type Preview struct {
	ETag  string   `json:"etag" doc:"If-Match for the real change: it fits until something else is changed, or the pool's table or usable nodes differ"`
	Lines []string `json:"lines" doc:"the same in sentences"`

	Slots []uint32   `json:"slots" doc:"slots of the next table whose homes change at once, in order"`
	Pins  []PinMoved `json:"pins" doc:"keys, pinned before or after, whose homes change at once"`

	InUse   int        `json:"in_use" doc:"keys that this balancer served in the last ten minutes; 0: all shares are of slots"`
	About   bool       `json:"about" doc:"numbers of keys are from a sample, and rounded"`
	Moved   KeyCount   `json:"moved" doc:"what gets another first home at once, or loses its last"`
	Others  KeyCount   `json:"others" doc:"the part of moved that neither leaves nor joins the node that is changed; for a pin, all but its key"`
	To      []NodeKeys `json:"to" doc:"where they go, most first"`
	Later   KeyCount   `json:"later" doc:"what leaves a draining node in steps"`
	InSteps bool       `json:"in_steps" doc:"the pool has moves: groups with connections follow later, and are not part of moved"`
}

// KeyCount is a part of a pool's keys in use.
type KeyCount struct {
	Keys  int     `json:"keys"`
	Share float64 `json:"share" doc:"0 to 1"`
}

// NodeKeys is what a node would get.
type NodeKeys struct {
	Node NodeID `json:"node"`
	KeyCount
}

// PinMoved has the homes of a key before and after a change, best first.
type PinMoved struct {
	Key    string   `json:"key" doc:"empty for a login of the web page, which may not list pins"`
	Before []NodeID `json:"before"`
	After  []NodeID `json:"after"`
}
