package place

import (
	"math/bits"
	"slices"

	"roost/internal/core"
)

// If all nodes fit in a row, the ranking of a slot is one of their orders, and its number says which. That number has a
// digit for each node, in the factorial number system: how many of the nodes before it in ranking.nodes beat it.
// Unlike sorting, counting has no branches that depend on the random order.

// rankAll implements rank for nodes that all fit in a row.
func (k *ranking) rankAll(first uint32, rows []core.Row) {
	var numbers [core.PageSlots]uint16
	orders := k.allOrders()
	for rows := range slices.Chunk(rows, core.PageSlots) {
		k.numberPage(first, &numbers)
		for s, number := range numbers[:len(rows)] {
			if orders != nil {
				rows[s] = orders[number]
			} else {
				rows[s] = k.order(number)
			}
		}
		first += core.PageSlots
	}
}

// numberSlots sets the number of each slot's order.
func (k *ranking) numberSlots(numbers []uint16) {
	for first := 0; first < len(numbers); first += core.PageSlots {
		k.numberPage(uint32(first), (*[core.PageSlots]uint16)(numbers[first:]))
	}
}

// numberPage is like numberSlots, for the page that begins at the slot first.
func (k *ranking) numberPage(first uint32, numbers *[core.PageSlots]uint16) {
	if k.hashes == nil {
		k.hashes = make([][core.PageSlots]uint64, len(k.nodes)+1)
	}
	seeds := &k.hashes[len(k.nodes)]
	for s := range seeds {
		seeds[s] = premix(k.slotSeed(first + uint32(s)))
	}
	clear(numbers[:])
	unit := uint16(1)
	for i, a := range k.nodes {
		hashes := &k.hashes[i]
		seed := premix(a.seed)
		for s := range seeds {
			hashes[s] = postmix(multiply(seed ^ seeds[s]))
		}
		for j, b := range k.nodes[:i] {
			k.countLosses(a, b, hashes, &k.hashes[j], numbers, unit)
		}
		unit *= uint16(i + 1)
	}
}

// countLosses compares two nodes in each slot of a page, and adds unit to the slot's number if a loses.
func (k *ranking) countLosses(a, b candidate, hashesA, hashesB *[core.PageSlots]uint64, numbers *[core.PageSlots]uint16, unit uint16) {
	if a.weight == b.weight && a.seed != b.seed { // mix is a bijection, so there are no ties
		for s := range hashesA {
			_, lost := bits.Sub64(hashesA[s], hashesB[s], 0)
			numbers[s] += unit & -uint16(lost)
		}
		return
	}
	for s := range hashesA {
		leastA, mostA := costBounds(hashesA[s])
		leastB, mostB := costBounds(hashesB[s])
		_, won := bits.Sub64(mostA*uint64(b.weight), leastB*uint64(a.weight), 0)
		_, lost := bits.Sub64(mostB*uint64(a.weight), leastA*uint64(b.weight), 0)
		if won == lost { // the bounds overlap, in about one slot of a hundred
			x, y := k.scoreOf(a, hashesA[s]), k.scoreOf(b, hashesB[s])
			if k.ranksBefore(&y, &x) {
				lost = 1
			}
		}
		numbers[s] += unit & -uint16(lost)
	}
}

// order returns the order of the nodes that has the given number.
func (k *ranking) order(number uint16) core.Row {
	var places uint32 // four bits for each position, which hold an index into k.nodes
	for i := range uint16(len(k.nodes)) {
		at := 4 * (number % (i + 1))
		number /= i + 1
		before := places & (1<<at - 1)
		places = before | uint32(i)<<at | (places^before)<<4
	}
	row := emptyRow()
	for i := range k.nodes {
		row[i] = k.nodes[places>>(4*i)&15].ref
	}
	return row
}

// allOrders returns the orders by their numbers, or nil if there are more than maxPacked nodes.
func (k *ranking) allOrders() []core.Row {
	if k.orders == nil && len(k.nodes) <= maxPacked {
		k.orders = make([]core.Row, countOrders(len(k.nodes)))
		for number := range k.orders {
			k.orders[number] = k.order(uint16(number))
		}
	}
	return k.orders
}

func countOrders(nodes int) int {
	orders := 1
	for n := range nodes {
		orders *= n + 1
	}
	return orders
}

// costSteps holds negLog2 of the lowest hash with each top byte, and then 0. It is read-only.
var costSteps = func() (steps [257]uint64) {
	for top := range uint64(256) {
		steps[top] = negLog2(top << 56)
	}
	return steps
}()

// costBounds returns bounds for negLog2(hash), at a small fraction of its cost.
func costBounds(hash uint64) (least, most uint64) { return costSteps[hash>>56+1], costSteps[hash>>56] }
