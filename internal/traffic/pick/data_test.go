package pick_test

import (
	"testing"
	"time"

	"roost/internal/core"
	"roost/internal/plan/tables/place"
	"roost/internal/traffic/pick"
)

// dataPool returns a pool that keeps data on two shards, a key, the key's shard and the other one.
func dataPool(t *testing.T, holdFor time.Duration) (p *core.PoolView, k *core.Key, own, other core.NodeRef) {
	policy := owned
	policy.HoldFor = holdFor
	p = pool(t, policy, 1, 1)
	in := place.Input{Pool: "p", Hash: core.ShardHash(), Policy: policy}
	for _, n := range p.Table.Roster {
		in.Nodes = append(in.Nodes, core.Node{ID: n.ID, Weight: n.Weight})
		in.Shards = append(in.Shards, n.ID)
	}
	table, err := place.Build(nil, in)
	if err != nil {
		t.Fatal(err)
	}
	p.Table = table
	k = key("tenant")
	own = order(p, k)[0]
	return p, k, own, 1 - own
}

func TestKeyWithDataUsesNoNodeButItsShard(t *testing.T) {
	for _, c := range []struct {
		name            string
		own, other      []string
		holdFor         time.Duration
		refuseUnhealthy bool
		isDisputed      bool
		why             core.Why
		obstacle        core.Obstacle
	}{
		{name: "healthy", why: core.WhyHome},
		{name: "a peer has another layout", isDisputed: true, obstacle: core.LayoutsDiffer},
		{name: "shard declines", own: []string{"declines"}, holdFor: time.Second, obstacle: core.OwnerUndecided},
		{name: "all decline", own: []string{"ejected", "dead", "declines"}, other: []string{"ejected", "dead"}, obstacle: core.OwnerUnreachable},
		{name: "shard is dead, but connects", own: []string{"ejected", "dead", "connects"}, holdFor: time.Second, why: core.WhyLastResort},
		{name: "shard is dead", own: []string{"ejected", "dead"}, obstacle: core.OwnerUnreachable},
		{name: "shard is dead, with hold_for", own: []string{"ejected", "dead"}, holdFor: time.Second, obstacle: core.OwnerUndecided},
		{name: "all are dead", own: []string{"ejected", "dead"}, other: []string{"ejected", "dead"}, why: core.WhyLastResort},
		{name: "all are dead, with fallback: refuse", own: []string{"ejected", "dead"}, other: []string{"ejected", "dead"},
			refuseUnhealthy: true, obstacle: core.OwnerUnreachable},
		{name: "shard is closed, and the other is dead", own: []string{"closed"}, other: []string{"ejected", "dead"},
			holdFor: time.Second, obstacle: core.OwnerUndecided},
	} {
		t.Run(c.name, func(t *testing.T) {
			p, k, own, other := dataPool(t, c.holdFor)
			setState(p, own, c.own...)
			setState(p, other, c.other...)
			p.Settings.RefuseUnhealthy = c.refuseUnhealthy
			if c.isDisputed {
				p.Rival = &core.Rival{}
			}
			if c.obstacle != core.NoObstacle {
				refused(t, p, k, &pick.Request{}, c.obstacle)
				return
			}
			begin(t, p, k, &pick.Request{}, own, c.why)
		})
	}
}
