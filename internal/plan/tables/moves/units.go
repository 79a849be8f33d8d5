package moves

import (
	"cmp"
	"iter"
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
	lender     *node // for an empty slot, the node that gets the slot back once it receives groups again

	seenAt        mono.Time // when it last had connections in the census
	usedAt        mono.Time // when it was last in use, including connections too brief for the census
	movingUntil   mono.Time // until then, counts are ignored because it is still moving
	cooldownUntil mono.Time // end of the cooldown after an optional move
	appearedAt    mono.Time // when the census first had it; 0 if the leader certainly knows of it

	name     string // key of a large group, if this balancer has its connections
	lastSize int    // last nonzero size of a large group
}

// occupied reports whether the unit has a group, connected or not. u may be nil.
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
	reliable := conns > 0 || certain || p.now.Sub(u.seenAt) >= reconnectTime
	if reliable && p.now >= u.movingUntil {
		u.size = int(conns)
	}
	p.reconnecting = p.reconnecting || u.size != int(conns)
	if !u.occupied() {
		u.owner = nil
		u.home = nil
	}
}

// followTable adapts the units to the current table. last is the previously observed table, or nil.
func (p *Planner) followTable(last *core.Table) {
	t := p.pool.Table
	if last == nil || last.Hash != t.Hash {
		p.slots = make([]*unit, t.Slots())
		p.used = nil
		p.keys = map[core.KeyHash]*unit{}
		p.seen = nil
		return
	}
	if last.SlotBits == t.SlotBits {
		return
	}
	old := p.slots
	p.slots = make([]*unit, t.Slots())
	p.used = nil
	inUse := make([]bool, t.Slots())
	for _, s := range p.seen {
		for slot, end := s.index.Slots(t.SlotBits); slot < end; slot++ {
			inUse[slot] = true
		}
	}
	for slot := range uint32(t.Slots()) {
		first, _ := rescale(slot, t.SlotBits, last.SlotBits)
		was := old[first]
		if was == nil || (was.lender == nil && !inUse[slot]) {
			continue
		}
		p.slots[slot] = &unit{owner: was.owner, home: was.home, lender: was.lender, shed: was.shed, cooldownUntil: was.cooldownUntil, appearedAt: was.appearedAt}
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
	p.addKeys()
	apart, large := p.observeKeys(counts)
	p.rememberSlots()
	for _, slot := range p.used {
		u := p.slots[slot]
		conns := counts[slot]
		u.slot = slot
		u.large = large[slot]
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

// addKeys creates the units of groups that are large or have an exception.
func (p *Planner) addKeys() {
	t := p.pool.Table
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
	for k, conns := range p.pool.Census.Keys {
		if conns >= largeGroup || t.Exception(k) != nil {
			add(k)
		}
	}
	for ex := range exceptions(t) {
		if _, remembered := p.lastUse(ex.Key); remembered || isMove(ex) {
			add(ex.Key)
		}
	}
}

// observeKeys updates the groups that are separate units. It returns their connection counts by
// slot, and the slots that contain such a group without an exception.
func (p *Planner) observeKeys(counts []uint32) (apart map[uint32]uint32, large map[uint32]bool) {
	t := p.pool.Table
	census := &p.pool.Census
	apart = map[uint32]uint32{}
	large = map[uint32]bool{}
	for k, u := range p.keys {
		ex := t.Exception(k)
		shrunk := ex == nil && counts[u.slot] > 0 // applies if the census does not list the key
		u.usedAt, u.remembered = p.lastUse(k)
		p.observeCount(u, census.Keys[k], shrunk || p.pool.Settings.WhenIdle)
		sleeps := u.remembered && !shrunk
		if u.size == 0 && !isMove(ex) && !sleeps {
			delete(p.keys, k)
			continue
		}
		u.name = cmp.Or(census.Names[k], u.name)
		u.lastSize = cmp.Or(u.size, u.lastSize)
		apart[u.slot] += census.Keys[k]
		large[u.slot] = large[u.slot] || (ex == nil && u.size > 0)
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

// exception returns the unit's exception, or nil if the unit is a slot or a group that follows its
// slot.
func (p *Planner) exception(u *unit) *core.Exception {
	if u.key == 0 {
		return nil
	}
	return p.pool.Table.Exception(u.key)
}

// isMove reports whether a step has made the exception, which may be nil.
func isMove(ex *core.Exception) bool { return ex != nil && ex.Cause == core.MovedGroup }

// pinned reports whether a unit has an exception that no step has made, so that the planner must not move it.
func (p *Planner) pinned(u *unit) bool {
	ex := p.exception(u)
	return ex != nil && ex.Cause != core.MovedGroup
}
