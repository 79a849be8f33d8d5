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

// buildWith builds a table from the nodes and options in in.
func buildWith(t *testing.T, prev *core.Table, in Input) *core.Table {
	t.Helper()
	in.Pool = "p"
	in.Hash = HashFor("test")
	in.Policy.Homes = 3
	next, err := Build(prev, in)
	if err != nil {
		t.Fatal(err)
	}
	return next
}

func draining(n core.Node) core.Node {
	n.Holds = []core.Hold{{Kind: core.Draining}}
	return n
}

func TestNewNodeStaysEmptyOnlyWhileItAwaitsAnInheritance(t *testing.T) {
	n := nodeRange(0, 3)
	type nodes = []core.Node
	reserves := &Handover{ReservesNew: true}
	lists := &Handover{Reserved: []core.NodeID{n[2].ID}}
	drained := nodes{draining(n[0]), draining(n[1]), n[2]}
	for name, c := range map[string]struct {
		before nodes
		in     Input
		empty  bool
	}{
		"joins during a rollout":              {n[:2], Input{Nodes: n, Handover: reserves}, true},
		"joins to add capacity":               {n[:2], Input{Nodes: n, Handover: &Handover{}}, false},
		"joins a pool with owners":            {n[:2], Input{Nodes: n, Handover: reserves, Policy: core.Policy{Owner: core.Strict}}, false},
		"joins a drained pool":                {drained[:2], Input{Nodes: drained, Handover: reserves}, false},
		"joins draining while another leaves": {n[:2], Input{Nodes: nodes{n[1], draining(n[2])}, Handover: reserves}, true},
		"ends its drain during a rollout":     {nodes{n[0], n[1], draining(n[2])}, Input{Nodes: n, Handover: reserves}, true},
		"is still reserved":                   {n, Input{Nodes: n, Handover: lists}, true},
		"is no longer reserved":               {n, Input{Nodes: n, Handover: reserves}, false},
		"is in a table that must stay":        {n, Input{Nodes: n, KeepSlots: true}, true},
	} {
		table := buildWith(t, nil, Input{Nodes: n[:2]})
		table = buildWith(t, table, Input{Nodes: c.before, Handover: reserves})
		if got := len(slotsOf(buildWith(t, table, c.in), n[2].ID)); (got == 0) != c.empty {
			t.Errorf("a node that %s has %d slots; want none: %v", name, got, c.empty)
		}
	}
}

func TestReservedNodesInheritInOrderWithTheLeaverAsSecondHome(t *testing.T) {
	n := nodeRange(0, 6)
	h := handovers{t: t}
	h.build(n[:3]...)
	before := h.build(n...)
	n[0], n[1] = draining(n[0]), draining(n[1])
	after := buildWith(t, before, Input{Nodes: n, Handover: &Handover{Reserved: []core.NodeID{"gone", n[5].ID, n[4].ID, n[3].ID}}})
	for leaver, heir := range map[core.NodeRef]core.NodeRef{0: 5, 1: 4} {
		for _, slot := range slotsOf(before, n[leaver].ID) {
			if row := after.Row(slot); row[0] != heir || row[1] != leaver {
				t.Fatalf("slot %d has the row %v, want it to begin with %d and %d", slot, row, heir, leaver)
			}
		}
	}
}

func TestRemovalAfterADrainMovesNoKeyAgain(t *testing.T) {
	n := nodeRange(0, 12)
	h := handovers{t: t}
	h.build(n...)
	n[0], n[1] = draining(n[0]), draining(n[1])
	before := h.build(n...)
	after := h.build(n[1:]...)
	serving := func(table *core.Table, slot uint32) core.NodeRef {
		row := table.Row(slot)
		return row[slices.IndexFunc(row[:], func(ref core.NodeRef) bool { return table.Roster[ref].IsOpen() })]
	}
	for slot := range uint32(after.Slots()) {
		if got, want := serving(after, slot), serving(before, slot); got != want {
			t.Fatalf("slot %d is served by node %d, want %d as during the drain", slot, got, want)
		}
	}
	if got, want := len(slotsOf(after, n[1].ID)), len(slotsOf(before, n[1].ID)); got != want {
		t.Errorf("the other draining node has %d slots, want still %d", got, want)
	}
}

// Node 1 has 15 % more than its share, as it may after borrowing slots.
func TestOpenVacancyPostponesEveningOutUnlessAWeightShrinks(t *testing.T) {
	n := nodeRange(0, 4)
	h := handovers{t: t}
	h.build(n...)
	even := h.build(n[1:]...)
	borrowed := map[uint32]core.NodeRef{}
	for _, slot := range slotsOf(even, n[2].ID)[:200] {
		borrowed[slot] = 1
	}
	uneven := Move(even, borrowed, nil)
	lighter := slices.Clone(n[1:])
	heir := nodeRange(4, 5)[0]
	lighter[0].Weight--
	lighterHeir := heir
	lighterHeir.Weight--
	for name, c := range map[string]struct {
		nodes     []core.Node
		vacancies []Vacancy
		keeps     bool
	}{
		"a vacancy is open":        {n[1:], h.vacancies, true},
		"another node is replaced": {[]core.Node{n[1], n[2], heir}, h.vacancies, true},
		"another node drains now":  {[]core.Node{n[1], n[2], draining(n[3])}, nil, true},
		"no vacancy is open":       {n[1:], nil, false},
		"its weight shrinks":       {lighter, h.vacancies, false},
		"an heir is lighter":       {[]core.Node{n[1], n[2], lighterHeir}, h.vacancies, false},
	} {
		next := buildWith(t, uneven, Input{Nodes: c.nodes, Handover: &Handover{Vacancies: c.vacancies}})
		if got, had := len(slotsOf(next, n[1].ID)), len(slotsOf(uneven, n[1].ID)); (got == had) != c.keeps {
			t.Errorf("%s: the node has %d of its %d slots; want all: %v", name, got, had, c.keeps)
		}
	}
}

func TestReservedNodeBorrowsNoSlots(t *testing.T) {
	n := nodeRange(0, 4)
	h := handovers{t: t}
	h.build(n[:3]...)
	n[0] = draining(n[0])
	h.build(n[:3]...)
	before := h.build(n...)
	after := buildWith(t, before, Input{Nodes: n[1:], Handover: &Handover{Vacancies: h.vacancies, Reserved: []core.NodeID{n[3].ID}}})
	if got := len(slotsOf(after, n[3].ID)); got > 0 {
		t.Errorf("the reserved node has %d slots, want none, so that it can still inherit", got)
	}
}

func TestNodeWithSlotsIsNeitherReservedNorAnHeir(t *testing.T) {
	n := nodeRange(0, 4)
	h := handovers{t: t}
	first := h.build(n[:3]...)
	before := h.build(draining(n[0]), n[1], n[2])
	if got, want := slotsOf(h.build(n[0], n[2], n[3]), n[3].ID), slotsOf(before, n[1].ID); !slices.Equal(got, want) {
		t.Errorf("beside a node whose drain ends, the newcomer has %d slots, want exactly the leaver's %d", len(got), len(want))
	}
	n[0].Weight *= 2
	for prev, handover := range map[*core.Table]*Handover{before: {ReservesNew: true}, first: {Reserved: []core.NodeID{n[0].ID}}} {
		after := buildWith(t, prev, Input{Nodes: n[:3], Handover: handover})
		if got := len(slotsOf(after, n[0].ID)); got < after.Slots()/2 {
			t.Errorf("with %+v, a node with half of the weight has %d of %d slots", handover, got, after.Slots())
		}
	}
}

func TestLastOpenNodeCanBeDrainedAndRemoved(t *testing.T) {
	n := nodeRange(0, 2)
	h := handovers{t: t}
	h.build(n...)
	h.build(draining(n[0]), draining(n[1]))
	last := h.build(draining(n[1]))
	if got := len(slotsOf(last, n[1].ID)); got != last.Slots() {
		t.Errorf("the remaining node has %d slots, want all %d", got, last.Slots())
	}
}

func TestRemovalWithoutADrainOverfillsNoNode(t *testing.T) {
	n := nodeRange(0, 30)
	h := handovers{t: t}
	h.build(n...)
	table := h.build(n[10:]...)
	for _, node := range n[10:] {
		if got, most := len(slotsOf(table, node.ID)), table.Slots()/20*102/100+1; got > most {
			t.Errorf("node %s has %d slots, want at most %d", node.ID, got, most)
		}
	}
}

func TestReservationOfARemovedNodePassesToNoOther(t *testing.T) {
	n := nodeRange(0, 4)
	before := buildWith(t, nil, Input{Nodes: n[:3]})
	after := buildWith(t, before, Input{Nodes: n[1:], Handover: &Handover{Reserved: []core.NodeID{"gone"}}})
	if got, want := slotsOf(after, n[3].ID), slotsOf(before, n[0].ID); !slices.Equal(got, want) {
		t.Errorf("the heir has %d slots, want exactly the leaver's %d", len(got), len(want))
	}
}
