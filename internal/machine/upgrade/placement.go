package upgrade

import (
	"slices"
	"time"

	"roost/internal/core"
)

// In a pool with owners, an older process needs the current owner of every key, so that its engine
// can find connections that are at the wrong node. The process lists its pools (OpenPool) and
// receives a Placement whenever one of them changes. Each placement is relative to the previous
// one. If a placement is not acknowledged, a self-contained one follows.

// Tables holds the functions of package place that encode and decode tables.
type Tables struct {
	Encode func(*core.Table) []byte
	Decode func([]byte) (*core.Table, error)
	Delta  func(old, next *core.Table) []byte
	Patch  func(old *core.Table, delta []byte) (*core.Table, error)
}

// Placement describes which nodes own the keys of a pool. Node failures and drains are in the NodeStates
// of the same message.
type Placement struct {
	Pool  core.PoolID `json:"pool"`
	Stamp int64       `json:"stamp"` // echoed in OpenPool as the acknowledgment

	Digest core.Digest  `json:"digest"`          // digest of the table
	Table  []byte       `json:"table,omitempty"` // the full table, if sent
	Delta  []byte       `json:"delta,omitempty"` // otherwise the changes, if any
	Nodes  []PlacedNode `json:"nodes,omitempty"` // in the order of the table's roster

	Rate           int32 `json:"rate,omitempty"` // the receiver's share of PoolRate
	Paused         bool  `json:"paused,omitempty"`
	Minority       bool  `json:"minority,omitempty"`
	AwaitsMajority bool  `json:"in_doubt,omitempty"` // PoolView.AwaitsMajority

	// PoolRate and LimitsNew are the fields of core.MoveSettings that the engine needs.
	PoolRate  int  `json:"pool_rate,omitempty"`
	LimitsNew bool `json:"limits_new,omitempty"`
}

// PlacedNode describes how to reach a node.
type PlacedNode struct {
	Address     string            `json:"address,omitempty"`
	Ports       map[string]string `json:"ports,omitempty"`
	Public      string            `json:"public,omitempty"`
	Unannounced bool              `json:"barred,omitempty"`
	Via         core.MemberID     `json:"via,omitempty"`
}

// The acknowledgment timeout doubles from confirmWithin up to maxConfirmWait, because an older
// process may be unable to decode our tables.
const (
	confirmWithin  = time.Second
	maxConfirmWait = time.Minute
)

// sentPool is the state of a pool that was last sent to an older process.
type sentPool struct {
	view           core.PoolView
	stamp          int64
	confirmTimeout time.Duration
	resendAt       time.Time
}

// placements returns the placements to send to p. open is the state that p reported, and all holds
// the states of all older processes.
func (p *olderProcess) placements(s *core.Snapshot, open *Open, all []Open, tables Tables, now time.Time) (updates []Placement) {
	for _, has := range open.Pools {
		i := poolIndex(s, has.Pool)
		if i < 0 || (!has.Owners && !s.Pools[i].HasOwners()) {
			continue
		}
		view := s.Pools[i]
		if view.AwaitsMajority && p.sent[has.Pool] == nil {
			continue // we have yet to join gossip, so the older process has the better view
		}
		view.Pace.Rate = rateShare(&view, open, all)
		if p.sent[has.Pool] == nil {
			p.sent[has.Pool] = &sentPool{}
		}
		if next, ok := p.sent[has.Pool].next(&view, has, tables, now); ok {
			updates = append(updates, next)
		}
	}
	return updates
}

// rateShare returns one older process's share of the balancer's move rate, which is divided among
// the older processes that have connections to move.
func rateShare(view *core.PoolView, open *Open, all []Open) int32 {
	parts := int32(1)
	for i := range all {
		if &all[i] != open && slices.ContainsFunc(all[i].Census, func(c core.Census) bool { return c.Pool == view.ID && c.Strays > 0 }) {
			parts++
		}
	}
	return (view.Pace.Rate + parts - 1) / parts
}

func (s *sentPool) next(view *core.PoolView, has OpenPool, tables Tables, now time.Time) (_ Placement, ok bool) {
	if s.stamp != 0 && has.Stamp == s.stamp {
		s.confirmTimeout = confirmWithin
		s.resendAt = now.Add(confirmWithin)
	}
	anew := !now.Before(s.resendAt)
	if !anew && samePlacement(&s.view, view) {
		return Placement{}, false
	}
	next := placementOf(view)
	if anew {
		s.confirmTimeout = min(max(2*s.confirmTimeout, confirmWithin), maxConfirmWait)
		s.resendAt = now.Add(s.confirmTimeout)
		if has.Table != next.Digest {
			next.Table = tables.Encode(view.Table)
		}
	} else if s.view.Table.SlotBits != view.Table.SlotBits { // Patch rejects a table whose slots were split
		next.Table = tables.Encode(view.Table)
	} else if s.view.Table.Digest != next.Digest {
		next.Delta = tables.Delta(s.view.Table, view.Table)
	}
	// Using the time keeps stamps distinct from those that our parent sent.
	s.view = *view
	s.stamp = max(now.UnixNano(), s.stamp+1)
	next.Stamp = s.stamp
	return next, true
}

func samePlacement(a, b *core.PoolView) bool {
	return a.Table.Digest == b.Table.Digest && a.Pace == b.Pace && a.Minority == b.Minority && a.AwaitsMajority == b.AwaitsMajority &&
		a.Settings.Moves == b.Settings.Moves &&
		slices.EqualFunc(a.Nodes, b.Nodes, func(a, b core.NodeView) bool {
			return a.Addr == b.Addr && a.Ports == b.Ports && a.Unannounced == b.Unannounced && a.Via == b.Via
		})
}

func placementOf(view *core.PoolView) Placement {
	p := Placement{Pool: view.ID, Digest: view.Table.Digest, Nodes: make([]PlacedNode, len(view.Nodes)), Rate: view.Pace.Rate,
		Paused: view.Pace.Paused, Minority: view.Minority, AwaitsMajority: view.AwaitsMajority,
		PoolRate: view.Settings.Moves.Rate, LimitsNew: view.Settings.Moves.LimitsNew}
	for i, n := range view.Nodes {
		p.Nodes[i] = PlacedNode{Address: n.Addr, Unannounced: n.Unannounced}
		if n.Via != nil {
			p.Nodes[i].Via = n.Via.Member
		}
		if n.Ports != nil {
			p.Nodes[i].Ports = n.Ports.Addrs
			p.Nodes[i].Public = n.Ports.Public
		}
	}
	return p
}

func poolIndex(s *core.Snapshot, id core.PoolID) int {
	for i := range s.Pools {
		if s.Pools[i].ID == id {
			return i
		}
	}
	return -1
}
