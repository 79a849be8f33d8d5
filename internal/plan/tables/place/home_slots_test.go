package place

import (
	"fmt"
	"slices"
	"testing"

	"roost/internal/core"
)

func TestHomeSlotsCountsPackedAndPagedRows(t *testing.T) {
	in := Input{Pool: "p", Hash: HashFor("test"), Policy: core.Policy{Homes: 1}}
	for nodes := range maxPacked + 3 {
		table, err := Build(nil, in)
		if err != nil {
			t.Fatal(err)
		}
		want := make([]int, nodes)
		for slot := range uint32(table.Slots()) {
			if home := table.Row(slot)[0]; home != core.NoNode {
				want[home]++
			}
		}
		for _, table := range []*core.Table{table, Paged(table)} {
			if got := table.HomeSlots(); !slices.Equal(got, want) {
				t.Errorf("HomeSlots() with %d pages = %v, want %v", len(table.Pages), got, want)
			}
		}
		in.Nodes = append(in.Nodes, core.Node{ID: core.NodeID(fmt.Sprint("n", nodes)), Weight: core.WeightOne + 100*uint32(nodes)})
	}
}
