package moves

import (
	"slices"
	"time"

	"roost/internal/core"
	"roost/internal/core/mono"
)

const (
	// A pool records fine ranges while it has between smallPool and MaxFineRanges of them. It must
	// begin long before the coarse ranges run out, because a sleeping group cannot be located later.
	smallPool = 1024
	// MaxFineRanges bounds the memory and gossip of a pool.
	MaxFineRanges = 750_000
	// maxSlotBits limits the growth of a table to 8 MiB of rows. 500,000 groups leave 38% of its
	// slots empty.
	maxSlotBits = 19
)

// Reduce returns the form in which this balancer should record and publish ranges that it has
// observed. Unlike other methods, it may be called before Observe.
func (p *Planner) Reduce(ranges core.KeyRanges) core.KeyRanges {
	if n := max(len(ranges), len(p.seen)); n > MaxFineRanges || p.staysCoarse(n) {
		return ranges.Coarse()
	}
	return ranges
}

// staysCoarse reports whether the pool has no use for fine ranges, given the number of its ranges.
func (p *Planner) staysCoarse(ranges int) bool {
	return len(p.slots) <= 1<<core.CoarseRangeBits && ranges <= smallPool
}

// coverage returns how many of 1<<bits slots the remembered ranges would occupy.
func (p *Planner) coverage(bits uint8) (slots int) {
	var next uint32
	for _, s := range p.seen {
		if first, end := s.index.Slots(bits); end > next {
			slots += int(end - max(first, next))
			next = end
		}
	}
	return slots
}

// outgrowsCoarse reports whether most coarse ranges are in use.
func (p *Planner) outgrowsCoarse() bool {
	const half = 1 << core.CoarseRangeBits / 2
	return len(p.seen) > half && p.coverage(core.CoarseRangeBits) > half
}

// Saturated reports whether even the largest table that the pool may have would lack empty slots.
func (p *Planner) Saturated() bool {
	if p.staysCoarse(len(p.seen)) {
		return false
	}
	bits := max(maxSlotBits, p.pool.Table.SlotBits)
	return p.coverage(bits) > 1<<bits*7/10
}

// stepEvery returns the interval between steps. Each step stores the whole table, so a large table
// takes fewer and larger steps.
func (p *Planner) stepEvery() time.Duration {
	return StepEvery * time.Duration(max(1, min(len(p.slots), 1<<maxSlotBits)>>core.CoarseRangeBits))
}

// Pauses reports whether a routine call of Observe with table t can be skipped, given the time of the
// last call. To save CPU time, a large table that has not changed is observed only twice per step.
func (p *Planner) Pauses(last, now mono.Time, t *core.Table) bool {
	pause := int64(p.stepEvery() / 2)
	return pause > int64(StepEvery) && t == p.pool.Table && len(p.changes) == 0 && int64(now)/pause == int64(last)/pause
}

// slotCounts returns the connections of each slot. If the table has more slots than a census, the
// connections of a coarse range that are not counted by key are divided among its ranges in use.
func (p *Planner) slotCounts() []uint32 {
	t := p.pool.Table
	census := &p.pool.Census
	if t.Slots() <= core.MaxCensusSlots {
		return census.Spread(t.Slots())
	}
	counts := make([]uint32, t.Slots())
	rest := slices.Clone(census.Spread(1 << core.CoarseRangeBits))
	for k, conns := range census.Keys {
		i := k >> (64 - core.CoarseRangeBits)
		rest[i] -= min(rest[i], conns)
		counts[t.SlotOf(k)] += conns
	}
	var slots []uint32
	for i, r := range census.Ranges {
		for slot, end := r.Slots(t.SlotBits); slot < end; slot++ {
			slots = append(slots, slot)
		}
		if i+1 < len(census.Ranges) && census.Ranges[i+1].Coarse() == r.Coarse() {
			continue
		}
		if coarse, _ := r.Slots(core.CoarseRangeBits); rest[coarse] > 0 {
			for j, slot := range slots {
				counts[slot] += max(1, (rest[coarse]+uint32(j))/uint32(len(slots)))
			}
		}
		slots = slots[:0]
	}
	return counts
}
