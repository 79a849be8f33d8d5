package core

// MaxGroupName is the number of bytes of a group's key that are kept for display.
const MaxGroupName = 128

// GroupMovedMessage is the log message for the move of a small group. The list of events keeps only some of them.
const GroupMovedMessage = "group moved to another node"

// GroupName identifies a group for operators.
type GroupName struct {
	Hash   KeyHash
	Key    string // text chosen by a client; empty if it is unknown or hidden
	Cut    bool   // Key is only the beginning of the key
	Secret bool   // the key may be a credential
}

// Shown returns n without its key if the setting hides that key.
func (n GroupName) Shown(show ShowKeys) GroupName {
	if show == ShowKeysNone || (show == ShowKeysAuto && n.Secret) {
		return GroupName{Hash: n.Hash}
	}
	return n
}

// GroupNames appends a pool's known names in a coarse range to dst, sorted by hash. They may
// include names of groups that have expired.
type GroupNames func(dst []GroupName, pool PoolID, coarse KeyRange) []GroupName

// Group is a connected or sleeping group. If only the range of its key is known, Hash is the first
// hash of that range.
type Group struct {
	GroupName
	Node        NodeID // its owner; empty if no node is usable
	Connections int    // on all balancers; 0 if it sleeps
	About       bool   // Connections is estimated, because the group is counted together with others
}

// GroupCount counts groups and their connections.
type GroupCount struct {
	Connected   int `json:"connected" doc:"The groups that have connections."`
	Sleeping    int `json:"sleeping" doc:"The groups without connections that the pool still remembers."`
	Connections int `json:"connections" doc:"The connections of the connected groups, on all balancers."`
}

// Add counts a group.
func (c *GroupCount) Add(g Group) {
	if g.Connections == 0 {
		c.Sleeping++
		return
	}
	c.Connected++
	c.Connections += g.Connections
}

// Groups returns the number of groups.
func (c GroupCount) Groups() int { return c.Connected + c.Sleeping }

// GroupMoves counts the groups that a change or a rebalance would move.
type GroupMoves struct {
	GroupCount
	Flows []GroupFlow `json:"flows" doc:"The same groups by their old and new node, most groups first."`
}

// GroupFlow counts the groups that would move from one node to another.
type GroupFlow struct {
	From NodeID `json:"from"`
	To   NodeID `json:"to,omitempty" doc:"Omitted if the node is chosen later, as in a drain, or if no node is usable."`
	GroupCount
}

// RebalancePreview describes the effect of a rebalance without starting it.
type RebalancePreview struct {
	Lines  []string   `json:"lines" doc:"The preview as sentences."`
	Groups GroupMoves `json:"groups"`
}
