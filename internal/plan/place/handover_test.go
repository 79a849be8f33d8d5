package place

import (
	"math/rand/v2"
	"slices"
	"testing"

	"roost/internal/core"
)

// changeSome adds, removes, drains, undrains and reweights a few of six nodes.
func changeSome(r *rand.Rand, nodes []core.Node) []core.Node {
	for range 1 + r.IntN(3) {
		n := nodeRange(0, 6)[r.IntN(6)]
		nodes = slices.DeleteFunc(nodes, func(o core.Node) bool { return o.ID == n.ID })
		switch r.IntN(5) {
		case 0:
			continue
		case 1:
			n.Holds = []core.Hold{{Kind: core.Draining}}
		case 2:
			n.Weight = 1 + r.Uint32N(4*core.WeightOne)
		}
		nodes = append(nodes, n)
	}
	return nodes
}

// slotsOf returns the slots whose first home is a node.
func slotsOf(t *core.Table, id core.NodeID) (slots []uint32) {
	for slot := range uint32(t.Slots()) {
		if t.Roster[t.Row(slot)[0]].ID == id {
			slots = append(slots, slot)
		}
	}
	return slots
}

// handovers builds successive tables, and collects their vacancies.
type handovers struct {
	t         *testing.T
	table     *core.Table
	vacancies []Vacancy
}

func (h *handovers) build(nodes ...core.Node) *core.Table {
	next, err := Build(h.table, Input{Pool: "p", Hash: HashFor("test"), Policy: core.Policy{Homes: 3}, Nodes: nodes,
		Handover: &Handover{Vacancies: h.vacancies, ReservesNew: true}})
	if err != nil {
		h.t.Fatal(err)
	}
	if h.table != nil {
		h.vacancies = append(h.vacancies, Vacated(h.table, next.Roster, h.vacancies)...)
	}
	h.table = next
	return next
}

func TestLentSlotsReturnOnlyToTheirOwnNode(t *testing.T) {
	n := nodeRange(0, 6)
	h := handovers{t: t}
	first := h.build(n[:5]...)
	h.build(n[1:5]...)
	h.build(n[2:5]...) // node 1 leaves with some slots of node 0
	if got := slotsOf(h.build(n[2:]...), n[5].ID); len(got) > 0 {
		t.Errorf("a newcomer took %d slots of earlier vacancies, want 0", len(got))
	}
	last := h.build(n[:5]...)
	for _, node := range n[:2] {
		if got, want := slotsOf(last, node.ID), slotsOf(first, node.ID); !slices.Equal(got, want) {
			t.Errorf("node %s returned to %d slots, want exactly its own %d", node.ID, len(got), len(want))
		}
	}
}

func TestHeirGetsAllSlotsOfTheLeaver(t *testing.T) {
	n := nodeRange(0, 6)
	h := handovers{t: t}
	h.build(n[:5]...)
	want := slotsOf(h.build(n[1:5]...), n[1].ID)
	if got := slotsOf(h.build(n[2:]...), n[5].ID); !slices.Equal(got, want) {
		t.Errorf("the heir has %d slots, want exactly the leaver's %d, including the lent ones", len(got), len(want))
	}
}

func TestHeirOfAnotherWeightGetsItsOwnShare(t *testing.T) {
	for _, weight := range []uint32{core.WeightOne * 9 / 10, core.WeightOne * 11 / 10, 3 * core.WeightOne} {
		n := nodeRange(0, 5)
		n[4].Weight = weight
		h := handovers{t: t}
		h.build(n[:4]...)
		table := h.build(n[1:]...)
		want := table.Slots() * int(weight) / int(3*core.WeightOne+weight)
		if got := len(slotsOf(table, n[4].ID)); got < want || got > want*105/100+2 {
			t.Errorf("an heir of weight %d has %d slots, want %d", weight, got, want)
		}
	}
}

func TestRandomHandoversEndWithFairShares(t *testing.T) {
	seeds := uint64(25)
	if testing.Short() {
		seeds = 5
	}
	for seed := range seeds {
		r := rand.New(rand.NewPCG(seed, 0))
		in := Input{Pool: "p", Hash: HashFor("test"), Policy: core.Policy{Homes: 3}, Nodes: nodeRange(0, 3)}
		var table *core.Table
		var vacancies []Vacancy // may be outdated, and may overlap
		build := func() {
			next, err := Build(table, in)
			if err != nil {
				t.Fatalf("seed %d: %v", seed, err)
			}
			roundTrip(t, next)
			if table != nil {
				patched(t, table, next)
				vacancies = append(vacancies, Vacated(table, next.Roster, nil)...)
			}
			table = next
		}
		for step := range 10 {
			build()
			in.Nodes = changeSome(r, in.Nodes)
			if seed == 0 && step == 8 {
				in.Nodes = append(in.Nodes, nodeRange(6, 71)...) // doubles the slots
			}
			vacancies = slices.DeleteFunc(vacancies, func(Vacancy) bool { return r.IntN(4) == 0 })
			in.Handover = &Handover{Vacancies: vacancies, ReservesNew: r.IntN(2) == 0}
			for range r.IntN(6) {
				in.Handover.Reserved = append(in.Handover.Reserved, nodeRange(0, 6)[r.IntN(6)].ID)
			}
		}
		in.Nodes = slices.DeleteFunc(in.Nodes, func(n core.Node) bool { return n.Holds != nil })
		in.Handover = &Handover{}
		build()
		slots := map[core.NodeRef]float64{}
		for slot := range uint32(table.Slots()) {
			slots[table.Row(slot)[0]]++
		}
		var weight float64
		for _, n := range in.Nodes {
			weight += float64(n.Weight)
		}
		for ref, n := range table.Roster {
			share := float64(table.Slots()) * float64(n.Weight) / weight
			if got := slots[core.NodeRef(ref)]; got < 0.75*share-1 || got > 1.05*share+2 {
				t.Errorf("seed %d: node %s ends with %.0f slots, want 0.75 to 1.05 of %.0f", seed, n.ID, got, share)
			}
		}
	}
}
