package sim

import (
	"slices"
	"time"

	"roost/internal/core"
	"roost/internal/core/mono"
)

// A group may change its owner only for a cause that docs/reference/rooms.md lists. The checker records each
// node's history independently, and compares every snapshot of every balancer with its predecessor.

const (
	// learnTime is how long it takes until all balancers know of a new group, and have saved it.
	learnTime = saveHistoryEvery + 2*time.Second
	// recoveryTime is how long health checks may take to find that a node works again.
	recoveryTime = 8 * time.Second
)

// excuses are the reasons for which groups may have left a node so far.
type excuses struct {
	failed bool // for longer than the grace time
	held   bool // it was drained or removed
	memory bool

	outFrom, outTo mono.Time // its last outage; one that follows within recoveryTime extends it
}

// disrupt records that balancers may disagree about nodes or tables.
func (sim *simulation) disrupt() {
	if sim.fleet != nil {
		sim.fleet.disrupted = true
	}
}

func (sim *simulation) loseDisk() {
	if sim.fleet != nil {
		sim.fleet.lostDisks++
		sim.fleet.disrupted = true
	}
}

// excuseNode records an operator's change to a node. If groups move when needed, a join starts a rebalance, and so does
// the return of a node without groups.
func (sim *simulation) excuseNode(id core.NodeID, joins bool) {
	if f, n := sim.fleet, sim.node(id); f != nil {
		n.excuses.held = true
		f.allowRebalance(joins || !f.wasFirstOwner(n))
	}
}

// allowRebalance records whether a node has arrived, which may start a rebalance unless groups move only when required.
func (f *fleet) allowRebalance(arrived bool) {
	f.rebalanced = f.rebalanced || (arrived && !f.stays)
}

func (sim *simulation) excusePin(key string) {
	if f := sim.fleet; f != nil {
		for _, g := range f.groups {
			g.pinned = g.pinned || string(g.key.Bytes) == key
		}
	}
}

func (f *fleet) allGroups() []*group { return slices.Concat(f.groups, f.sleepers) }

func (f *fleet) wasFirstOwner(n *node) bool {
	return slices.ContainsFunc(f.allGroups(), func(g *group) bool { return g.first == n && !g.pinned })
}

// watchNodes records outages and memory shortages. A full node counts as out only if no balancer may be
// able to confirm its connections.
func (f *fleet) watchNodes() {
	allWell := !slices.ContainsFunc(f.balancers, func(b *balancer) bool { return !b.serves() }) && f.loss == 0
	for _, n := range f.nodes {
		e := &n.excuses
		e.memory = e.memory || n.memory() > maxMemory
		out := !n.up || n.paused || (n.full && (n.devices == 0 || !allWell))
		if !out && !n.full {
			continue
		}
		f.allowRebalance(!f.wasFirstOwner(n))
		if !f.failedLately(n) || !out {
			e.outFrom = f.now
		}
		e.outTo = f.now
		if out && f.now.Sub(e.outFrom)+recoveryTime >= f.grace {
			e.failed = true
		}
	}
}

func (f *fleet) failedLately(n *node) bool {
	return n != nil && n.excuses.outTo != 0 && f.now.Sub(n.excuses.outTo) < recoveryTime
}

// awaitKnown starts to check a group when it has been connected for a while.
func (f *fleet) awaitKnown(g *group) {
	d := g.batches[0]
	if d.at == nil {
		f.after(time.Second, func() { f.awaitKnown(g) })
		return
	}
	b := d.at
	b.after(learnTime, func() { f.setKnown(b, g) })
}

func (f *fleet) setKnown(b *balancer, g *group) {
	if !g.known {
		g.known, g.first = true, f.ownerIn(b.devicePool(), g)
		g.neverLeft = len(g.left) == 0
	}
}

func (f *fleet) ownerIn(p *core.PoolView, g *group) *node {
	if ref := p.Table.Owner(p.Liveness, g.key.Hash); ref != core.NoNode {
		return f.node(p.Table.Roster[ref].ID)
	}
	return nil
}

// checkOwners checks a snapshot before it is in use.
func (f *fleet) checkOwners(b *balancer, next *core.Snapshot) {
	was, is := b.lastPool, &next.Pools[0]
	b.lastPool = is
	if was != nil && is.Table.SlotBits > was.Table.SlotBits {
		f.grownAt = f.now
	}
	if f.onSnapshot != nil {
		f.onSnapshot(b, is)
	}
	if was == nil || f.disrupted || (was.Table == is.Table && was.Liveness == is.Liveness) {
		return
	}
	f.watchNodes()
	for _, g := range f.allGroups() {
		from, to := f.ownerIn(was, g), f.ownerIn(is, g)
		addedMeanwhile := b.snap == nil && g.addedAt > b.endedAt // the earlier process never routed it
		if from == to || from == nil || to == nil || addedMeanwhile {
			continue
		}
		// While the owner in the table is dead, the next node only stands in, and may change with the table.
		listed := f.node(was.Table.Roster[was.Table.Owner(nil, g.key.Hash)].ID)
		if g.known && !f.hasCause(g, from, to, is.Table) && !(listed != from && listed.excuses.failed) {
			f.check.fail("%s moved group %v from %s to %s without a cause", b.id, g, from.id, to.id)
		}
		g.left = append(g.left, from, f.node(is.Table.Roster[is.Table.Owner(nil, g.key.Hash)].ID))
	}
}

func (f *fleet) hasCause(g *group, from, to *node, t *core.Table) bool {
	returns := slices.Contains(g.left, to) && (to.excuses.failed || to.excuses.held)
	if from.excuses.failed || from.excuses.held || g.pinned || returns {
		return true
	}
	connected := slices.ContainsFunc(f.groups, func(o *group) bool { return t.SlotOf(o.key.Hash) == t.SlotOf(g.key.Hash) })
	sheds := !f.stays && (from.excuses.memory || from.memory() > maxMemory)
	return connected && (f.rebalanced || sheds)
}

// checkReturned fails if a group is not back on its first owner, although the only faults were failures and
// drains, and they are over.
func (f *fleet) checkReturned() {
	if !f.gentle || f.rebalanced || slices.ContainsFunc(f.nodes, func(n *node) bool { return n.leak > 0 || n.excuses.memory }) {
		return
	}
	p := f.balancers[0].devicePool()
	for _, g := range f.allGroups() {
		back := slices.ContainsFunc(p.Nodes, func(v core.NodeView) bool { return g.first != nil && v.ID == g.first.id && v.EffectiveWeight > 0 })
		if owner := f.ownerIn(p, g); back && g.neverLeft && owner != g.first {
			f.check.fail("after all faults: group %v is on %s, want its first owner %s", g, owner.id, g.first.id)
		}
	}
}
