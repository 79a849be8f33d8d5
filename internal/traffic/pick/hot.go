package pick

import (
	"slices"

	"roost"
	"roost/internal/format/keyload"
)

// draws is how many of a hot key's homes are compared for a request. Each draw takes 16 random bits.
const draws = 4

// Spread describes how a key uses its nodes now.
type Spread struct {
	// Homes are those of a hot key, in the key's order. They are nil for other keys, which go to their first home.
	Homes []roost.NodeRef
	// Burst reports that the key's requests in flight decide the number of homes, and not its recent load.
	Burst bool
	// Concurrent reports that [ConcurrentLimit] applies to the key.
	Concurrent bool
}

// SpreadOf returns the spread of a key, for operators.
func SpreadOf(p *roost.PoolView, k roost.KeyHash) Spread {
	if !p.Spreads() || p.Table.Exception(k) != nil {
		return Spread{}
	}
	key := keyload.Get(p.Live, k)
	s := Spread{Concurrent: key.Concurrent()}
	if homes := hotHomes(p, nextLoad(p), key); homes > 1 {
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

// hotHomes returns how many homes a key needs for its recent load or, if that is more, for its requests in flight.
func hotHomes(p *roost.PoolView, total poolLoad, key keyload.Load) int {
	homes := key.Homes
	if floor := max(int(p.Table.Policy.WalkFloor), 1); key.InFlight >= max(homes, 1)*floor {
		byShare := uint64(key.InFlight) * keyload.HomesPerNode * p.Weight / (uint64(max(total.own, 1)) * roost.WeightOne)
		homes = max(homes, 1+min(key.InFlight/floor, int(byShare)))
	}
	return min(homes, p.Takers)
}

// chooseHot returns the least loaded of four homes of a hot key, one from each quarter of them. Of equal ones it takes the first, so
// a key uses few of its homes while they are idle. It returns NoNode if that home is at its limit.
func (s *search) chooseHot(o *order, homes int, rnd uint64) roost.NodeRef {
	p := s.pool
	span, others := o.span(p, homes), othersWeight(s.total)
	best, least := roost.NoNode, 0.0
	for d := range draws {
		// Rounded up, so that the first quarter is never empty.
		from, to := (d*span+draws-1)/draws, ((d+1)*span+draws-1)/draws
		ref := s.drawHome(o, from, to, uint16(rnd>>(16*d)))
		if ref == roost.NoNode {
			continue
		}
		l := load(p, ref, others, s.now)
		if l == 0 {
			return ref
		}
		if best == roost.NoNode || l < least {
			best, least = ref, l
		}
	}
	if best == roost.NoNode || !s.belowLimit(best) {
		return roost.NoNode
	}
	return best
}

// drawHome returns an available node from the positions [from, to) of an order, or NoNode.
func (s *search) drawHome(o *order, from, to int, rnd uint16) roost.NodeRef {
	i := from + int(rnd)*(to-from)>>16
	for range to - from {
		if ref := o.at(i); s.available(ref) {
			return ref
		}
		if i++; i == to {
			i = from
		}
	}
	return roost.NoNode
}

// othersWeight returns how much a request of another balancer counts when homes are compared. All balancers react to the same reports,
// which are seconds old. If each corrected the whole imbalance, the load would swing between nodes. So the others together count no
// more than this balancer, and each corrects its own share.
func othersWeight(total poolLoad) float64 {
	if own := total.own * 1000; own < total.elsewhere {
		return float64(own) / float64(total.elsewhere)
	}
	return 1
}

// order is a key's own order of the nodes: the row of its slot, then the rest of the roster. Unlike a [roost.Walk] it has each node
// once, and any position can be read directly.
type order struct {
	table *roost.Table
	row   *roost.Row
	slot  uint32
}

func orderOf(t *roost.Table, k roost.KeyHash) order {
	slot := t.SlotOf(k)
	return order{t, t.Row(slot), slot}
}

// at returns the node at a position below span.
func (o *order) at(i int) roost.NodeRef {
	if i < roost.RowLen {
		return o.row[i]
	}
	// A stride that is coprime to the length permutes the roster. Where that yields a node of the row, the node that it would have
	// yielded at that place of the row is taken instead.
	n, strides := uint32(len(o.table.Roster)), o.table.Stride
	stride := strides[o.slot%uint32(len(strides))]
	for {
		ref := roost.NodeRef((o.slot/roost.MaxStrides%n + uint32(i)*stride) % n)
		if i = slices.Index(o.row[:], ref); i < 0 {
			return ref
		}
	}
}

// span returns how many positions it takes to have so many homes that take requests. Beyond the row that is an estimate, since to count
// would take time for each home.
func (o *order) span(p *roost.PoolView, homes int) int {
	if p.Takers == len(p.Nodes) {
		return homes
	}
	takers := p.Takers
	for i, ref := range o.row {
		if homes == 0 || ref == roost.NoNode {
			return i
		}
		if takesRequests(p, ref) {
			homes--
			takers--
		}
	}
	rest, takers := len(p.Nodes)-roost.RowLen, max(takers, 1)
	return roost.RowLen + min(rest, (homes*rest+takers-1)/takers)
}

func takesRequests(p *roost.PoolView, ref roost.NodeRef) bool {
	return p.Nodes[ref].Weight > 0 && !p.Liveness.IsDead(ref)
}
