package outlier

// A state determines how a node's share changes. These are the transitions:
//
//	trusted            → onTrial    nearly all its keys have been slow from the start
//	onTrial            → trusted    the trial has ended, with any result
//	trusted, onTrial   → reduced    its score or its trial shows that it is slow
//	any other          → resting    its errors stand out, and the pool does not need it
//	resting            → reduced    the rest is over
//	resting            → trusted    its errors no longer stand out, or the pool needs it
//	reduced            → trusted    its share is full again
//	any other          → trusted    it is out of service, or too many nodes are suspect
type state uint8

const (
	trusted state = iota // has its full share
	onTrial              // some of its keys are tried on other nodes; see slowTrial
	resting              // suspect, and gets no keys until restUntil
	reduced              // suspect, with a share that follows its response times
)

// Suspect reports whether the node gets fewer keys because it has been failing or slow.
func (n *Node) Suspect() bool { return n.state == resting || n.state == reduced }
