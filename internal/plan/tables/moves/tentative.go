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
//     or has a group so new that the leader may have missed it. A slot that is tentative already keeps its time.
//  2. For tentativeFor, no client connects to a tentative slot. Any group that appears there is thus on the previous owner.
//  3. For takeBackWithin, the leader that has made the change gives such a slot back to the previous owner. No other
//     balancer does, because it may have missed tables in between.

const (
	// ReportTentativeAfter is when a balancer has counted the last connections under the previous table, and should send
	// its census to the leader without further delay.
	ReportTentativeAfter = 750 * time.Millisecond
	takeBackWithin       = 2500 * time.Millisecond
	// tentativeFor leaves time to store and send the table that takes a change back.
	tentativeFor = takeBackWithin + 1500*time.Millisecond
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
		if from == c.After.SlotOwner(c.Dead, slot) || !c.staysOpen(from) {
			continue
		}
		u := p.slots[observed.SlotOf(k)]
		looksEmpty := !u.occupied() || (u.appearedAt != 0 && u.appearedAt > knownUntil)
		if looksEmpty && p.changeOf(k) == nil {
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

// changeOf returns the change that has made the slot of a key tentative, or nil.
func (p *Planner) changeOf(k core.KeyHash) *tentativeChange {
	for i := range p.changes {
		if p.changes[i].slots.Contains(k) {
			return &p.changes[i]
		}
	}
	return nil
}

// changeOfUnit is like changeOf, for an occupied unit. A unit with an exception is never tentative.
func (p *Planner) changeOfUnit(u *unit) *tentativeChange {
	if len(p.changes) == 0 || p.exception(u) != nil {
		return nil
	}
	return p.changeOf(firstKey(u.slot, p.pool.Table.SlotBits))
}

// firstOwner returns the node that must get an occupied unit back, or nil (rule 3).
func (p *Planner) firstOwner(u *unit) *node {
	c := p.changeOfUnit(u)
	if c == nil || c.PlannedAt == 0 || p.now.Sub(c.at) > takeBackWithin {
		return nil
	}
	ref := c.previousOwner(firstKey(u.slot, p.pool.Table.SlotBits))
	if n := p.byID[c.Before.Roster[ref].ID]; n != nil && n.serves {
		return n
	}
	return nil
}
