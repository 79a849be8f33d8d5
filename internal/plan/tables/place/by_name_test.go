package place

import (
	"flag"
	"fmt"
	"math/rand/v2"
	"os"
	"slices"
	"strings"
	"testing"

	"roost/internal/core"
	"roost/internal/testkit/seedtest"
)

// The flag is not named update, so that make golden cannot change the format.
var recordVectors = flag.Bool("record-vectors", false, "rewrite the test vectors")

func buildByName(t testing.TB, prev *core.Table, nodes []core.Node, pins ...core.PinIntent) *core.Table {
	t.Helper()
	table, err := Build(prev, Input{Pool: "p", Hash: core.ByNameHash(), Policy: core.Policy{Homes: 3, WalkFloor: 4}, Nodes: nodes, Pins: pins})
	if err != nil {
		t.Fatal(err)
	}
	return table
}

// orderByName returns the names of all nodes in the order of a key.
func orderByName(t *core.Table, key string) (ids []core.NodeID) {
	w := t.Walk(t.Hash.Sum([]byte(key)))
	for ref, _ := w.NextDistinct(); ref != core.NoNode; ref, _ = w.NextDistinct() {
		ids = append(ids, t.Roster[ref].ID)
	}
	return ids
}

// randomNodes returns some of 40 nodes in any order. Half of the lists have unequal weights.
func randomNodes(r *rand.Rand) []core.Node {
	nodes := nodeRange(0, 40)
	r.Shuffle(len(nodes), func(i, j int) { nodes[i], nodes[j] = nodes[j], nodes[i] })
	nodes = nodes[:1+r.IntN(24)]
	for i := range nodes[:r.IntN(2)*min(3, len(nodes))] {
		nodes[i].Weight = uint32(1+r.IntN(4)) * core.WeightOne / 2
	}
	return nodes
}

// tableAfterHistory builds random tables, some of them balanced, and finally approaches the given nodes one change at a time.
func tableAfterHistory(t *testing.T, r *rand.Rand, final []core.Node, pins []core.PinIntent) (table *core.Table) {
	for range r.IntN(3) {
		if r.IntN(3) == 0 {
			table = buildNext(t, table, randomNodes(r))
		} else {
			table = buildByName(t, table, randomNodes(r))
		}
	}
	almost := slices.Clone(final)
	switch i := r.IntN(len(almost)); r.IntN(4) {
	case 0:
		almost = slices.Delete(almost, i, i+1)
	case 1:
		almost = append(almost, nodeRange(50, 51)...)
	case 2:
		almost[i].Weight *= 3
	case 3:
		almost[i] = draining(almost[i])
	}
	table = buildByName(t, table, almost)
	return patched(t, table, buildByName(t, table, final, pins...))
}

func TestAnyHistoriesThatEndInTheSameNodesGiveTheSameOrders(t *testing.T) {
	t.Parallel()
	r := seedtest.Rand(t)
	histories := 40
	if testing.Short() {
		histories = 6
	}
	for range histories {
		final := randomNodes(r)
		pins := []core.PinIntent{{Key: "/k0", Homes: uint8(1 + r.IntN(20))}}[:r.IntN(2)]
		one := tableAfterHistory(t, r, final, pins)
		other := roundTrip(t, tableAfterHistory(t, r, final, pins))
		for slot := range uint32(one.Slots()) {
			sameName := func(a, b core.NodeRef) bool {
				if a == core.NoNode || b == core.NoNode {
					return a == b
				}
				return one.Roster[a].ID == other.Roster[b].ID
			}
			if !slices.EqualFunc(one.Row(slot)[:], other.Row(slot)[:], sameName) {
				t.Fatalf("with the nodes %v, the rows of slot %d differ", final, slot)
			}
		}
		for k := range 500 {
			key := fmt.Sprint("/k", k)
			if a, b := orderByName(one, key), orderByName(other, key); !slices.Equal(a, b) || len(a) != len(final) {
				t.Fatalf("orders of %s:\n%v\n%v\nwant the same order of all %d nodes", key, a, b, len(final))
			}
		}
	}
}

func TestNodeThatJoinsByNameTakesKeysOnlyForItself(t *testing.T) {
	pin := core.PinIntent{Key: "/large", Homes: 12}
	before := buildByName(t, nil, nodeRange(0, 20), pin)
	after := buildByName(t, before, nodeRange(0, 21), pin)
	for slot := range uint32(before.Slots()) {
		if home := after.Row(slot)[0]; home != before.Row(slot)[0] && home != 20 {
			t.Fatalf("slot %d moved from node %d to the old node %d", slot, before.Row(slot)[0], home)
		}
	}
	was, is := orderByName(before, pin.Key)[:12], orderByName(after, pin.Key)[:12]
	if lost := slices.DeleteFunc(was, func(id core.NodeID) bool { return slices.Contains(is, id) }); len(lost) > 1 {
		t.Errorf("the pin lost the homes %v, want at most one", lost)
	}
}

func TestSharesByNameAreWithinTheManualsBounds(t *testing.T) {
	for nodes, percent := range map[int]int{10: 4, 100: 13} {
		table := buildByName(t, nil, nodeRange(0, nodes))
		shares := table.HomeSlots()
		least, most := 100*slices.Min(shares)*nodes/table.Slots(), 100*slices.Max(shares)*nodes/table.Slots()
		if least < 100-percent || most > 100+percent {
			t.Errorf("%d nodes have %d to %d %% of their shares, want them within %d %%", nodes, least, most, percent)
		}
	}
}

func TestTableThatStopsPlacingByNameIsAFirstTable(t *testing.T) {
	nodes := nodeRange(0, 6)
	first := buildNext(t, nil, nodes)
	if back := buildNext(t, buildByName(t, first, nodes), nodes); back.Digest != first.Digest {
		t.Errorf("the table has %d slots and the digest %v, want %d and %v", back.Slots(), back.Digest, first.Slots(), first.Digest)
	}
}

// Balancers of all releases must agree on these orders.
func TestOrdersByNameMatchTheVectors(t *testing.T) {
	var text strings.Builder
	for _, weights := range [][]uint32{{1, 1, 1}, {1, 2, 5}, slices.Repeat([]uint32{1}, 12), slices.Repeat([]uint32{1, 3}, 25)} {
		var nodes []core.Node
		for i, weight := range weights {
			nodes = append(nodes, core.Node{ID: core.NodeID(fmt.Sprint("n", i)), Weight: weight * core.WeightOne})
		}
		table := buildByName(t, nil, nodes, core.PinIntent{Key: "pinned", Homes: 10})
		fmt.Fprintf(&text, "weights %v: table %x\n", weights, table.Digest[:])
		for _, key := range []string{"/", "/r/app/hello", "acme", "Größe", "pinned"} {
			hash := table.Hash.Sum([]byte(key))
			fmt.Fprintf(&text, "  %s: hash %016x, slot %d, order %v\n", key, uint64(hash), table.SlotOf(hash), orderByName(table, key))
		}
	}
	checkVectors(t, "testdata/by_name.txt", text.String())
}

func checkVectors(t *testing.T, file, text string) {
	t.Helper()
	if *recordVectors {
		if err := os.WriteFile(file, []byte(text), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	if want, err := os.ReadFile(file); err != nil || text != string(want) {
		t.Errorf("the result is\n%s\nwant that in %s (error %v)", text, file, err)
	}
}
