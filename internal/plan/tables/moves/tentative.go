package moves

import (
	"cmp"
	"slices"
	"time"

	"roost/internal/core"
	"roost/internal/core/mono"
)

// The census lags, so a slot that the leader moves as empty may just have got its first group. An independent broker
// would keep that group's sessions, so in a pool of them such a move is tentative (core.Tentative):
//
//  1. When a balancer installs a table, a slot becomes tentative if it leaves a node that still serves, and is empty
//     or has a group so new that the leader may have missed it. That does not apply to a slot that is taken back.
//  2. For tentativeFor, no client connects to a tentative slot. Any group that appears there is thus on the previous owner.
//  3. For takeBackWithin, the leader that has made the change gives such a slot back to the previous owner. No other
//     balancer does, because it may have missed tables in between. Of several changes of a slot, the earliest counts.

const (
	// ReportTentativeAfter is when a balancer has counted the last connections under the previous table, and should send
	// its census to the leader without further delay.
	ReportTentativeAfter = 750 * time.Millisecond
	// takeBackWithin is about 3 s more than the reports need, because a busy balancer is late at each of its steps.
	takeBackWithin = 4500 * time.Millisecond
	// tentativeFor leaves time to store and send the table that takes a change back.
	tentativeFor = takeBackWithin + 2500*time.Millisecond
)

// Change is the replacement of a balancer's table.
type Change struct {
	Before, After *core.Table
	Dead          *core.Liveness
	PlannedAt     mono.Time     // when this balancer has built After from Before; 0 if it has not
	ReportEvery   time.Duration // the pause between the censuses that this balancer sends
}

type tentativeChange struct {
	Change
	slots core.SlotSet
	at    mono.Time
}

// NoteChange makes the slots of a change tentative (rule 1), and reports whether there are any.
func (p *Planner) NoteChange(now mono.Time, c Change) bool {
	observed := p.pool.Table
	if !p.pool.Settings.OnDisk || c.Before.Hash != observed.Hash || c.After.Hash != observed.Hash {
		return false
	}
	p.expireChanges(now)
	knownUntil := cmp.Or(c.PlannedAt, now).Add(-c.ReportEvery - takeBackWithin) // the leader has seen the groups until then
	slots := core.SlotSet{SlotBits: c.After.SlotBits}
	for slot := range uint32(c.After.Slots()) {
		k := firstKey(slot, slots.SlotBits)
		from := c.previousOwner(k)
		to := c.After.SlotOwner(c.Dead, slot)
		if from == to || !c.staysOpen(from) {
			continue
		}
		u := p.slots[observed.SlotOf(k)]
		hasNewGroup := u.occupied() && u.appearedAt != 0 && u.appearedAt > knownUntil
		if !u.occupied() || (hasNewGroup && !p.hasJustLeft(k, to)) {
			slots.Add(slot)
		}
	}
	if slots.IsEmpty() {
		return false
	}
	p.setChanges(append(slices.Clip(p.changes), tentativeChange{Change: c, slots: slots, at: now}))
	return true
}

// staysOpen reports whether a node of the table before the change is open in the table after it, under the same NodeRef.
func (c *Change) staysOpen(ref core.NodeRef) bool {
	if int(ref) >= min(len(c.Before.Roster), len(c.After.Roster)) {
		return false
	}
	n := &c.After.Roster[ref]
	return n.ID == c.Before.Roster[ref].ID && n.IsOpen()
}

func firstKey(slot uint32, slotBits uint8) core.KeyHash { return core.KeyHash(slot) << (64 - slotBits) }

func (c *Change) previousOwner(k core.KeyHash) core.NodeRef {
	return c.Before.SlotOwner(c.Dead, c.Before.SlotOf(k))
}

// Tentative returns the slots that are tentative at now, or nil. The result is the same pointer until they change.
// Unlike most methods, it may be called before Observe.
func (p *Planner) Tentative(now mono.Time) *core.Tentative {
	p.expireChanges(now)
	return p.tentative
}

func (p *Planner) expireChanges(now mono.Time) {
	for len(p.changes) > 0 && now.Sub(p.changes[0].at) >= tentativeFor {
		p.setChanges(p.changes[1:])
	}
}

func (p *Planner) setChanges(changes []tentativeChange) {
	if len(changes) == 0 {
		p.changes = nil
		p.tentative = nil
		return
	}
	p.changes = changes
	p.tentative = new(core.Tentative)
	for _, c := range changes {
		p.tentative.Changes = append(p.tentative.Changes, c.slots)
	}
}

// hasJustLeft reports whether the slot of a key is tentative because it has left a node.
func (p *Planner) hasJustLeft(k core.KeyHash, node core.NodeRef) bool {
	return slices.ContainsFunc(p.changes, func(c tentativeChange) bool { return c.slots.Contains(k) && c.previousOwner(k) == node })
}

// isTentative reports whether an occupied unit is in a tentative slot. A unit with an exception does not follow its slot.
func (p *Planner) isTentative(u *unit) bool {
	k := firstKey(u.slot, p.pool.Table.SlotBits)
	return slices.ContainsFunc(p.changes, func(c tentativeChange) bool { return c.slots.Contains(k) }) && p.exception(u) == nil
}

// firstOwner returns the node that must get an occupied unit back, or nil (rule 3).
func (p *Planner) firstOwner(u *unit) *node {
	if u.appearedAt == 0 || !p.isTentative(u) {
		return nil
	}
	k := firstKey(u.slot, p.pool.Table.SlotBits)
	for i := range p.changes {
		c := &p.changes[i]
		if c.PlannedAt == 0 || p.now.Sub(c.at) > takeBackWithin || !c.slots.Contains(k) {
			continue
		}
		if n := p.byID[c.Before.Roster[c.previousOwner(k)].ID]; n != nil && n.serves {
			return n
		}
		return nil
	}
	return nil
}
