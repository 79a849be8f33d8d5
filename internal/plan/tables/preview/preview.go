// Package preview compares a pool before and after a change and reports which keys move.
//
// It reports exactly the slots and pinned keys for which Table.Homes differs, and never concludes
// from a sample that no key moves. Comparing rows would not be enough: a drain changes no row, and
// keys move because closed nodes are skipped.
package preview

import (
	"cmp"
	"iter"
	"math"
	"slices"

	"roost/internal/core"
)

// Draft is the result of applying a change to a copy of its pool. A node has the same NodeRef
// before and after.
type Draft struct {
	Change        core.Change
	Edits, Next   *core.Edits // identical if the change is already in effect
	Before, After core.PoolView

	Loads   []core.NodeLoad     // long connections, in a pool with moves
	Awaited map[core.NodeID]int // groups that left a node in a failure or drain, and will return to it
	Stopped bool                // an operator has stopped rebalances
	Foreign bool                // only other balancers serve the pool
	Delayed bool                // the added node first waits for a node to replace; After shows the end of that wait
	// AllGroups, if not nil, yields the pool's groups with their owners before the change.
	AllGroups iter.Seq[core.Group]
	// Remembered, if not nil, returns the node that the pool remembers for a key, or "".
	Remembered func(core.KeyHash) core.NodeID
	// Sessions holds the sessions in use on each node, for all balancers. It is nil if the pool does not remember them.
	Sessions map[core.NodeID]int
	Differs  bool // the leader's table differs from the one this balancer would build
}

// tally counts keys or slots by how their first home changes.
type tally struct {
	all, moved float64
	others     float64 // moved, although the change is not about them or their node
	stranded   float64 // moved, but left without a healthy node
	later      float64 // still on the draining node, to move later
	to         map[core.NodeRef]float64
}

type comparison struct {
	*Draft
	core.Preview
	node core.NodeRef // the subject of the change, or NoNode
	key  string       // the subject of the change, or ""

	keys, slots, exceptions tally
	before, after           []core.NodeRef // homes computed by the last call of homesDiffer
}

// Compare returns a preview of the change's effects. inUse yields a sample of the keys in use, each
// with the number of keys that it represents.
func (t *Draft) Compare(inUse iter.Seq2[core.KeyHash, float64]) *core.Preview {
	c := comparison{Draft: t}
	c.findSubject()
	c.compareSlots()
	c.compareExceptions()
	for k, n := range inUse {
		c.About = c.About || n != 1
		if c.isException(k) { // the other keys that k represents follow their slots
			c.count(&c.keys, c.plainKey(c.After.Table.SlotOf(k)), n-1)
			n = 1
		}
		c.countMove(&c.keys, k, c.nodeOf(&c.Before, k), c.nodeOf(&c.After, k), n)
	}
	n := c.counted()
	c.InUse, c.Moved, c.Others, c.Later = c.round(c.keys.all), c.part(n.moved), c.part(n.others), c.part(n.later)
	for ref, keys := range n.to {
		c.To = append(c.To, core.NodeKeys{Node: c.name(ref), KeyCount: c.part(keys)})
	}
	slices.SortFunc(c.To, func(a, b core.NodeKeys) int {
		return cmp.Or(cmp.Compare(b.Share, a.Share), cmp.Compare(a.Node, b.Node))
	})
	c.InSteps = c.drainsInSteps() || (c.startsRebalance() && !c.Stopped && !c.After.Settings.Moves.WhenRequired) || c.returning() > 0
	c.Groups = c.movedGroups()
	c.Preview.ETag, c.Lines = t.ETag(), c.sentences()
	return &c.Preview
}

func (c *comparison) findSubject() {
	var id core.NodeID
	switch change := c.Change.(type) {
	case core.AddNode:
		id = change.Node.ID
	case core.RemoveNode:
		id = change.Node
	case core.SetWeight:
		id = change.Node
	case core.SetHold:
		id = change.Node
	case core.LiftHold:
		id = change.Node
	case core.SetPin:
		c.key = change.Pin.Key
	case core.RemovePin:
		c.key = change.Key
	}
	c.node = core.NoNode
	if i := slices.IndexFunc(c.After.Table.Roster, func(n core.RosterNode) bool { return n.ID == id }); i >= 0 {
		c.node = core.NodeRef(i)
	}
}

func (c *comparison) compareSlots() {
	for slot := range uint32(c.After.Table.Slots()) {
		k := c.plainKey(slot)
		if c.homesDiffer(k) {
			c.Slots = append(c.Slots, slot)
		}
		c.count(&c.slots, k, 1)
	}
}

func (c *comparison) compareExceptions() {
	pins := map[core.KeyHash]string{} // empty for exceptions that are not pins
	for _, page := range slices.Concat(c.Before.Table.Pages, c.After.Table.Pages) {
		for _, ex := range page.Exceptions {
			if ex.Cause != core.Pin {
				ex.Name = pins[ex.Key]
			}
			pins[ex.Key] = ex.Name
		}
	}
	for k, name := range pins {
		if name != "" && c.homesDiffer(k) {
			c.Pins = append(c.Pins, core.PinMoved{Key: name, Before: c.names(c.before), After: c.names(c.after)})
		}
		c.count(&c.exceptions, k, 1)
	}
	slices.SortFunc(c.Pins, func(a, b core.PinMoved) int { return cmp.Compare(a.Key, b.Key) })
}

// plainKey returns a key without an exception in a slot of the new table. Slots are only ever
// split, so it represents all such keys of that slot in both tables.
func (c *comparison) plainKey(slot uint32) core.KeyHash {
	k := core.KeyHash(slot) << (64 - c.After.Table.SlotBits)
	for c.isException(k) {
		k++
	}
	return k
}

func (c *comparison) isException(k core.KeyHash) bool {
	return c.Before.Table.Exception(k) != nil || c.After.Table.Exception(k) != nil
}

func (c *comparison) homesDiffer(k core.KeyHash) bool {
	c.before = c.Before.Table.Homes(c.Before.Liveness, k, c.before[:0])
	c.after = c.After.Table.Homes(c.After.Liveness, k, c.after[:0])
	return !slices.Equal(c.before, c.after)
}

// count adds n keys to t that started at their first home, and behave like k.
func (c *comparison) count(t *tally, k core.KeyHash, n float64) {
	from, to := firstHome(&c.Before, k), firstHome(&c.After, k)
	if c.After.KeepsSessions() && !c.isException(k) && from != core.NoNode && holdsKeys(&c.After, from) {
		to = from
	}
	c.countMove(t, k, from, to, n)
}

// countMove adds n keys to t that behave like k, and whose node is from before the change and to after it.
func (c *comparison) countMove(t *tally, k core.KeyHash, from, to core.NodeRef, n float64) {
	t.all += n
	if to == c.node && (c.drainsInSteps() || c.drainsSessions()) {
		t.later += n
	}
	if from == to || n == 0 {
		return
	}
	t.moved += n
	ofNode := c.node != core.NoNode && (from == c.node || to == c.node)
	if !ofNode && (c.key == "" || k != c.keyHash()) {
		t.others += n
	}
	if to == core.NoNode || unhealthy(&c.After, to) {
		t.stranded += n
		return
	}
	if t.to == nil {
		t.to = map[core.NodeRef]float64{}
	}
	t.to[to] += n
}

// nodeOf returns the node that serves a key: the node that the pool remembers for the key, if that node still holds its keys,
// or else the first home. A key with an exception always gets its first home.
func (c *comparison) nodeOf(p *core.PoolView, k core.KeyHash) core.NodeRef {
	if c.Remembered != nil && p.Table.Exception(k) == nil {
		id := c.Remembered(k)
		i := slices.IndexFunc(p.Nodes, func(n core.NodeView) bool { return n.ID == id })
		if i >= 0 && holdsKeys(p, core.NodeRef(i)) {
			return core.NodeRef(i)
		}
	}
	return firstHome(p, k)
}

// firstHome returns the node that receives a key's requests while no node is busy, or NoNode. In a
// pool with owners, an unhealthy owner keeps its keys until it is dead, which needs the agreement of all balancers.
func firstHome(p *core.PoolView, k core.KeyHash) core.NodeRef {
	if hasTenantsFile(p) { // a hash does not show the node, and no change by command gives a tenant another
		return core.NoNode
	}
	if p.Table.Sharded {
		return p.Table.FirstHome(k)
	}
	if p.HasOwners() {
		return p.Table.Owner(p.Liveness, k)
	}
	if p.ActiveNodes == 0 {
		return core.NoNode
	}
	w := p.Table.Walk(k)
	for {
		if ref, _ := w.Next(); ref == core.NoNode || p.Nodes[ref].TakesKeys {
			return ref
		}
	}
}

// unhealthy reports whether a node is dead, or is unhealthy on this balancer and not relayed through a peer.
func unhealthy(p *core.PoolView, ref core.NodeRef) bool {
	n := &p.Nodes[ref]
	relayed := n.Via != nil && (n.EffectiveWeight > 0 || p.HasOwners())
	return p.Liveness.IsDead(ref) || (n.Health == core.Unhealthy && !relayed)
}

// drainsInSteps reports whether the change drains a node that stays open in the table for its
// groups.
func (c *comparison) drainsInSteps() bool {
	_, hold := c.Change.(core.SetHold)
	return hold && len(c.Loads) > 0 && c.node != core.NoNode && !c.After.Table.Roster[c.node].Closed
}

// startsRebalance reports whether a node joins, returns or changes its weight in a pool that has
// groups.
func (c *comparison) startsRebalance() bool {
	if c.node == core.NoNode || c.After.Nodes[c.node].AdminState != core.AdminUp || c.After.Liveness.IsDead(c.node) || !c.hasGroups() || c.After.Settings.Moves.WhenIdle {
		return false
	}
	return int(c.node) >= len(c.Before.Nodes) || c.Before.Nodes[c.node].AdminState != core.AdminUp ||
		c.Before.Table.Roster[c.node].Weight != c.After.Table.Roster[c.node].Weight
}

// returning returns the number of groups that return to a node that the change puts back into
// service.
func (c *comparison) returning() int {
	if !c.startsRebalance() || int(c.node) >= len(c.Before.Nodes) || c.Before.Nodes[c.node].AdminState == core.AdminUp {
		return 0
	}
	return c.Awaited[c.name(c.node)]
}

func (c *comparison) hasGroups() bool {
	return slices.ContainsFunc(c.Loads, func(n core.NodeLoad) bool { return n.Connections > 0 })
}

// counted returns the tally to report: keys if any are in use, otherwise slots.
func (c *comparison) counted() *tally {
	if c.keys.all == 0 {
		return &c.slots
	}
	return &c.keys
}

func (c *comparison) part(n float64) core.KeyCount {
	if c.keys.all == 0 {
		return core.KeyCount{Share: n / c.slots.all}
	}
	return core.KeyCount{Keys: c.round(n), Share: n / c.keys.all}
}

// round rounds n to an integer, and to two significant digits if it is estimated from a sample.
func (c *comparison) round(n float64) int {
	unit := 1.0
	for c.About && n >= 100*unit {
		unit *= 10
	}
	return int(math.Round(n/unit) * unit)
}

func (c *comparison) keyHash() core.KeyHash { return c.After.Table.Hash.Sum([]byte(c.key)) }

func (c *comparison) name(ref core.NodeRef) core.NodeID { return c.After.Table.Roster[ref].ID }

func (c *comparison) names(refs []core.NodeRef) (ids []core.NodeID) {
	for _, ref := range refs {
		ids = append(ids, c.name(ref))
	}
	return ids
}
