package moves

import (
	"cmp"
	"iter"
	"maps"
	"slices"
	"time"

	"roost/internal/core"
	"roost/internal/core/mono"
)

const (
	// largeGroup is the number of connections at which a group moves independently of its slot.
	largeGroup = 100
	// reconnectTime is how long a unit's connections may be missing before they count as gone. By
	// default, clients wait up to 10 s before reconnecting.
	reconnectTime = 15 * time.Second
	// keepException is the minimum time for which a moved group without connections keeps its
	// exception.
	keepException = 5 * time.Minute
)

// unit is a set of connections that move together: all groups of a slot, or a single group that is
// large or has an exception.
type unit struct {
	key        core.KeyHash // 0 if the unit is a slot
	slot       uint32
	large      bool // the slot has a large group without an exception, which would move with it
	remembered bool // in use within MoveSettings.Remember
	hasSleeper bool // the slot has a group without connections; never set in a pool with only coarse ranges
	shed       bool // last moved off a node that was short of memory
	size       int
	owner      *node // as last observed
	home       *node // node that it left in a failure or drain, and will return to
	lender     *node // for an empty slot, the node that gets it back once it has room

	seenAt        mono.Time // when it last had connections in the census
	usedAt        mono.Time // when it was last in use, including connections too brief for the census
	movingUntil   mono.Time // until then, counts are ignored because it is still moving
	cooldownUntil mono.Time // end of the cooldown after an optional move

	name     string // key of a large group, if this balancer has its connections
	lastSize int    // last nonzero size of a large group
}

func (u *unit) occupied() bool { return u != nil && (u.size > 0 || u.large || u.remembered) }

// unitAt returns the unit of a slot, and creates it if necessary.
func (p *Planner) unitAt(slot uint32) *unit {
	if p.slots[slot] == nil {
		p.slots[slot] = new(unit)
	}
	return p.slots[slot]
}

// observeCount updates a unit's size from a count. certain means that a count of 0 is final, and not
// due to clients that are reconnecting.
func (p *Planner) observeCount(u *unit, conns uint32, certain bool) {
	if conns > 0 {
		u.seenAt = p.now
	}
	if p.now >= u.movingUntil && (conns > 0 || certain || p.now.Sub(u.seenAt) >= reconnectTime) {
		u.size = int(conns)
	}
	p.reconnecting = p.reconnecting || u.size != int(conns)
	if !u.occupied() {
		u.owner, u.home = nil, nil
	}
}

// followTable adapts the units to the current table. last is the previously observed table, or nil.
func (p *Planner) followTable(last *core.Table) {
	t := p.pool.Table
	if last == nil || last.Hash != t.Hash {
		p.slots, p.used, p.keys, p.seen = make([]*unit, t.Slots()), nil, map[core.KeyHash]*unit{}, nil
		return
	}
	if last.SlotBits == t.SlotBits {
		return
	}
	old := p.slots
	p.slots, p.used = make([]*unit, t.Slots()), nil
	inUse := slices.Clone(p.slotCounts())
	for _, s := range p.seen {
		for slot, end := s.index.Slots(t.SlotBits); slot < end; slot++ {
			inUse[slot] = 1
		}
	}
	for slot := range uint32(t.Slots()) {
		first, _ := rescale(slot, t.SlotBits, last.SlotBits)
		was := old[first]
		if was == nil || was.lender == nil && inUse[slot] == 0 {
			continue
		}
		p.slots[slot] = &unit{owner: was.owner, home: was.home, lender: was.lender, shed: was.shed, cooldownUntil: was.cooldownUntil}
		if was.occupied() {
			p.used = append(p.used, slot) // observeSizes drops the parts that have no group
		}
	}
	for k, u := range p.keys {
		u.slot = t.SlotOf(k)
	}
}

// rescale maps the i-th of 1<<from equal parts of the hash space to the range [first, end) of the
// 1<<to parts that overlap it.
func rescale(i uint32, from, to uint8) (first, end uint32) {
	if to < from {
		return i >> (from - to), i>>(from-to) + 1
	}
	return i << (to - from), (i + 1) << (to - from)
}

// observeSizes updates the units from the census and the remembered ranges.
func (p *Planner) observeSizes() {
	p.reconnecting = false
	counts := p.slotCounts()
	apart, large := p.observeKeys(counts)
	p.rememberSlots()
	for _, slot := range p.used {
		u, conns := p.slots[slot], counts[slot]
		u.slot, u.large = slot, large[slot]
		p.observeCount(u, conns-min(conns, apart[slot]), conns > 0 || p.pool.Settings.WhenIdle)
		if u.occupied() {
			u.lender = nil
		}
	}
	p.used = slices.DeleteFunc(p.used, func(slot uint32) bool { return !p.slots[slot].occupied() })
	p.counted = 0
	for _, conns := range p.pool.Census.Slots {
		p.counted += int(conns)
	}
}

// observeKeys updates the groups that are separate units. It returns their connection counts by
// slot, and the slots that contain such a group without an exception.
func (p *Planner) observeKeys(counts []uint32) (apart map[uint32]uint32, large map[uint32]bool) {
	t, census := p.pool.Table, &p.pool.Census
	add := func(k core.KeyHash) {
		if p.keys[k] != nil || k == 0 {
			return
		}
		u := &unit{key: k, slot: t.SlotOf(k), seenAt: p.now}
		if t.Exception(k) == nil {
			u.home = p.unitAt(u.slot).home
		}
		p.keys[k] = u
	}
	for k, conns := range census.Keys {
		if conns >= largeGroup || t.Exception(k) != nil {
			add(k)
		}
	}
	for ex := range exceptions(t) {
		if _, remembered := p.lastUse(ex.Key); remembered || ex.Cause == core.MovedGroup {
			add(ex.Key)
		}
	}
	apart, large = map[uint32]uint32{}, map[uint32]bool{}
	for k, u := range p.keys {
		ex := t.Exception(k)
		shrunk := ex == nil && counts[u.slot] > 0 // applies if the census does not list the key
		u.usedAt, u.remembered = p.lastUse(k)
		p.observeCount(u, census.Keys[k], shrunk || p.pool.Settings.WhenIdle)
		moved := ex != nil && ex.Cause == core.MovedGroup
		sleeps := u.remembered && !shrunk
		if u.size == 0 && !moved && !sleeps {
			delete(p.keys, k)
			continue
		}
		u.name, u.lastSize = cmp.Or(census.Names[k], u.name), cmp.Or(u.size, u.lastSize)
		apart[u.slot] += census.Keys[k]
		large[u.slot] = large[u.slot] || ex == nil && u.size > 0
	}
	return apart, large
}

func exceptions(t *core.Table) iter.Seq[*core.Exception] {
	return func(yield func(*core.Exception) bool) {
		for _, page := range t.Pages {
			for i := range page.Exceptions {
				if !yield(&page.Exceptions[i]) {
					return
				}
			}
		}
	}
}

// assignUnits assigns each unit to its owner and recomputes the nodes' totals.
func (p *Planner) assignUnits() {
	p.total = 0
	for _, n := range p.nodes {
		n.units, n.sleepers = n.units[:0], n.sleepers[:0]
		n.mixed = 0
		n.load, n.pinned, n.groups, n.pins, n.displaced, n.returning = 0, 0, 0, 0, 0, 0
	}
	returned := false
	p.eachOccupied(p.pool.Dead, func(u *unit, n *node) {
		returned = returned || u.home == n
		p.observeOwner(u, n)
		p.total += u.size
		n.load += u.size
		switch {
		case p.pinned(u):
			n.pinned += u.size
			n.pins++
		case u.large, u.size == 0 && u.key != 0 && p.exception(u) == nil:
			return // Count a large group and its slot once: as the key while connected, otherwise as the slot.
		case u.size == 0:
			n.sleepers = append(n.sleepers, u)
		default:
			n.units = append(n.units, u)
			if u.hasSleeper {
				n.mixed++
			}
		}
		n.groups++
		if u.home != nil {
			u.home.displaced++
		}
	})
	for _, n := range p.nodes {
		sortBySize(n.units)
		ownsNone := n.displaced == 0 && n.groups == n.pins
		// A returning node has or gets back its own groups, and no others. It counts as a new node
		// only if it has none. A balancer that has missed the drain leaves that decision to the others.
		returnsEmpty := n.back && ownsNone && !n.missedDrain
		n.arrived = n.arrived || returnsEmpty || returned && n.recheck
		// A failure or split soon after a join can take the new node's groups away again.
		wasEmpty := n.empty
		n.empty = n.open() && !n.Doubted && ownsNone
		n.arrived = n.arrived || n.empty && !wasEmpty && n.joinedAt != 0 && p.now.Sub(n.joinedAt) < outageCooldown
		for _, units := range [...][]*unit{n.units, n.sleepers} {
			for _, u := range units {
				if p.canReturnHome(u) {
					u.home.returning++
				}
			}
		}
	}
}

// observeOwner records a change of owner. That includes moves caused by a node failure or made by
// another leader, because this balancer may take the next step.
func (p *Planner) observeOwner(u *unit, owner *node) {
	from := u.owner
	u.owner = owner
	if from != nil && from != owner && p.inRoster(from) {
		cause := p.causeOf(u, from, owner)
		p.noteLargeMove(u, from, owner, cause)
		p.noteHome(u, from, owner, cause)
		if u.size > 0 {
			u.movingUntil = p.now.Add(reconnectTime).Add(time.Duration(u.size) * time.Second / time.Duration(p.pool.Settings.Rate))
		}
		u.shed = from.short
		if !cause.forced() && cause != Return { // a rebalance would take the cooldown of a return for an even load
			u.cooldownUntil = p.now.Add(moveCooldown)
		}
	}
	if u.home != nil && !p.mayReturn(u) {
		u.home = nil
	}
}

// eachOccupied calls f for each occupied unit that has an owner, in a deterministic order.
func (p *Planner) eachOccupied(dead *core.Liveness, f func(*unit, *node)) {
	t := p.pool.Table
	for _, slot := range p.used {
		if owner := t.SlotOwner(dead, slot); owner != core.NoNode {
			f(p.slots[slot], p.nodes[owner])
		}
	}
	for _, k := range slices.Sorted(maps.Keys(p.keys)) {
		if owner := t.Owner(dead, k); owner != core.NoNode && p.keys[k].occupied() {
			f(p.keys[k], p.nodes[owner])
		}
	}
}

// ownerIn returns a unit's owner in t, which must have the same hash as the observed table.
func (p *Planner) ownerIn(t *core.Table, dead *core.Liveness, u *unit) core.NodeRef {
	if u.key != 0 {
		return t.Owner(dead, u.key)
	}
	slot, _ := rescale(u.slot, p.pool.Table.SlotBits, t.SlotBits)
	return t.SlotOwner(dead, slot)
}

// exception returns the unit's exception, or nil if the unit is a slot or a group that follows its
// slot.
func (p *Planner) exception(u *unit) *core.Exception {
	if u.key == 0 {
		return nil
	}
	return p.pool.Table.Exception(u.key)
}

func (p *Planner) pinned(u *unit) bool {
	ex := p.exception(u)
	return ex != nil && ex.Cause != core.MovedGroup
}

// Keep returns the step that keeps groups on their current nodes in next, a table built from the
// observed one. Only empty slots therefore go to a new node immediately. If next is the observed
// table itself, the step records the successors of dead and closed nodes as owners, so that the
// groups later return in steps.
func (p *Planner) Keep(next *core.Table) Step {
	step, t := Step{Slots: map[uint32]core.NodeRef{}, Keys: map[core.KeyHash]core.NodeRef{}}, p.pool.Table
	if next.Hash != t.Hash {
		return step
	}
	if next != t {
		p.keepEmptySlots(next, step)
	}
	dead := p.pool.Dead
	if !slices.ContainsFunc(p.nodes, func(n *node) bool { return n.serves }) {
		dead = nil // clients are then sent to their first homes anyway
	}
	halvings := next.SlotBits - t.SlotBits
	p.eachOccupied(dead, func(u *unit, n *node) {
		if !next.Roster[n.ref].IsOpen() {
			return
		}
		if u.key != 0 {
			if ex := next.Exception(u.key); ex != nil && ex.Cause == core.MovedGroup && !slices.Contains(ex.Homes, n.ref) {
				step.Keys[u.key] = n.ref
			}
			return
		}
		for slot := u.slot << halvings; slot < (u.slot+1)<<halvings; slot++ {
			if next.Row(slot)[0] != n.ref {
				step.Slots[slot] = n.ref
			}
		}
	})
	return step
}

// DelaysDrain reports whether a draining node must stay open in the table: it owns groups that
// steps will move to another node, or that may stay until they are idle.
func (p *Planner) DelaysDrain(id core.NodeID) bool {
	n := p.byID[id]
	if n == nil || !slices.ContainsFunc(p.nodes, func(o *node) bool { return o != n && o.serves && !o.Draining }) {
		return false
	}
	return n.load > n.pinned || p.pool.Settings.WhenIdle && n.groups > n.pins
}

// HasGroups reports whether a node owns any group, connected or remembered. t is the table in use,
// which may be newer than the observed one.
func (p *Planner) HasGroups(t *core.Table, id core.NodeID) bool {
	n := p.byID[id]
	if n == nil {
		return false
	}
	found := n.groups > 0
	if last := p.pool.Table; found || t == last || t.Hash != last.Hash {
		return found
	}
	p.eachOccupied(p.pool.Dead, func(u *unit, _ *node) {
		owner := p.ownerIn(t, p.pool.Dead, u)
		found = found || owner != core.NoNode && t.Roster[owner].ID == id
	})
	return found
}
