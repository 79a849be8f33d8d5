package pick

import (
	"slices"

	"roost/internal/core"
	"roost/internal/core/keyload"
)

// draws is the number of a hot key's homes that are compared per request. Each draw uses 16 random
// bits.
const draws = 4

// Spread describes how a key is currently spread over nodes.
type Spread struct {
	// Homes lists the homes of a hot key, in the key's order. It is nil for other keys, which go to
	// their first home.
	Homes []core.NodeRef
	// Burst reports whether the number of homes is determined by the key's in-flight requests
	// rather than its recent load.
	Burst bool
}

// loadOf returns the load by which a key is spread.
func loadOf(p *core.PoolView, k core.KeyHash) keyload.Load {
	return ownLoad(p, p.Live.Keys.Get(keyload.Tag(k)))
}

// SpreadOf returns the spread of a key, for display to operators.
func SpreadOf(p *core.PoolView, k core.KeyHash) (s Spread) {
	key := loadOf(p, k)
	if homes := hotHomes(p, nextLoad(p), key, isConfined(p, k, key)); homes > 1 && p.Spreads() && p.Table.Exception(k) == nil {
		s.Burst = homes > key.Homes
		o := orderOf(p.Table, k)
		for i := range o.span(p, homes) {
			if ref := o.at(i); takesRequests(p, ref) {
				s.Homes = append(s.Homes, ref)
			}
		}
	}
	return s
}

// hotHomes returns the number of homes that a key needs for its recent load or for its in-flight
// requests, whichever is greater. A confined key gets none beyond those of the table.
func hotHomes(p *core.PoolView, total poolLoad, key keyload.Load, confined bool) int {
	homes := key.Homes
	if floor := max(int(p.Table.Policy.WalkFloor), 1); key.InFlight >= max(homes, 1)*floor {
		byShare := uint64(key.InFlight) * keyload.HomesPerNode * p.EffectiveWeight / (uint64(max(total.own, 1)) * core.WeightOne)
		homes = max(homes, 1+min(key.InFlight/floor, int(byShare)))
	}
	if confined {
		homes = min(homes, max(key.Homes, int(p.Table.Policy.Homes)))
	}
	return min(homes, p.ActiveNodes)
}

// chooseHot returns the first of a hot key's homes that is below the stated concurrency. Otherwise it draws
// one from each quarter of the list, and returns the least loaded, or NoNode if that is at its limit. Ties go
// to the earliest, so that a key uses few of its homes while they are idle.
func (s *search) chooseHot(o *order, homes int, rnd uint64) core.NodeRef {
	p := s.pool
	span, others := o.span(p, homes), othersWeight(s.total)
	for i := 0; p.Settings.Concurrency > 0 && i < min(span, core.RowLen); i++ {
		if ref := o.row[i]; s.available(ref) && s.wants(ref) && load(p, ref, 1, s.now) < float64(p.Settings.Concurrency)/core.WeightOne {
			return ref
		}
	}
	best, least := core.NoNode, 0.0
	for d := range draws {
		// Rounded up, so that the first quarter is never empty.
		from, to := (d*span+draws-1)/draws, ((d+1)*span+draws-1)/draws
		ref := s.drawHome(o, from, to, uint16(rnd>>(16*d)))
		if ref == core.NoNode {
			continue
		}
		l := cautiousLoad(p, ref, others, s.now)
		if l == 0 {
			return ref
		}
		if best == core.NoNode || l < least {
			best, least = ref, l
		}
	}
	if best == core.NoNode || !s.confined && !s.belowLimit(best) {
		return core.NoNode
	}
	return best
}

// drawHome returns an available node from the positions [from, to) of an order, or NoNode.
func (s *search) drawHome(o *order, from, to int, rnd uint16) core.NodeRef {
	i := from + int(rnd)*(to-from)>>16
	for range to - from {
		if ref := o.at(i); s.available(ref) && !s.pool.Nodes[ref].Avoids.Has(s.hash) {
			return ref
		}
		if i++; i == to {
			i = from
		}
	}
	return core.NoNode
}

// othersWeight returns the weight given to other balancers' requests when homes are compared. All
// balancers react to the same reports, which are seconds old. If each corrected the whole
// imbalance, the load would oscillate between nodes. So the other balancers together count no more
// than this one, and each corrects only its own share.
func othersWeight(total poolLoad) float64 {
	return min(float64(total.own*1000)/float64(total.elsewhere), 1) // own is never 0
}

// order is a key's ordering of the nodes: the row of its slot, followed by the rest of the roster.
// Unlike a [core.Walk], it contains each node exactly once and supports random access.
type order struct {
	table *core.Table
	row   *core.Row
	slot  uint32
}

func orderOf(t *core.Table, k core.KeyHash) order {
	slot := t.SlotOf(k)
	return order{t, t.Row(slot), slot}
}

// at returns the node at position i, which must be less than the result of span.
func (o *order) at(i int) core.NodeRef {
	if i < core.RowLen {
		return o.row[i]
	}
	// A stride that is coprime to the roster's length permutes the roster. If the permutation
	// yields a node that is already in the row, use the node that it yields at that node's row
	// position instead.
	n, strides := uint32(len(o.table.Roster)), o.table.Stride
	stride := strides[o.slot%uint32(len(strides))]
	for {
		ref := core.NodeRef((o.slot/core.MaxStrides%n + uint32(i)*stride) % n)
		if i = slices.Index(o.row[:], ref); i < 0 {
			return ref
		}
	}
}

// span returns the number of positions needed to include the given number of homes that accept
// requests. Beyond the row the result is an estimate, because an exact count would take time
// proportional to the number of homes.
func (o *order) span(p *core.PoolView, homes int) int {
	if p.ActiveNodes == len(p.Nodes) {
		return homes
	}
	active := p.ActiveNodes
	for i, ref := range o.row {
		if homes == 0 || ref == core.NoNode {
			return i
		}
		if takesRequests(p, ref) {
			homes--
			active--
		}
	}
	rest, active := len(p.Nodes)-core.RowLen, max(active, 1)
	return core.RowLen + min(rest, (homes*rest+active-1)/active)
}

func takesRequests(p *core.PoolView, ref core.NodeRef) bool {
	return p.Nodes[ref].EffectiveWeight > 0 && !p.Liveness.IsDead(ref)
}
