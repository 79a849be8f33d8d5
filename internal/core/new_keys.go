package core

import (
	"math/bits"

	"roost/internal/core/mono"
)

// A session or conversation is neither in flight nor queued between its requests. When many begin at once, a
// node that has just taken several could therefore seem to have room, so each node counts its recent new keys.

// fadingPeriod returns the number of the period that contains now. Counts halve with each
// period: 17 s for sessions, and 2 s for conversations, whose first request soon shows as load.
func (p *PoolView) fadingPeriod(now mono.Time) int64 {
	if p.KeepsSessions() {
		return int64(now) >> 34
	}
	return int64(now) >> 31
}

// NewKeys returns the faded number of keys that have chosen a node by its load.
func (p *PoolView) NewKeys(node *Live, now mono.Time) uint64 {
	packed := node.NewKeys.Load()
	return uint64(uint32(packed)) >> max(p.fadingPeriod(now)-int64(packed>>32), 0)
}

// AddNewKey counts such a key. Concurrent calls may count as one.
func (p *PoolView) AddNewKey(node *Live, now mono.Time) {
	node.NewKeys.Store(uint64(p.fadingPeriod(now))<<32 | (p.NewKeys(node, now) + 1))
}

// SessionLoad returns the load that stands for the new sessions of n. Its unit is requests in flight divided
// by NodeView.EffectiveWeight. Twice as many sessions count as one more request on an average node, so no node gets
// all of them for being slightly less busy.
func (p *PoolView) SessionLoad(n *NodeView, now mono.Time) float64 {
	mean := float64(p.EffectiveWeight) / float64(p.ActiveNodes)
	sessions := float64(p.NewKeys(n.Live, now)) * mean / float64(n.EffectiveWeight)
	return float64(bits.Len64(uint64(sessions)/2)) / mean // counting the first would favor light nodes
}
