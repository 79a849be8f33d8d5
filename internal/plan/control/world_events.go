package control

import (
	"log/slog"
	"slices"

	"roost/internal/core"
	"roost/internal/core/mono"
	"roost/internal/plan/catchup"
	"roost/internal/plan/loads"
	"roost/internal/plan/tables/moves"
)

// Event is an input to World.Step. It is one of the types below.
type Event interface{ event() }

// Configured carries a new configuration, which must not be modified afterwards.
type Configured struct{ *core.Config }

// ConfiguredAndListed carries a configuration and listings that take effect together.
type ConfiguredAndListed struct {
	Configured
	Listed []core.Listing
}

// Edited carries the complete set of operator edits, which must not be modified afterwards.
type Edited struct{ *core.Edits }

// Listed carries a node source's current listing for one pool, which must not be modified
// afterwards.
type Listed struct{ core.Listing }

// Probed carries the result of a probe.
type Probed struct{ core.ProbeResult }

// ProbedTogether carries the probe results that have arrived since the last step, so that they cause at most one snapshot.
// Step does not keep the event, so the caller may reuse it.
type ProbedTogether struct{ Results []core.ProbeResult }

// MembersChanged carries the members that are reachable by gossip, including this one.
type MembersChanged struct{ Members []core.Member }

// PeerMessage carries a message that a peer has published. Body is a [State], [Lists],
// [Announcements], [Groups], [Histories], or a slice of [NodeReport] or [core.MemoryReport]. It
// must not be modified afterwards.
type PeerMessage struct {
	From core.Member
	Body any
}

// LoadReported carries a load report from another balancer.
type LoadReported struct {
	From   core.Incarnation
	Report loads.Report
}

// ManifestReceived carries a manifest that is in effect on another balancer or in the store,
// together with those of its tables that are not in effect here.
type ManifestReceived struct {
	*core.Manifest
	Tables []*core.Table
}

// AddressesReceived carries the node addresses that a peer has lent; see [World.Lend]. Version is that of the [catchup.Want]
// that requested them.
type AddressesReceived struct {
	From    core.MemberID
	Version string
	Nodes   Addresses
}

// HistoriesReceived carries a peer's history of the groups in each pool; see [World.Histories].
type HistoriesReceived struct {
	From  core.MemberID
	Pools []moves.History
}

// LeaseChanged reports the term of the store's lease that this balancer now holds, or 0 if it holds
// none. Epoch is the epoch of the manifest in the store.
type LeaseChanged struct {
	Term  uint64
	Epoch core.Epoch
}

// ProposalFailed reports that the store has rejected a proposal.
type ProposalFailed struct{ core.Epoch }

// ProposalUnconfirmed reports that the store has failed during a proposal, which it may have committed.
type ProposalUnconfirmed struct{ core.Epoch }

// MemberForgotten reports that an operator has removed a balancer permanently. The balancer loses
// its vote.
type MemberForgotten struct{ Member core.MemberID }

// Leaving reports that this balancer will not return after it shuts down.
type Leaving struct{}

// Counted carries the census of this balancer's long connections, including those still held by
// processes that it replaced. It must not be modified afterwards.
type Counted struct{ Pools []core.Census }

// RebalanceAsked reports that an operator has started a rebalance of a pool, or has stopped
// rebalancing until it is started again.
type RebalanceAsked struct {
	Pool core.PoolID
	Stop bool
}

// ClockSet reports that the time of day has been set. The offset is zero until the first such event.
type ClockSet struct{ Offset mono.Offset }

// Tick is sent ten times a second, and rarely while the World is quiet (see World.QuietUntil). It
// triggers reading the live counters and running timers.
type Tick struct{ Condition }

// Condition describes the duties that a balancer currently cannot perform for others.
type Condition struct {
	ReadOnly bool `json:"Closed"` // accepts no changes: it is shutting down or cannot store them
	Draining bool `json:"Drains"` // does not relay, and exits after its last connection

	StoreFails bool `json:"StoreFails,omitempty"` // cannot read or write the shared store
}

func (Configured) event()          {}
func (Edited) event()              {}
func (Listed) event()              {}
func (Probed) event()              {}
func (*ProbedTogether) event()     {}
func (Tick) event()                {}
func (MembersChanged) event()      {}
func (PeerMessage) event()         {}
func (LoadReported) event()        {}
func (ManifestReceived) event()    {}
func (AddressesReceived) event()   {}
func (HistoriesReceived) event()   {}
func (LeaseChanged) event()        {}
func (ProposalFailed) event()      {}
func (ProposalUnconfirmed) event() {}
func (MemberForgotten) event()     {}
func (Counted) event()             {}
func (RebalanceAsked) event()      {}
func (ClockSet) event()            {}
func (Leaving) event()             {}

// Action is an output of World.Step. It is one of the types below. Actions must be performed in
// order.
type Action interface{ action() }

// Listeners reports the listeners of the next snapshot, indexed by ID, when they have changed.
type Listeners struct{ Views []core.ListenerView }

// Publish makes a snapshot visible to requests.
type Publish struct{ *core.Snapshot }

// Show sets the Facts that Loop.Status uses.
type Show struct{ *Facts }

// Keep stores the manifest now in effect, for the next process and for peers that fetch it. Tables
// holds the tables that were not in the previous manifest.
type Keep struct {
	*core.Manifest
	Tables []*core.Table
}

// PublishTopic publishes a message to all peers, replacing the previous message of the same type. Body is a
// [State], [Lists], [Groups], or the complete slice of [NodeReport].
type PublishTopic struct{ Body any }

// ReportLoad sends a load report to the other balancers. Delivery is not guaranteed.
type ReportLoad struct{ Report loads.Report }

// SetMissing replaces the list of the state of one kind that this balancer must fetch from its peers. The
// results arrive as ManifestReceived, AddressesReceived, HistoriesReceived and Edited events.
type SetMissing struct {
	Kind  catchup.Kind
	Wants []catchup.Want
}

// Propose submits a manifest and its new tables to the store under this balancer's lease. Success
// and failure both arrive as events. The manifest takes effect once the store has accepted it, or has failed.
type Propose struct {
	*core.Manifest
	Tables []*core.Table
}

// Announced reports the services that members currently announce.
type Announced struct{ By []core.Announcer }

// Targets sets the nodes to probe.
type Targets struct{ Nodes []core.Target }

// ProbeNow requests an immediate probe of a node that appears to be failing.
type ProbeNow struct {
	Pool    core.PoolID
	Node    core.NodeID
	Awaited bool // clients wait for the result, so a long interval must not delay it
}

// Refuse reports that the event was rejected and that nothing has changed.
type Refuse struct{ Err error }

// Log writes a log record for operators.
type Log struct {
	Level   slog.Level
	Message string
	Attrs   []slog.Attr
}

func (Listeners) action()    {}
func (Publish) action()      {}
func (Show) action()         {}
func (Keep) action()         {}
func (PublishTopic) action() {}
func (ReportLoad) action()   {}
func (SetMissing) action()   {}
func (Propose) action()      {}
func (Announced) action()    {}
func (Targets) action()      {}
func (ProbeNow) action()     {}
func (Refuse) action()       {}
func (Log) action()          {}

// Assemble returns the snapshot that a standalone balancer would publish when started with only cfg
// and listed. It runs the same code as a real start. Each listener's ID is its index in cfg.
func Assemble(cfg *core.Config, listed ...core.Listing) (*core.Snapshot, error) {
	numbered := *cfg
	numbered.Listeners = slices.Clone(cfg.Listeners)
	for i := range numbered.Listeners {
		numbered.Listeners[i].ID = core.ListenerID(i)
	}
	var snap *core.Snapshot
	numbered.Pools = slices.Clone(cfg.Pools)
	for i := range numbered.Pools {
		numbered.Pools[i].Health.MustPass = false // there are no checks, so all nodes count as healthy
		if numbered.Pools[i].KeepsData() {
			numbered.Pools[i].Health.Kind = core.HealthNone
		}
	}
	for _, a := range NewWorld(Origin{}).Step(0, ConfiguredAndListed{Configured{&numbered}, listed}) {
		switch a := a.(type) {
		case Publish:
			snap = a.Snapshot
		case Refuse:
			return nil, a.Err
		}
	}
	return snap, nil
}
