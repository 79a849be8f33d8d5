// Package control decides what every request finds. From configuration, edits, listings, probes and what requests met it makes
// tables, verdicts and weights, and publishes them as snapshots. The balancers of a cluster agree on tables and on which nodes
// are dead. One that is alone follows the same rules.
//
// World decides and Loop drives. World.Step is deterministic: no clock, no I/O, no goroutine, so that tests can replay whole
// lives. One goroutine, Loop.Run, owns the World; all others send it events.
//
// Guarantee: a snapshot is published only when something changed, its Seq and the epochs of its tables only rise, what
// did not change is shared with the snapshot before, and a node's live counters are the same object for as long as
// anything is counted in it, over any number of snapshots and configurations.
//
// Trap: the leader builds the tables of all balancers. What another one's configuration says of nodes is in force once the leader
// has heard of it and sent new tables.
package control

import (
	"log/slog"
	"slices"

	"roost"
	"roost/internal/plan/loads"
)

// Event is something that happened: one of the types below.
type Event interface{ event() }

// Configured brings a new configuration. It must not change afterwards.
type Configured struct{ *roost.Config }

// ConfiguredAndListed also brings what sources list with it, so that both come into force at once.
type ConfiguredAndListed struct {
	Configured
	Listed []roost.Listing
}

// Edited brings everything that operators have changed. It must not change afterwards.
type Edited struct{ *roost.Edits }

// Listed brings what a source lists in one pool now. It must not change afterwards.
type Listed struct{ roost.Listing }

// Probed brings the result of a probe.
type Probed struct{ roost.ProbeResult }

// MembersChanged brings the members that gossip hears now, this one included.
type MembersChanged struct{ Members []roost.Member }

// PeerMessage brings what a peer says of itself: its [State], its [Lists], its [Announcements], its [Groups], its
// [Histories], or a slice of [NodeReport] or [roost.MemoryReport]. It must not change afterwards.
type PeerMessage struct {
	From roost.Member
	Body any
}

// LoadReported brings a load report from another balancer.
type LoadReported struct {
	From   roost.Incarnation
	Report loads.Report
}

// ManifestReceived brings a manifest that is in force at another balancer or in the store, and those of its tables that are not in force
// here.
type ManifestReceived struct {
	*roost.Manifest
	Tables []*roost.Table
}

// LeaseChanged says which term of the store's lease this balancer holds from now on; 0: none. Epoch is that of the manifest in the store.
type LeaseChanged struct {
	Term  uint64
	Epoch roost.Epoch
}

// ProposalFailed says that the store did not take a proposal.
type ProposalFailed struct{ roost.Epoch }

// MemberForgotten says that a balancer will not return, by an operator's word. It loses its vote.
type MemberForgotten struct{ Member roost.MemberID }

// Leaving says that this balancer will not return when it ends.
type Leaving struct{}

// Counted brings the long connections of this balancer, those of older processes included. It must not change afterwards.
type Counted struct{ Pools []roost.Census }

// RebalanceAsked says that an operator starts to even out the nodes of a pool, or stops it until the next start.
type RebalanceAsked struct {
	Pool roost.PoolID
	Stop bool
}

// Tick comes ten times a second, to read live counters and to let time pass.
type Tick struct{ Condition }

// Condition is what a balancer cannot do for others now.
type Condition struct {
	ReadOnly bool `json:"Closed"` // it takes no changes: it is about to end, or cannot store them
	Draining bool `json:"Drains"` // it relays nothing, and ends with its last connection
}

func (Configured) event()       {}
func (Edited) event()           {}
func (Listed) event()           {}
func (Probed) event()           {}
func (Tick) event()             {}
func (MembersChanged) event()   {}
func (PeerMessage) event()      {}
func (LoadReported) event()     {}
func (ManifestReceived) event() {}
func (LeaseChanged) event()     {}
func (ProposalFailed) event()   {}
func (MemberForgotten) event()  {}
func (Counted) event()          {}
func (RebalanceAsked) event()   {}
func (Leaving) event()          {}

// Action is what follows from an event: one of the types below. They are done in order.
type Action interface{ action() }

// Listeners says which listeners the next snapshot has, by ID, when they have changed.
type Listeners struct{ Views []roost.ListenerView }

// Publish makes a snapshot the one that requests use.
type Publish struct{ *roost.Snapshot }

// Show makes facts the ones that Status returns.
type Show struct{ *Facts }

// Keep stores the manifest that is in force now, for the next process and for peers that ask. Tables are those that the one
// before did not name.
type Keep struct {
	*roost.Manifest
	Tables []*roost.Table
}

// Tell sends something of this balancer to all peers, in place of what it sent before: its [State], its [Lists], its [Groups], its
// [Histories], or all its findings as a slice of [NodeReport].
type Tell struct{ Body any }

// ReportLoad sends a load report to the other balancers, once. It may be lost.
type ReportLoad struct{ Report loads.Report }

// Fetch asks a balancer for the manifest that it has in force, and its tables. They come as an event.
type Fetch struct{ From roost.MemberID }

// Propose asks the store to take a manifest and its new tables, under this balancer's lease. Either outcome comes as an event.
// The manifest is in force once the store has it.
type Propose struct {
	*roost.Manifest
	Tables []*roost.Table
}

// Announced says which services the members announce now.
type Announced struct{ By []roost.Announcer }

// Targets says which nodes to probe from now on.
type Targets struct{ Nodes []roost.Target }

// Urge asks for a probe of a node now: requests met trouble there.
type Urge struct {
	Pool roost.PoolID
	Node roost.NodeID
}

// Refuse says that the event was not taken and that nothing has changed.
type Refuse struct{ Err error }

// Log tells operators of a change.
type Log struct {
	Level   slog.Level
	Message string
	Attrs   []slog.Attr
}

func (Listeners) action()  {}
func (Publish) action()    {}
func (Show) action()       {}
func (Keep) action()       {}
func (Tell) action()       {}
func (ReportLoad) action() {}
func (Fetch) action()      {}
func (Propose) action()    {}
func (Announced) action()  {}
func (Targets) action()    {}
func (Urge) action()       {}
func (Refuse) action()     {}
func (Log) action()        {}

// Assemble returns the snapshot that a balancer publishes when it starts alone with cfg, and nothing else but what is listed. The code is
// the same.
// Listeners have the IDs of their places in cfg.
func Assemble(cfg *roost.Config, listed ...roost.Listing) (*roost.Snapshot, error) {
	numbered := *cfg
	numbered.Listeners = slices.Clone(cfg.Listeners)
	for i := range numbered.Listeners {
		numbered.Listeners[i].ID = roost.ListenerID(i)
	}
	var snap *roost.Snapshot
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
