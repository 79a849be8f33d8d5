package moves

import (
	"cmp"
	"encoding/json"
	"maps"
	"slices"
	"time"

	"roost/internal/core"
	"roost/internal/core/mono"
)

// rangeUse records when a key range was last in use.
type rangeUse struct {
	index core.KeyRange
	at    mono.Time
}

// observeRanges remembers the key ranges in the census and drops expired ones.
func (p *Planner) observeRanges() {
	p.noteUse(p.pool.Census.Ranges, p.now, p.now)
	p.seen = slices.DeleteFunc(p.seen, func(s rangeUse) bool { return p.now.Sub(s.at) > p.pool.Settings.Remember })
}

// noteUse records that ranges were in use at time at. It does not update ranges whose recorded use
// is at or after unless.
func (p *Planner) noteUse(ranges core.KeyRanges, at, unless mono.Time) {
	known := len(p.seen)
	i := 0
	for _, r := range ranges {
		for i < known && p.seen[i].index < r {
			i++
		}
		if i == known || p.seen[i].index != r {
			p.seen = append(p.seen, rangeUse{r, at})
		} else if p.seen[i].at < unless {
			p.seen[i].at = at
		}
	}
	sortTail(p.seen, known, func(a, b rangeUse) int { return cmp.Compare(a.index, b.index) })
}

func (p *Planner) lastUse(k core.KeyHash) (at mono.Time, remembered bool) {
	for _, r := range [...]core.KeyRange{core.FineRange(k), core.FineRange(k).Coarse()} {
		if i, found := slices.BinarySearchFunc(p.seen, r, func(s rangeUse, r core.KeyRange) int { return cmp.Compare(s.index, r) }); found {
			at = max(at, p.seen[i].at)
			remembered = true
		}
	}
	return at, remembered
}

// placedElsewhere returns the ranges of the keys with an exception, which do not occupy their slots. Another group may share
// such a range, and would move with its slot, so there are none if groups move only when required.
func (p *Planner) placedElsewhere() map[core.KeyRange]bool {
	if p.pool.Settings.WhenRequired {
		return nil
	}
	ranges := map[core.KeyRange]bool{}
	for ex := range exceptions(p.pool.Table) {
		ranges[core.FineRange(ex.Key)] = true
		ranges[core.FineRange(ex.Key).Coarse()] = true
	}
	return ranges
}

// rememberSlots adds the slots of the remembered ranges to p.used.
func (p *Planner) rememberSlots() {
	t := p.pool.Table
	elsewhere := p.placedElsewhere()
	known := len(p.used)
	for _, slot := range p.used {
		p.slots[slot].remembered = false
		p.slots[slot].hasSleeper = false
	}
	fine := !p.staysCoarse(len(p.seen))
	for _, s := range p.seen {
		for slot, end := s.index.Slots(t.SlotBits); slot < end; slot++ {
			u := p.unitAt(slot)
			if u.owner == nil {
				p.used = append(p.used, slot)
			}
			if !elsewhere[s.index] {
				u.remembered = true
				u.usedAt = max(u.usedAt, s.at)
				u.hasSleeper = u.hasSleeper || (fine && s.at < p.now)
			}
		}
	}
	if len(p.used) > known {
		sortTail(p.used, known, cmp.Compare)
		p.used = slices.Compact(p.used)
	}
}

// History is the part of a planner's state that a new process cannot observe: the groups without
// connections, and those that will return to another node. It is saved in the state directory and
// sent to balancers that join.
type History struct {
	Pool      core.PoolID  `json:"Pool"`
	Hash      core.KeyHash `json:"Hash"` // hash of the empty key, to detect a different hash function
	SlotBits  uint8        `json:"SlotBits"`
	Idle      []IdleRanges `json:"Idle,omitempty"`
	Displaced []Displaced  `json:"Displaced,omitempty"`
	// Filled lists the independent brokers that have got their share of the groups (fill.go).
	Filled []core.NodeID `json:"Filled,omitempty"`
}

// IdleRanges holds key ranges that have been idle for about the same time. It uses a duration
// instead of a timestamp because clocks may differ.
type IdleRanges struct {
	For    time.Duration  `json:"For"`
	Ranges core.KeyRanges `json:"Ranges"`
}

// idleRangesJSON adds the parts of the ranges as a field of their own.
type idleRangesJSON struct {
	plainIdleRanges
	Parts []byte `json:"Parts,omitempty"`
}

type plainIdleRanges IdleRanges

// MarshalJSON implements [json.Marshaler].
func (r IdleRanges) MarshalJSON() ([]byte, error) {
	return json.Marshal(idleRangesJSON{plainIdleRanges(r), r.Ranges.Parts()})
}

// UnmarshalJSON implements [json.Unmarshaler].
func (r *IdleRanges) UnmarshalJSON(text []byte) error {
	var decoded idleRangesJSON
	if err := json.Unmarshal(text, &decoded); err != nil {
		return err
	}
	*r = IdleRanges(decoded.plainIdleRanges)
	return r.Ranges.Refine(decoded.Parts)
}

// Displaced lists the slots and large groups on node At that will return to node Home.
type Displaced struct {
	At    core.NodeID    `json:"At"`
	Home  core.NodeID    `json:"Home"`
	Slots []uint32       `json:"Slots,omitempty"`
	Keys  []core.KeyHash `json:"Keys,omitempty"`
}

// ageClasses is the number of distinct ages in a History. Ages are rounded down, so no group
// expires early.
const ageClasses = 16

func (p *Planner) ageStep() time.Duration { return max(1, p.pool.Settings.Remember/ageClasses) }

// History returns the planner's history, or false if it is empty.
func (p *Planner) History(now mono.Time) (History, bool) {
	t := p.pool.Table
	if len(p.seen) == 0 {
		return History{}, false
	}
	h := History{Pool: t.Pool, Hash: t.Hash.Sum(nil), SlotBits: t.SlotBits, Filled: p.filledNodes()}
	byAge := map[time.Duration]core.KeyRanges{}
	for _, s := range p.seen {
		age := now.Sub(s.at) / p.ageStep() * p.ageStep()
		byAge[age] = append(byAge[age], s.index)
	}
	for _, age := range slices.Sorted(maps.Keys(byAge)) {
		h.Idle = append(h.Idle, IdleRanges{age, byAge[age]})
	}
	index := map[[2]*node]int{}
	p.eachOccupied(p.pool.Dead, func(u *unit, owner *node) {
		if u.home == nil {
			return
		}
		i, found := index[[2]*node{owner, u.home}]
		if !found {
			i = len(h.Displaced)
			index[[2]*node{owner, u.home}] = i
			h.Displaced = append(h.Displaced, Displaced{At: p.id(owner), Home: p.id(u.home)})
		}
		if d := &h.Displaced[i]; u.key != 0 {
			d.Keys = append(d.Keys, u.key)
		} else {
			d.Slots = append(d.Slots, u.slot)
		}
	})
	return h, true
}

// Restore merges another planner's history into p. It ignores groups whose owner has changed since.
func (p *Planner) Restore(h History) {
	t := p.pool.Table
	if h.Hash != t.Hash.Sum(nil) || h.SlotBits < core.MinSlotBits || h.SlotBits > core.MaxSlotBits {
		return
	}
	for _, idle := range h.Idle[:min(len(h.Idle), ageClasses+1)] {
		at := p.now.Add(-max(0, idle.For))
		// Allow for rounding, so that a group does not get younger with every exchange.
		p.noteUse(idle.Ranges, at, at.Add(-p.ageStep()))
	}
	p.Observe(p.now, p.pool)
	for _, d := range h.Displaced {
		p.restoreHomes(d, h.SlotBits)
	}
	// A node may have failed after the history was saved, and before this planner saw its groups.
	p.eachOccupied(p.pool.Dead, func(u *unit, owner *node) {
		if listed := p.listedOwner(u); listed != nil && listed != owner {
			p.noteHome(u, listed, owner, Failure)
		}
		u.appearedAt = 0
	})
	p.resumeFilling(h.Filled)
	p.Observe(p.now, p.pool)
}

// restoreHomes records d.Home as the home of those groups of d that are still on d.At and have no home yet. slotBits is
// the size of the table that d's slots refer to.
func (p *Planner) restoreHomes(d Displaced, slotBits uint8) {
	at := p.byID[d.At]
	home := p.byID[d.Home]
	if at == nil || home == nil {
		return
	}
	restore := func(u *unit) {
		if u == nil || u.home != nil {
			return
		}
		stillThere := u.owner == at || (u.occupied() && p.listedOwner(u) == at)
		if stillThere {
			u.home = home
			home.displacedAt = p.now
			p.displacedAt = p.now
		}
	}
	for _, theirs := range d.Slots {
		for slot, end := rescale(theirs, slotBits, p.pool.Table.SlotBits); slot < min(end, uint32(len(p.slots))); slot++ {
			restore(p.slots[slot])
		}
	}
	for _, k := range d.Keys {
		restore(p.keys[k])
	}
}

// listedOwner returns the node that would own a unit if no node were dead, or nil if there is none.
func (p *Planner) listedOwner(u *unit) *node {
	ref := p.ownerIn(p.pool.Table, nil, u)
	if ref == core.NoNode {
		return nil
	}
	return p.nodes[ref]
}
