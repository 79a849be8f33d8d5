package sim

import (
	"cmp"
	"slices"
	"time"

	"roost/internal/core"
	"roost/internal/core/mono"
)

const (
	// harmlessSilence moves no key, even without a grace time.
	harmlessSilence = 3 * time.Second
	// maxUnnoticed is the longest cut in which a node may stay healthy: an interval, and the timeouts of two checks. Such a
	// cut of all nodes may count towards the absence of those that return later.
	maxUnnoticed = 4 * time.Second
	// checkLag is how long the checks may take to find that a node has returned. A node must be healthy again
	// before its grace is over, so this time is part of the grace.
	checkLag = 2500 * time.Millisecond
	// maxFailover is how long an absent node may keep its keys beyond the tolerated time.
	maxFailover = 15*time.Second + checkLag
)

// absence is a period in which no balancer reaches a node, while they reach another one. Nothing else may move a key.
type absence struct {
	from  mono.Time
	lasts time.Duration
}

// tolerated returns the longest absence that must move no key.
func (o *outages) tolerated() time.Duration {
	if o.kind == plainRooms {
		return harmlessSilence
	}
	return max(harmlessSilence, o.grace-checkLag)
}

func (o *outages) mayLoseKeys(n *node) bool {
	a := o.absences[n]
	return min(a.lasts, o.now.Sub(a.from)) > o.tolerated() || o.mayRebalance
}

// startChecks records the home of each key, and checks all further snapshots.
func (o *outages) startChecks() {
	o.check.started = true
	for _, g := range o.keys {
		o.homes[g] = o.routedTo(o.balancers[0].devicePool(), g)
	}
	o.onSnapshot = func(b *balancer, p *core.PoolView) {
		for _, g := range o.keys {
			o.checkNode(b, g, o.routedTo(p, g))
		}
	}
}

// routedTo returns the owner of a key, or the node that stands in while all are dead.
func (o *outages) routedTo(p *core.PoolView, g *group) *node {
	return cmp.Or(o.ownerIn(p, g), o.node(p.Table.Roster[p.Table.Owner(nil, g.key.Hash)].ID))
}

// checkNode checks the node to which a balancer routes a key.
func (o *outages) checkNode(b *balancer, g *group, n *node) {
	if home := o.homes[g]; home != nil && n != home && !o.mayLoseKeys(home) {
		o.check.fail("%s moved the %s %s from %s to %s in %s; want it to wait for %v", b.id, o.kind, g.key.Bytes, home.id, n.id, o.fault, o.tolerated())
	}
}

// awaitAbsent lets an absence pass, and checks that a long one moves the nodes' keys.
func (o *outages) awaitAbsent(nodes []*node, from mono.Time, lasts time.Duration) {
	for _, n := range nodes {
		o.absences[n] = absence{from, o.now.Sub(from) + lasts}
		isEmpty := !slices.ContainsFunc(o.keys, func(g *group) bool { return o.homes[g] == n })
		o.mayRebalance = o.mayRebalance || (isEmpty && o.kind == connectedRooms)
	}
	if limit := o.tolerated() + maxFailover; lasts > limit {
		o.after(limit, func() { o.checkFailedOver(limit) })
	}
	o.wait(lasts)
}

func (o *outages) checkFailedOver(limit time.Duration) {
	for _, b := range o.balancers {
		for _, g := range o.keys {
			if n := o.routedTo(b.devicePool(), g); !o.connected(b.site, n.site) {
				o.check.fail("%s still routes the %s %s to %s in %s; want another node within %v", b.id, o.kind, g.key.Bytes, n.id, o.fault, limit)
			}
		}
	}
}

// checkKeptConnections fails if a room's connection was closed although its node had to keep the room.
func (o *outages) checkKeptConnections() {
	for _, g := range o.groups {
		if home := o.homes[g]; g.disconnected && !o.mayLoseKeys(home) {
			o.check.fail("the room %s lost a connection to %s in %s; want it to stay open", g.key.Bytes, home.id, o.fault)
		}
	}
}
