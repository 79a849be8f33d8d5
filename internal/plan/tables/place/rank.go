package place

import (
	"math/bits"
	"slices"

	"roost/internal/core"
)

// ranking orders the nodes of a pool in each slot by weighted rendezvous hashing. Hashing slot and
// node yields a draw u that is uniform in (0, 1], and a node with weight w ranks by -log2(u)/w,
// smallest first. A node ranks first with a probability proportional to its weight, and changing
// one node never changes the order of two others (Efraimidis and Spirakis, 2006; Schindler and
// Karoulis, 2005, the logarithmic method).
type ranking struct {
	roster   []core.RosterNode
	seeds    []uint64    // by NodeRef
	nodes    []candidate // nodes with a weight, heaviest first
	groups   []group     // nodes, grouped by similar weight
	first    threshold   // initial threshold for best
	weighted bool        // the weights are not all equal
	bits     uint8       // the table's SlotBits

	// These fields are set on first use; see orders.go.
	orders []core.Row
	hashes [][core.PageSlots]uint64 // by node, in the slots of one page; the last element holds the seeds of the slots
}

// candidate holds the fields of a node that the inner loop needs.
type candidate struct {
	seed   uint64
	weight uint32
	ref    core.NodeRef
}

// group is a list of nodes, laid out for the inner loop.
type group struct {
	nodes              []candidate
	seeds              []uint64 // premix of each node's seed
	heaviest, lightest uint32
}

// score is a node's draw in one slot. Among nodes of equal weight, the larger hash ranks higher.
type score struct {
	candidate
	hash uint64
	cost uint64 // -log2 of the draw in units of 2^-32, when weights differ
}

func newRanking(t *core.Table) ranking {
	k := ranking{roster: t.Roster, seeds: make([]uint64, len(t.Roster)), bits: t.SlotBits}
	for ref, n := range t.Roster {
		k.seeds[ref] = uint64(t.Hash.Sum([]byte("roost node v1\x00" + n.ID)))
		if n.Weight > 0 {
			k.nodes = append(k.nodes, candidate{k.seeds[ref], n.Weight, core.NodeRef(ref)})
			k.weighted = k.weighted || n.Weight != k.nodes[0].weight
		}
	}
	// Sort the heaviest nodes first, because they tighten the threshold in best early.
	slices.SortStableFunc(k.nodes, func(a, b candidate) int { return int(b.weight) - int(a.weight) })
	k.groups = groupsOf(k.nodes)
	k.first = firstThreshold(k.nodes)
	return k
}

// groupsOf splits nodes, which are sorted heaviest first, into runs of similar weight.
func groupsOf(nodes []candidate) (out []group) {
	for len(nodes) > 0 {
		least := nodes[0].weight - nodes[0].weight/8
		n := 1
		for n < len(nodes) && nodes[n].weight >= least {
			n++
		}
		out = append(out, newGroup(nodes[:n]))
		nodes = nodes[n:]
	}
	return out
}

func newGroup(nodes []candidate) group {
	g := group{nodes: nodes, seeds: make([]uint64, len(nodes)), lightest: core.MaxWeight}
	for i, c := range nodes {
		g.seeds[i] = premix(c.seed)
		g.heaviest = max(g.heaviest, c.weight)
		g.lightest = min(g.lightest, c.weight)
	}
	return g
}

// firstThreshold returns a threshold that about 20 nodes pass in each slot. That is enough to fill
// the row in 999 of 1,000 slots.
func firstThreshold(nodes []candidate) threshold {
	const pass = 20
	if len(nodes) <= 2*pass {
		return threshold{loss: anyLoss}
	}
	rest := uint64(0)
	for _, c := range nodes {
		rest += uint64(c.weight)
	}
	more := uint64(pass)
	for _, c := range nodes {
		if uint64(c.weight)*more < rest {
			break
		}
		rest -= uint64(c.weight) // this node is so heavy that it always passes
		more--
	}
	return threshold{loss: anyLoss / rest * more}
}

// slotSeed returns the seed of a slot. It depends on the slot's first key hash, so that the first
// half of a split slot keeps the ranking of the original.
func (k *ranking) slotSeed(slot uint32) uint64 {
	return mix(uint64(slot)<<(64-k.bits) + 0x9e3779b97f4a7c15)
}

// mix is the finalizer of SplitMix64 (Steele, Lea and Flood, 2014; constants of Stafford's variant
// 13).
func mix(x uint64) uint64 { return postmix(multiply(premix(x))) }

func postmix(x uint64) uint64 { return x ^ x>>31 }

// premix is the first step of mix. Since premix(a^b) == premix(a)^premix(b), it can be precomputed
// per node and per slot instead of per pair.
func premix(x uint64) uint64 { return x ^ x>>30 }

// multiply is the middle step of mix. Its result has the same upper 31 bits as that of mix.
func multiply(x uint64) uint64 {
	x *= 0xbf58476d1ce4e5b9
	return (x ^ x>>27) * 0x94d049bb133111eb
}

// hash returns a node's draw in a slot.
func (k *ranking) hash(slot uint32, ref core.NodeRef) uint64 {
	return mix(k.seeds[ref] ^ k.slotSeed(slot))
}

func (k *ranking) candidate(ref core.NodeRef) candidate {
	return candidate{k.seeds[ref], k.roster[ref].Weight, ref}
}

func (k *ranking) scoreOf(c candidate, hash uint64) score {
	d := score{candidate: c, hash: hash}
	if k.weighted {
		d.cost = negLog2(hash)
	}
	return d
}

// ranksBefore reports whether a ranks before b. It is a total order: ties in cost per weight are
// broken by hash, then by name.
func (k *ranking) ranksBefore(a, b *score) bool {
	if a.weight != b.weight {
		// The products are below 2^39 * MaxWeight, so they cannot overflow.
		if x, y := a.cost*uint64(b.weight), b.cost*uint64(a.weight); x != y {
			return x < y
		}
	}
	if a.hash != b.hash {
		return a.hash > b.hash
	}
	return k.roster[a.ref].ID < k.roster[b.ref].ID
}

func (k *ranking) scoreIn(slot uint32, ref core.NodeRef) score {
	return k.scoreOf(k.candidate(ref), k.hash(slot, ref))
}

// beats reports whether node a ranks before node b in a slot. Both must have a weight.
func (k *ranking) beats(slot uint32, a, b core.NodeRef) bool {
	x, y := k.scoreIn(slot, a), k.scoreIn(slot, b)
	return k.ranksBefore(&x, &y)
}

// rank sets rows to the top-ranked nodes of the slots that begin at first.
func (k *ranking) rank(first uint32, rows []core.Row) {
	if len(k.nodes) <= core.RowLen {
		k.rankAll(first, rows)
		return
	}
	for i := range rows {
		k.best(first+uint32(i), rows[i][:], none)
	}
}

// best fills dst with a slot's top-ranked nodes, omitting those for which skip returns true, and
// returns their number.
func (k *ranking) best(slot uint32, dst []core.NodeRef, skip func(core.NodeRef) bool) int {
	var found [core.RowLen]score
	n := k.scan(slot, found[:len(dst)], k.first, skip)
	// Scan again if the initial threshold may have excluded too many nodes.
	if k.first.loss < anyLoss && (n < len(dst) || thresholdOf(&found[n-1]).loss > k.first.loss) {
		n = k.scan(slot, found[:len(dst)], threshold{loss: anyLoss}, skip)
	}
	for i := range n {
		dst[i] = found[i].ref
	}
	return n
}

// scan fills found with a slot's top-ranked nodes among those that pass a threshold, and returns
// their number.
func (k *ranking) scan(slot uint32, found []score, least threshold, skip func(core.NodeRef) bool) int {
	n := 0
	s := k.slotSeed(slot)
	for g := range k.groups {
		nodes := k.groups[g].nodes
		for i := 0; ; i++ {
			var hash uint64
			if i, hash = k.groups[g].next(i, s, &least); i == len(nodes) {
				break
			}
			if skip(nodes[i].ref) {
				continue
			}
			d := k.scoreOf(nodes[i], hash)
			at := n
			for at > 0 && k.ranksBefore(&d, &found[at-1]) {
				at--
			}
			if at == len(found) {
				continue
			}
			n = min(n+1, len(found))
			copy(found[at+1:n], found[at:n])
			found[at] = d
			if n == len(found) {
				least = thresholdOf(&found[n-1])
			}
		}
	}
	return n
}

// next returns the index and hash of the first node at or after i that passes the threshold in the
// slot with seed s. It returns len(g.nodes) if there is none.
//
// This loop is nearly all the cost of a first table, which examines every node in every slot. It
// therefore rejects most nodes with a single comparison, before their hash is complete.
func (g *group) next(i int, s uint64, least *threshold) (int, uint64) {
	half := premix(s)
	lowest := least.hashForAll(g) &^ (1<<33 - 1) // clear the bits in which multiply differs from mix
	for ; ; i++ {
		i += countBelow(g.seeds[i:], half, lowest)
		if i == len(g.seeds) {
			return i, 0
		}
		if hash := mix(g.nodes[i].seed ^ s); hash >= least.hashFor(g.nodes[i].weight) {
			return i, hash
		}
	}
}

// countBelow returns the number of seeds at the start whose product with half is less than lowest.
func countBelow(seeds []uint64, half, lowest uint64) (i int) {
	isBelow := func(seed uint64) bool { return multiply(seed^half) < lowest }
	for ; i < len(seeds)-7; i += 8 { // unrolled, because the loop would cost as much as the hash
		s := (*[8]uint64)(seeds[i:])
		if !(isBelow(s[0]) && isBelow(s[1]) && isBelow(s[2]) && isBelow(s[3]) && isBelow(s[4]) && isBelow(s[5]) && isBelow(s[6]) && isBelow(s[7])) {
			break
		}
	}
	for i < len(seeds) && isBelow(seeds[i]) {
		i++
	}
	return i
}

// threshold is the draw that a node needs in order to rank before a reference node.
type threshold struct {
	hash   uint64 // the reference node's hash
	weight uint32 // the reference node's weight
	loss   uint64 // maximum 1-u of a passing draw u, in units of 2^-64 per unit of weight
}

// anyLoss lets all nodes pass.
const anyLoss = 1<<64 - 1

// thresholdOf returns the threshold for ranking before d. It uses the bound -log2(u) >=
// (1-u)/ln(2).
func thresholdOf(d *score) threshold {
	const ln2 = 0xb17217f8 // in units of 2^-32, rounded up
	b := threshold{hash: d.hash, weight: d.weight, loss: anyLoss}
	if d.cost < 1<<32 { // otherwise the bound exceeds 0.69 and would reject few nodes
		b.loss = d.cost*ln2/uint64(d.weight) + 1
	}
	return b
}

// hashFor returns the lowest hash with which a node of the given weight may pass.
func (b *threshold) hashFor(weight uint32) uint64 {
	if weight == b.weight {
		return b.hash
	}
	hi, loss := bits.Mul64(b.loss, uint64(weight))
	if hi > 0 {
		return 0
	}
	return ^loss
}

// hashForAll returns a hash below which no node of g passes.
func (b *threshold) hashForAll(g *group) uint64 {
	if g.heaviest == g.lightest {
		return b.hashFor(g.heaviest)
	}
	others := threshold{loss: b.loss} // b.hash applies to only one weight
	return others.hashFor(g.heaviest)
}

// negLog2 returns -log2 of the draw (hash+1)/2^64 in units of 2^-32, rounded up by less than one
// unit. It never increases as hash increases. Each squaring of the mantissa yields one more bit of
// the logarithm.
func negLog2(hash uint64) uint64 {
	if hash == 1<<64-1 {
		return 0
	}
	n := bits.LeadingZeros64(hash + 1)
	m := (hash + 1) << n // the mantissa, from 1 to 2, in units of 2^-63
	log := uint64(63 - n)
	for range 32 {
		hi, lo := bits.Mul64(m, m)
		bit := hi >> 63 // branchless, since a branch would be mispredicted half the time
		m = hi<<(1-bit) | lo>>63&(1-bit)
		log = log<<1 | bit
	}
	return 64<<32 - log
}
