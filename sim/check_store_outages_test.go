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
		if was := o.places[g]; was != nil && was != n {
			o.lent[g] = len(o.registry) < len(o.old)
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
	a, refusal := pick.Begin(b.devicePool(), &g.key, &pick.Request{}, 0, b.clock())
	if refusal == core.NotRefused {
		pick.Release(&a)
	}
	switch n := o.ownerIn(b.devicePool(), g); {
	case refusal != core.NotRefused || !o.isListed(o.node(a.ID)) || !o.isListed(n):
		o.check.fail("%s sends the %s %s to %q, with the refusal %v; want one of %v", b.id, o.kind, g.key.Bytes, a.ID, refusal, idsOf(o.registry))
	case n != want:
		o.check.fail("%s has the %s %s on %s, unlike the first balancer", b.id, o.kind, g.key.Bytes, n.id)
	}
}

// checkStays fails if a snapshot takes state from a node that is still listed.
func (o *storeOutage) checkStays(b *balancer, p *core.PoolView) {
	for _, g := range o.keys {
		from, to := o.places[g], o.ownerIn(p, g)
		if to != from && to != nil && o.isListed(from) && !o.mayMove(g, to) {
			o.check.fail("%s moved the %s %s from %s, which is still listed, to %s", b.id, o.kind, g.key.Bytes, from.id, to.id)
		}
	}
}

func (o *storeOutage) mayMove(g *group, to *node) bool {
	switch {
	case o.kind == tenants:
		return false
	case o.kind == cachedKeys || !o.forAll: // a leader with the store gives each new node its share
		return true
	case o.kind == connectedRooms:
		return false
	}
	// No balancer knows where the other kinds are in use, so they follow their slots.
	return o.lent[g] && slices.Contains(o.fresh, to) || len(o.late) > 0
}

// noteLateNodes finds the nodes that will get their shares when the store returns. There may be some only
// if a balancer has lost its record of a vacancy.
func (o *storeOutage) noteLateNodes() {
	if o.check.failure != "" {
		return
	}
	clear(o.lent)
	t := o.balancers[0].devicePool().Table
	for ref, slots := range t.HomeSlots() {
		if t.Roster[ref].IsOpen() && slots == 0 {
			o.late = append(o.late, o.node(t.Roster[ref].ID))
		}
	}
	if len(o.late) > 0 && (o.surges || !o.restarted) {
		o.check.fail("the new nodes %v have no slots, although as many old ones have left", idsOf(o.late))
	}
}

func (o *storeOutage) checkStored() {
	for _, b := range o.balancers {
		if stored := o.stores[0].manifest; stored.Tables[devices] != b.disk.manifest.Tables[devices] {
			o.check.fail("after the outage, the store has epoch %s and %s has %s; want the same table", stored.Epoch, b.id, b.disk.manifest.Epoch)
		}
	}
}
