package sim

import (
	"slices"
	"time"

	"roost/internal/core"
	"roost/internal/traffic/pick"
)

func (o *storeOutage) isListed(n *node) bool { return slices.Contains(o.registry, n) }

// checkRoutes checks that all balancers have the same listed node for each key, and records it.
func (o *storeOutage) checkRoutes() {
	o.awaitTableInFlight()
	if o.check.failure != "" {
		return
	}
	used := map[*node]bool{}
	for _, g := range o.keys {
		n := o.ownerIn(o.balancers[0].devicePool(), g)
		for _, b := range o.balancers {
			o.checkRoute(b, g, n)
		}
		o.places[g], used[n] = n, true
	}
	if len(used) == 1 {
		o.check.fail("one node has all keys, while the registry lists %v", idsOf(o.registry))
	}
}

// awaitTableInFlight gives a table that has just been made a second to reach all balancers.
func (o *storeOutage) awaitTableInFlight() {
	differs := func(b *balancer) bool { return b.disk.manifest.Epoch != o.balancers[0].disk.manifest.Epoch }
	for end := o.now.Add(time.Second); o.now < end && slices.ContainsFunc(o.balancers, differs); {
		o.wait(10 * time.Millisecond)
	}
}

func (o *storeOutage) checkRoute(b *balancer, g *group, want *node) {
	a, obstacle := pick.Begin(b.devicePool(), &g.key, &pick.Request{}, 0, b.clock())
	if obstacle == core.NoObstacle {
		pick.Release(&a)
	}
	switch n := o.ownerIn(b.devicePool(), g); {
	case obstacle != core.NoObstacle || !o.isListed(o.node(a.ID)) || !o.isListed(n):
		o.check.fail("%s sends the %s %s to %q, with the refusal %v; want one of %v", b.id, o.kind, g.key.Bytes, a.ID, obstacle, idsOf(o.registry))
	case n != want:
		o.check.fail("%s has the %s %s on %s, unlike the first balancer", b.id, o.kind, g.key.Bytes, n.id)
	}
}

// checkStays fails if a snapshot takes a tenant from a node that is still listed.
func (o *storeOutage) checkStays(b *balancer, p *core.PoolView) {
	for _, g := range o.keys {
		from, to := o.places[g], o.ownerIn(p, g)
		if to != from && to != nil && o.isListed(from) && o.kind == idleTenants {
			o.check.fail("%s moved the %s %s from %s, which is still listed, to %s", b.id, o.kind, g.key.Bytes, from.id, to.id)
		}
	}
}

func (o *storeOutage) checkAllNodesHaveSlots() {
	if o.check.failure != "" {
		return
	}
	t := o.balancers[0].devicePool().Table
	for ref, slots := range t.HomeSlots() {
		if t.Roster[ref].IsOpen() && slots == 0 {
			o.check.fail("node %s has no slots", t.Roster[ref].ID)
		}
	}
}

func (o *storeOutage) checkStored() {
	for _, b := range o.balancers {
		if stored := o.stores[0].manifest; stored.Tables[devices] != b.disk.manifest.Tables[devices] {
			o.check.fail("after the outage, the store has epoch %s and %s has %s; want the same table", stored.Epoch, b.id, b.disk.manifest.Epoch)
		}
	}
}
