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
			share := float64(table.Slots()) * float64(n.Share) / weight
			if got := slots[core.NodeRef(ref)]; got < 0.75*share-1 || got > 1.05*share+2 {
				t.Errorf("seed %d: node %s ends with %.0f slots, want 0.75 to 1.05 of %.0f", seed, n.ID, got, share)
			}
		}
	}
}
