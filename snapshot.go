package roost

import "sync/atomic"

// Snapshot is all that one request needs, behind one atomic pointer. It is immutable but for the live counters.
type Snapshot struct {
	Seq       uint64
	Config    Digest
	Listeners []ListenerView // by ListenerID; one that was never in use, or not any more, is zero
	Pools     []PoolView     // by PoolRef
}

// Listener is the listener id as requests see it; where the snapshot has none, the zero view.
func (s *Snapshot) Listener(id ListenerID) *ListenerView {
	if int(id) >= len(s.Listeners) {
		return &ListenerView{}
	}
	return &s.Listeners[id]
}

// ListenerView is a listener as requests see it.
type ListenerView struct {
	Name     string
	Address  string // as configured
	Settings ListenerSettings
	Routes   []*Route      // in order; the first match wins
	ByHost   *HostIndex    // of Routes; nil: all of them are looked at
	Retired  bool          // out of the configuration: its connections finish what they have, and then close
	Want     []string      // lower-case names of the fields that routes look at, by slot; at most MaxWant
	Retry    *atomic.Int32 // nil, or a service's: who gets here came while its program can't start, and may try again after so many seconds
	Hello    bool          // routes look at the name that a TLS client asks for: without terminating TLS, its ClientHello is waited for
}

// HostIndex finds the routes of a listener that may take a host. Package route makes it, and reads it.
type HostIndex struct {
	Names  map[string]RouteSpan // by host, in the form of Match.Host
	Others RouteSpan            // routes that take any host, or have to be asked
	Places []uint32             // in ListenerView.Routes; in order within a span
	Stars  [4]uint64            // bit n: there is a name that begins with a star, and n bytes follow
}

// RouteSpan is a part of HostIndex.Places.
type RouteSpan struct{ From, To uint32 }

// PoolView is a pool as requests see it.
type PoolView struct {
	ID       PoolID
	Table    *Table
	Liveness *Liveness // agreed deaths
	Nodes    []NodeView
	// Nodes is indexed by NodeRef and as long as Table.Roster.
	Weight   uint64 // sum of the weights of nodes that take new requests, in thousandths
	Takers   int    // how many nodes take new requests
	Live     *PoolLive
	Settings PoolSettings

	Pace     Pace
	Minority bool // owners are Strict, and this balancer is on the side of a split that must not route keys
}

// Spreads reports whether hot keys get more homes, and balancers share the loads of the nodes.
func (p *PoolView) Spreads() bool {
	return !p.Settings.NoSpread && p.Table.Policy.Owner == Shared && len(p.Nodes) > 1
}

// NodeView is a node as requests see it.
type NodeView struct {
	ID      NodeID
	Addr    string
	Weight  uint32 // effective, in thousandths: share, halved while ailing, ramped in slow start; 0 takes nothing new
	Verdict Verdict
	Duty    Duty
	Cut     bool // an operator took it down, or its drain's deadline passed: what is still open there is ended
	Barred  bool // the table names it, but no valid announcement does: it gets nothing new, not even as the last resort
	Live    *Live
	Via     *Way       // nil: directly
	Ports   *NodePorts // nil: it has Addr alone
}

// Way is how a node is reached that this balancer cannot reach by itself: through another one that can.
type Way struct {
	Member MemberID
	Pool   PoolID
	Node   NodeID
	Port   string // its name; "": the node's own address. Snapshots leave it empty
}
