package place

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"

	"roost/internal/core"
)

func firstHomes(t *core.Table) (ids []core.NodeID) {
	for slot := range uint32(t.Slots()) {
		ids = append(ids, t.Roster[t.SlotHome(slot)].ID)
	}
	return ids
}

func afreshTable(t *testing.T, prev *core.Table, isAfresh bool, numbers ...int) *core.Table {
	t.Helper()
	in := Input{Pool: "app", Hash: HashFor("test"), Policy: core.Policy{Homes: 1}, Afresh: isAfresh}
	for _, n := range numbers {
		in.Nodes = append(in.Nodes, core.Node{ID: core.NodeID(fmt.Sprint("n", n)), Weight: uint32(1000 + n%2*500)})
	}
	table, err := Build(prev, in)
	if err != nil {
		t.Fatal(err)
	}
	return table
}

func TestTableBuiltAfreshEqualsAFirstTable(t *testing.T) {
	t.Parallel()
	rnd := rand.New(rand.NewPCG(1, 2))
	var table *core.Table
	for range 30 {
		nodes := rnd.Perm(40)[:1+rnd.IntN(30)]
		table = afreshTable(t, table, true, nodes...)
		if !slices.Equal(firstHomes(table), firstHomes(afreshTable(t, nil, false, nodes...))) {
			t.Fatalf("the table of the nodes %v differs from their first table", nodes)
		}
	}
}

func TestTableWithAHistoryIsNotBuiltAfresh(t *testing.T) {
	t.Parallel()
	var table *core.Table
	for _, nodes := range [][]int{{1, 2, 3}, {1, 2, 3, 4, 5}, {2, 3, 4, 5, 6, 7}} {
		table = afreshTable(t, table, false, nodes...)
	}
	if got, want := afreshTable(t, table, true, 2, 3, 4, 5, 6), afreshTable(t, table, false, 2, 3, 4, 5, 6); got.Digest != want.Digest {
		t.Error("Afresh has changed the successor of a table with a history")
	}
}
