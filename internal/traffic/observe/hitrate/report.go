package hitrate

import (
	"cmp"
	"iter"
	"slices"
	"time"

	"roost/internal/core"
	"roost/internal/core/mono"
)

// Counts holds cumulative counts of a pool's requests, by whether their key was warm.
// Long connections are counted when they begin.
type Counts struct {
	Home  float64 // the node had recently served the key
	Busy  float64 // Busy, Gone and Moved count cold requests by cause; see [core.CameHome]
	Gone  float64
	Moved float64
	First float64 // no node had recently served the key

	Keyless float64 // the request had no key; not counted until the pool is tracked

	// In a pool that keeps a cache, these estimate the requests with a key, by whether their node was its first home.
	FirstHome, OtherNode float64

	Sampled bool // only some keys are tracked now, so all numbers are estimates
}

// Report describes where the keys of a pool are served.
type Report struct {
	Keys    float64
	Nodes   []NodeKeys // indexed by NodeRef
	Busiest []BusyKey  // busiest first
	Moves   []Move     // moves of the last hour, latest first
}

// NodeKeys counts the keys of one node.
type NodeKeys struct {
	Warm      float64
	MovedHere float64 // warm keys that moved here in the last hour
	Left      float64 // keys that moved away in the last hour, or are lost because the node is unhealthy
}

// BusyKey is one of the busiest keys of about the last ten seconds.
type BusyKey struct {
	Hash    core.KeyHash
	Name    string // may contain arbitrary bytes
	Cut     bool   // Name is truncated
	Secret  bool   // the key comes from a cookie or from credentials
	Rate    float64
	Busy    float64 // the key's share of the total working time of the pool's nodes
	Sampled bool
}

// Cause is the reason why keys moved.
type Cause string

const (
	Failed   Cause = "failed"
	Drained  Cause = "drained"
	Removed  Cause = "removed"
	Returned Cause = "returned"
	Pinned   Cause = "pinned"
	Placed   Cause = "placed" // by a new table: a node joined, a weight changed, or a pin was removed
)

// Move describes keys that changed nodes for the same cause. A key is added on its first request at
// the new node.
type Move struct {
	First, Last mono.Time
	Cause       Cause
	Node        core.NodeID // the node that failed, was drained or removed, or returned
	Keys        float64
	From, To    []Share // largest first
}

// Share is a node's part of a Move.
type Share struct {
	Node core.NodeID
	Keys float64
}

// Counts returns a pool's counts. They are zero if the pool has not seen a key yet.
func (t *Tracker) Counts(id core.PoolID) Counts {
	p := t.byID[id]
	if p == nil {
		return Counts{}
	}
	p.counts.Keyless += float64(p.keyless.Swap(0))
	p.counts.Home += float64(p.cameHome.Swap(0)) / weightOne
	p.counts.Sampled = p.sample.Load().limit < everything
	return p.counts
}

// Keys yields the tracked keys of a pool, each with the number of keys that it represents.
func (t *Tracker) Keys(id core.PoolID) iter.Seq2[core.KeyHash, float64] {
	return func(yield func(core.KeyHash, float64) bool) {
		p := cmp.Or(t.byID[id], t.unknown)
		for key := range p.keys {
			if weight := p.sample.Load().keysRepresented(key); weight > 0 && !yield(key, weight) {
				return
			}
		}
	}
}

// Busiest returns a pool's busiest keys, busiest first.
func (t *Tracker) Busiest(id core.PoolID) []BusyKey {
	return cmp.Or(t.byID[id], t.unknown).busiest.report(t.collectedAt.Sub(t.rankedAt).Seconds())
}

// Report builds a pool's report by scanning all of its tracked keys.
func (t *Tracker) Report(view *core.PoolView, now mono.Time) Report {
	r := Report{Nodes: make([]NodeKeys, len(view.Nodes))}
	p := t.byID[view.ID]
	if p == nil || !continues(p.view.Table, view.Table) {
		return r
	}
	s := p.sample.Load()
	at := secondOf(now)
	unhealthy := func(ref core.NodeRef) bool {
		return view.Nodes[ref].Health == core.Unhealthy || view.Liveness.IsDead(ref)
	}
	for key, h := range p.keys {
		weight := s.keysRepresented(key)
		home := &r.Nodes[h.home]
		moved := h.moved.within(time.Hour, at)
		r.Keys += weight
		if moved {
			r.Nodes[h.from].Left += weight
		}
		switch {
		case !h.seenHome.warm(at):
		case unhealthy(h.home):
			home.Left += weight
		case moved:
			home.MovedHere += weight
			fallthrough
		default:
			home.Warm += weight
		}
	}
	for other, stay := range p.others {
		if !stay.left && !unhealthy(other.node) {
			r.Nodes[other.node].Warm += s.keysRepresented(other.key)
		}
	}
	r.Busiest = t.Busiest(view.ID)
	for _, m := range slices.Backward(t.moves) {
		if m.pool == p {
			r.Moves = append(r.Moves, m.report(view.Table.Roster))
		}
	}
	return r
}

func (m *move) report(roster []core.RosterNode) Move {
	r := Move{First: m.first, Last: m.last, Cause: m.cause, From: shares(m.from, roster), To: shares(m.to, roster)}
	if m.node != core.NoNode {
		r.Node = roster[m.node].ID
	}
	for _, to := range r.To {
		r.Keys += to.Keys
	}
	return r
}

func shares(tallies []tally, roster []core.RosterNode) []Share {
	all := make([]Share, len(tallies))
	for i, t := range tallies {
		all[i] = Share{roster[t.node].ID, float64(t.keys)}
	}
	slices.SortFunc(all, func(a, b Share) int { return cmp.Or(cmp.Compare(b.Keys, a.Keys), cmp.Compare(a.Node, b.Node)) })
	return all
}
