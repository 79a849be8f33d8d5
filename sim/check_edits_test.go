package sim

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"roost/internal/core"
	"roost/internal/plan/control"
)

// subject is the target of an operator's change: a node's drain, a node's listing, or a pin.
type subject struct {
	kind string
	pool core.PoolID
	name string
}

func (s subject) String() string { return fmt.Sprint(s.kind, " ", s.pool, " ", s.name) }

func (s subject) isSet(e *core.Edits) bool {
	p := e.Pools[s.pool]
	switch s.kind {
	case "add":
		return slices.ContainsFunc(p.Nodes, func(n core.Node) bool { return string(n.ID) == s.name })
	case "pin":
		return slices.ContainsFunc(p.Pins, func(pin core.PinIntent) bool { return pin.Key == s.name })
	}
	_, held := p.Holds[core.NodeID(s.name)]
	return held
}

// changeRecord is a change that may have taken effect.
type changeRecord struct {
	by      *balancer
	set     bool
	binding bool // it was acknowledged, and no fault allows its loss
}

// recordChange records the response to an operator's change.
func (c *checker) recordChange(b *balancer, s subject, set bool, err error) {
	if refusal, ok := errors.AsType[*core.ChangeError](err); ok && refusal.Code != core.CodeStoreUnavailable {
		return
	}
	binding := err == nil && c.wrongClocks == 0 && !c.storeRestored
	c.changes[s] = append(c.changes[s], changeRecord{b, set, binding})
}

// excuseChanges allows the loss of the changes that were stored on a balancer's disk, or of all if b is nil.
func (c *checker) excuseChanges(b *balancer) {
	for _, records := range c.changes {
		for i := range records {
			records[i].binding = records[i].binding && b != nil && (records[i].by != b || b.store != nil)
		}
	}
}

// checkChanges fails if an acknowledged change is not in effect, and no later change explains that.
func (c *checker) checkChanges() {
	if len(c.sim.stores) > 1 {
		return
	}
	subjects := slices.SortedFunc(maps.Keys(c.changes), func(a, b subject) int { return cmp.Compare(a.String(), b.String()) })
	for _, b := range c.sim.balancers {
		if !b.up {
			continue
		}
		for _, s := range subjects {
			isSet := s.isSet(b.ledger.Edits())
			for _, r := range slices.Backward(c.changes[s]) {
				if r.set == isSet {
					break
				}
				if r.binding {
					c.fail("acknowledged change lost: %s acknowledged %q = %t, but it is %t on %s", r.by.id, s, r.set, isSet, b.id)
				}
			}
		}
	}
}

// longestHold is how long a balancer holds a manifest whose addresses it cannot get.
const longestHold = 5 * time.Second

// noteOffer records since when a balancer has had a manifest that it has not installed.
func (c *checker) noteOffer(b *balancer, e control.Event) {
	r := c.records[b.id]
	if offer, ok := e.(control.ManifestReceived); ok && offer.Epoch.Compare(r.epoch) > 0 {
		r.offeredAt = cmp.Or(r.offeredAt, c.sim.now)
		r.offeredTerm = max(r.offeredTerm, offer.Epoch.Term)
	}
}

// checkAddresses fails if a running balancer installs a table with a node whose address it lacks. That is
// allowed only after its wait has timed out, or if other balancers lack the address too.
func (c *checker) checkAddresses(b *balancer, was, is *core.PoolView) {
	offeredAt := c.records[b.id].offeredAt
	waited := offeredAt != 0 && c.sim.now.Sub(offeredAt) >= longestHold
	if was.Table == is.Table || is.Table.Sharded || waited || !slices.Contains(c.sim.pools(), is.ID) || is.Table.Epoch.Leader == b.member.Incarnation {
		return
	}
	for ref, n := range is.Nodes {
		isNew := !slices.ContainsFunc(was.Table.Roster, func(r core.RosterNode) bool { return r.ID == n.ID && r.Weight > 0 })
		if isNew && n.Addr == "" && is.Table.Roster[ref].Weight > 0 && !c.lackedByLender[nodeKey{is.ID, n.ID}] {
			c.fail("%s installs a table of %s with %s, whose address it does not know", b.id, is.ID, n.ID)
		}
	}
}

// noteLoan records the requested addresses that a lender did not have.
func (c *checker) noteLoan(requested control.NodeNames, lent control.Addresses) {
	for pool, ids := range requested {
		for _, id := range ids {
			if !slices.ContainsFunc(lent[pool], func(n core.Node) bool { return n.ID == id }) {
				c.lackedByLender[nodeKey{pool, id}] = true
			}
		}
	}
}
