package conncount

import (
	"maps"
	"math/rand/v2"
	"reflect"
	"testing"

	"roost/internal/core"
)

func TestLargeGroupsAndExceptionsAreListedByKey(t *testing.T) {
	const large, neighbour, moved = 1<<60 + 1, 1<<60 + 2, 77
	table := &core.Table{Pool: "fleet", SlotBits: core.MinSlotBits}
	for range table.Slots() / core.PageSlots {
		table.Pages = append(table.Pages, &core.Page{})
	}
	table.Pages[0].SetExceptions([]core.Exception{{Key: moved, Cause: core.MovedGroup}})
	var got core.Census
	for _, want := range []map[core.KeyHash]uint32{{moved: 1}, {moved: 1, large: 500, neighbour: 500}} {
		c := Begin(table, got)
		rnd := rand.New(rand.NewPCG(1, 1))
		for i := range 50_000 {
			c.Add(core.KeyHash(rnd.Uint64()), i < 2000)
		}
		for range 500 {
			c.Add(large, false)
			c.Add(neighbour, false)
		}
		c.Add(moved, false)
		got = c.End()
		if total := got.Spread(1)[0]; !maps.Equal(got.Keys, want) || total != 51_001 || got.Strays != 2000 || len(got.Split) != core.MaxSplit {
			t.Errorf("census has %d connections, %d strays in %d groups and keys %v; want 51001, 2000 in %d and %v", total, got.Strays, len(got.Split), got.Keys, core.MaxSplit, want)
		}
	}
}

func TestSumCensusesMergesDifferentTableSizes(t *testing.T) {
	parts := func() []core.Census {
		return []core.Census{
			{Pool: "a", Slots: []uint32{3, 0}, Ranges: core.KeyRanges{0}, Keys: map[core.KeyHash]uint32{1: 3}, Strays: 1, Split: []core.KeyHash{2}},
			{Pool: "b", Waiting: 4},
			{Pool: "a", Slots: []uint32{1, 0, 0, 5}, Ranges: core.KeyRanges{0, 60000}, Keys: map[core.KeyHash]uint32{1: 1}, Nodes: map[core.NodeID]int{"n": 6}, Strays: 2, Split: []core.KeyHash{1, 2}},
		}
	}
	want := []core.Census{
		{Pool: "a", Slots: []uint32{3, 2, 0, 5}, Ranges: core.KeyRanges{0, 60000}, Keys: map[core.KeyHash]uint32{1: 4}, Nodes: map[core.NodeID]int{"n": 6}, Strays: 3, Split: []core.KeyHash{1, 2}},
		{Pool: "b", Waiting: 4},
	}
	given := parts()
	if got := core.SumCensuses(given); !reflect.DeepEqual(got, want) || !reflect.DeepEqual(given, parts()) {
		t.Errorf("SumCensuses = %+v, leaving its input as %+v; want %+v and the input unchanged", got, given, want)
	}
}

func TestGroupsInTheFullestSlotsAreNamedOnce(t *testing.T) {
	table := &core.Table{Pool: "fleet", SlotBits: core.MinSlotBits}
	for range table.Slots() / core.PageSlots {
		table.Pages = append(table.Pages, &core.Page{})
	}
	var last core.Census
	asked := map[int]int{}
	for range 2 {
		c := Begin(table, last)
		for group := range 200 {
			for range 1 + group/10 {
				if c.Add(core.KeyHash(group+1)<<56, false) {
					asked[group]++
				}
			}
		}
		last = c.End()
	}
	if asked[199] != 1 || asked[0] != 0 || len(asked) > maxNamed {
		t.Errorf("name requests by group = %v, want one for group 199, none for group 0, and at most %d groups", asked, maxNamed)
	}
}
