package sim

import (
	"slices"
	"time"

	"roost/internal/core"
	"roost/internal/traffic/pick"
)

const (
	movesPerCause = 2
	// In a gentle history, a step may leave a group on two nodes for maxSplit plus its size divided by the rate.
	// A scattered group is exempt: the leader does not pace it, so it waits its turn among all strays.
	maxSplit = 2 * time.Second
	// maxTwoSides is how long both sides of a partition may accept devices with strict owners. Gossip detects
	// a partition within 6 s.
	maxTwoSides = 8 * time.Second
	// From fullMemory on a node gets no new groups, and above maxMemory it gives some away.
	fullMemory, maxMemory = 0.75, 0.85
)

// allowGroupMoves records a cause for which groups may move. A stopped or paused balancer, a store failure
// and lost messages are not causes.
func (sim *simulation) allowGroupMoves() {
	if f := sim.fleet; f != nil {
		f.causes++
	}
}

// witnessChanged records that a balancer came or went. Only during a network fault may that change which
// members are reachable and which nodes are dead.
func (sim *simulation) witnessChanged() {
	if slices.ContainsFunc(sim.cut, func(to []int) bool { return slices.Max(to) > 0 }) {
		sim.allowGroupMoves()
	}
}

// checkArrival checks devices that are about to connect to a node.
func (f *fleet) checkArrival(b *balancer, d *batch, to *node) {
	f.addToDigest(uint64(b.site), uint64(to.site), uint64(d.group.key.Hash))
	f.check.notAtRest(b, "connects", d.group)
	if f.onArrival != nil {
		f.onArrival(d.group, to)
	}
	if d.node == nil {
		if f.gentle && f.now.Sub(to.roomAt) > fullNoticed && f.check.started && f.leaderPlaces(b, d.group) {
			f.check.fail("new group %v goes to the full node %s, which uses %.2f of its memory; want a node with room", d.group, to.id, to.memory())
		}
		return
	}
	if d.node == to && d.sentAway == pick.AtHome {
		return
	}
	if f.gentle && d.node == to && d.sentAway == pick.MovePaced && b.devicePool().Table.Epoch.Compare(d.sentBy) < 0 {
		f.check.fail("group %v was moved off %s, and %s routed it back with an older table", d.group, to.id, b.id)
	}
	f.logf("%d of %v go from %s to %s through %s", d.size, d.group, d.node.id, to.id, b.id)
	if d.node == to {
		d.needlessDisconnects++
	} else {
		d.moves++
	}
	if max(d.moves, d.needlessDisconnects) > movesPerCause*f.causes {
		f.check.fail("group %v moved %d times, and was disconnected %d times without moving; want at most %d of each for %d causes",
			d.group, d.moves, d.needlessDisconnects, movesPerCause*f.causes, f.causes)
	}
}

// leaderPlaces reports whether the leader could choose a new group's node: the group has a slot to itself,
// and the slot's owner is not dead.
func (f *fleet) leaderPlaces(b *balancer, g *group) bool {
	if slices.ContainsFunc(g.batches, func(d *batch) bool { return d.node != nil }) {
		return false // these devices join the others
	}
	if f.now.Sub(f.grownAt) < time.Second {
		return false // its slot may have been part of a shared one, and the next step has yet to move it
	}
	t, dead := b.devicePool().Table, b.devicePool().Liveness
	return t.Owner(dead, g.key.Hash) == t.Owner(nil, g.key.Hash) &&
		!slices.ContainsFunc(f.allGroups(), func(o *group) bool { return o != g && t.SlotOf(o.key.Hash) == t.SlotOf(g.key.Hash) })
}

// watchGroups checks four times a second that temporary states end in time.
func (f *fleet) watchGroups() {
	f.after(time.Second/4, f.watchGroups)
	f.watchNodes()
	if f.owner == core.Strict {
		f.checkSides()
	}
	if !f.gentle {
		return
	}
	for _, n := range f.nodes {
		if n.memory() < fullMemory || !n.up || !f.roomBeside(n) {
			n.roomAt = f.now
		}
	}
	for _, g := range f.groups {
		g.scattered = g.scattered && (g.split() || slices.ContainsFunc(g.batches, func(d *batch) bool { return d.at == nil || d.orphaned }))
		g.scattered = g.scattered || (g.split() && slices.ContainsFunc(g.batches, func(d *batch) bool { return f.failedLately(d.node) }))
		if !g.split() || g.scattered || f.isTentative(g) {
			g.wholeAt = f.now
		} else if lasted := f.now.Sub(g.wholeAt); lasted > maxSplit+time.Duration(g.size)*time.Second/time.Duration(f.rate) {
			f.check.fail("group %v has been on two nodes for %v, longer than a move may take", g, lasted)
		}
	}
}

// isTentative reports whether a balancer delays the move of a group, because the group is so new that the leader may have missed it.
func (f *fleet) isTentative(g *group) bool {
	return slices.ContainsFunc(f.balancers, func(b *balancer) bool { return b.serves() && b.devicePool().IsTentative(g.key.Hash) })
}

// roomBeside reports whether another node takes new groups.
func (f *fleet) roomBeside(n *node) bool {
	return slices.ContainsFunc(f.balancers[0].devicePool().Nodes, func(v core.NodeView) bool {
		return v.ID != n.id && v.EffectiveWeight > 0 && !f.failedLately(f.node(v.ID))
	})
}

// checkSides fails if two balancers keep accepting devices while no message can pass between them.
func (f *fleet) checkSides() {
	side := f.sides()
	for i, a := range f.balancers {
		for j, b := range f.balancers[:i] {
			if pair := [2]int{i, j}; side[i] == side[j] || !f.takesDevices(a) || !f.takesDevices(b) || f.lostDisks > 1 { // two balancers without state may form their own cluster
				f.agreedAt[pair] = f.now
			} else if lasted := f.now.Sub(f.agreedAt[pair]); lasted > maxTwoSides {
				f.check.fail("%s and %s have accepted devices with strict owners on both sides of a partition for %v, want at most %v", a.id, b.id, lasted, maxTwoSides)
			}
		}
	}
}

// sides returns a partition number for each balancer. Balancers that are connected, even indirectly, share one.
func (f *fleet) sides() []int {
	side := make([]int, len(f.balancers))
	for i, a := range f.balancers {
		side[i] = i
		for j, b := range f.balancers[:i] {
			if !a.up || a.paused || !b.up || b.paused || !f.connected(a.site, b.site) {
				continue
			}
			for k, joined := 0, side[j]; k < i; k++ {
				if side[k] == joined {
					side[k] = i
				}
			}
		}
	}
	return side
}

func (f *fleet) takesDevices(b *balancer) bool {
	if !b.serves() {
		return false
	}
	a, obstacle := pick.Begin(b.devicePool(), &f.groups[0].key, &pick.Request{}, 0, b.clock())
	if obstacle == core.NoObstacle {
		pick.Release(&a)
	}
	return obstacle == core.NoObstacle
}

// checkSettled checks where devices are a minute after the last fault. allAgree has already checked that
// drained nodes are closed.
func (f *fleet) checkSettled() {
	if f.check.failure != "" {
		return
	}
	for _, b := range f.balancers {
		if p := b.devicePool(); p.Minority || p.Pace.Paused {
			f.check.fail("after all faults: %s has Minority %v and Pace.Paused %v, want both false", b.id, p.Minority, p.Pace.Paused)
		}
	}
	for _, g := range f.groups {
		f.checkAtHome(g)
	}
	if !f.stays {
		f.checkJoined()
	}
	f.checkReturned()
}

// checkJoined fails if a node that an operator added is empty, while a node without a leak has many groups.
func (f *fleet) checkJoined() {
	const goodPart = 10 // groups
	if !slices.ContainsFunc(f.balancers, func(b *balancer) bool { return b.life == 1 }) {
		return // a join is not stored, so after a restart it waits for the next periodic rebalance
	}
	groups := map[*node]int{}
	for _, g := range f.groups {
		groups[g.batches[0].node]++
	}
	donor := slices.ContainsFunc(f.nodes, func(n *node) bool { return n.leak == 0 && groups[n] >= goodPart })
	for _, v := range f.balancers[0].devicePool().Nodes {
		if n := f.node(v.ID); donor && v.EffectiveWeight > 0 && groups[n] == 0 && slices.Contains(f.nodes[len(f.nodes)-2:], n) {
			f.check.fail("after all faults: the added node %s has no groups, want some", n.id)
		}
	}
}

func (f *fleet) checkAtHome(g *group) {
	p := f.balancers[0].devicePool()
	if g.split() {
		f.check.fail("after all faults: group %v is on several nodes, want one", g)
	}
	ref := p.Table.Owner(p.Liveness, g.key.Hash)
	if ref == core.NoNode {
		return // all nodes are drained or dead
	}
	owner := f.node(p.Nodes[ref].ID)
	for _, d := range g.batches {
		if d.at == nil || d.orphaned {
			f.check.fail("after all faults: %d devices of group %v have no working connection", d.size, g)
		} else if d.node != owner {
			f.check.fail("after all faults: group %v is on %s, want its owner %s", g, d.node.id, owner.id)
		}
	}
	ex := p.Table.Exception(g.key.Hash)
	mayBeShed := !f.stays && (ex == nil || ex.Cause != core.Pin)
	if mayBeShed && owner.memory() > maxMemory && f.roomBeside(owner) {
		f.check.fail("after all faults: %s uses %.2f of its memory and still has group %v, want at most %.2f", owner.id, owner.memory(), g, maxMemory)
	}
}
