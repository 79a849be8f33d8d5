package place

import (
	"fmt"
	"math/rand/v2"
	"testing"

	"roost/internal/core"
)

func TestTableWithMovesCanBeSentAndRebuilt(t *testing.T) {
	rnd := rand.New(rand.NewPCG(1, 2))
	for _, nodes := range []int{2, core.RowLen, 20} {
		in := Input{Pool: "fleet", Hash: HashFor("test"), Policy: core.Policy{Homes: 3, Owner: core.Strict}}
		for i := range nodes {
			in.Nodes = append(in.Nodes, core.Node{ID: core.NodeID(fmt.Sprint("n", i)), Weight: core.WeightOne})
		}
		first, err := Build(nil, in)
		if err != nil {
			t.Fatal(err)
		}
		slots := map[uint32]core.NodeRef{}
		key := core.KeyHash(rnd.Uint64())
		for range 2000 {
			slots[rnd.Uint32N(4096)] = 0
		}
		next := Move(first, slots, map[core.KeyHash]core.NodeRef{key: 1})
		for slot := range uint32(4096) {
			want, moved := slots[slot]
			if !moved {
				want = first.Row(slot)[0]
			}
			if got := next.SlotOwner(nil, slot); got != want {
				t.Fatalf("%d nodes: after Move, slot %d is on node %d, want %d", nodes, slot, got, want)
			}
		}
		if next.Owner(nil, key) != 1 || digest(first) != first.Digest {
			t.Errorf("%d nodes: after Move, the key is on node %d; want node 1, and the input table unchanged", nodes, next.Owner(nil, key))
		}
		if back := Move(next, nil, map[core.KeyHash]core.NodeRef{key: core.NoNode}); back.Digest != Move(first, slots, nil).Digest {
			t.Errorf("%d nodes: adding and removing an exception changed the digest", nodes)
		}
		for how, f := range map[string]func() (*core.Table, error){
			"whole":   func() (*core.Table, error) { return Decode(Encode(next)) },
			"delta":   func() (*core.Table, error) { return Patch(first, Delta(first, next)) },
			"rebuilt": func() (*core.Table, error) { return Build(next, in) },
		} {
			if got, err := f(); err != nil || got.Digest != next.Digest {
				t.Errorf("%d nodes, %s: error %v; want no error, and the digest of the table with moves", nodes, how, err)
			}
		}
	}
}

func TestMoveKeepsOtherGroupsAndThePreviousTable(t *testing.T) {
	type keys = map[core.KeyHash]core.NodeRef
	first := buildNext(t, nil, nodeRange(0, 3))
	before := Move(first, nil, keys{1: 1, 2: 2})
	after := Move(before, nil, keys{1: 0})
	if a, b := after.Owner(nil, 1), after.Owner(nil, 2); a != 0 || b != 2 || digest(before) != before.Digest {
		t.Errorf("after Move the keys are on nodes %d and %d; want 0 and 2, and the input table unchanged", a, b)
	}
}

func TestDivideMovesNoKey(t *testing.T) {
	plain := buildNext(t, nil, nodeRange(0, 3))
	const group = core.KeyHash(1 << 63)
	moved := Move(plain, nil, map[core.KeyHash]core.NodeRef{group: (plain.Owner(nil, group) + 1) % 3})
	for _, before := range []*core.Table{plain, moved} {
		after := roundTrip(t, Divide(before, before.SlotBits+1))
		if after.Slots() != 2*before.Slots() {
			t.Fatalf("Divide gives %d slots, want %d", after.Slots(), 2*before.Slots())
		}
		for slot := range core.KeyHash(after.Slots()) {
			key := slot << (64 - after.SlotBits)
			if got, want := after.Owner(nil, key), before.Owner(nil, key); got != want {
				t.Fatalf("after Divide, key %x is on node %d, want %d", key, got, want)
			}
		}
	}
}

func TestPoolWithOwnersIsRebalancedOnlyWhenADrainEnds(t *testing.T) {
	n := nodeRange(0, 3)
	next := func(prev *core.Table, nodes ...core.Node) *core.Table {
		return buildWith(t, prev, Input{Nodes: nodes, Policy: core.Policy{Owner: core.Strict}})
	}
	table := next(next(nil, n[:2]...), n[0], n[1], draining(n[2]))
	slots := map[uint32]core.NodeRef{}
	for slot := range uint32(1000) {
		slots[slot] = 0
	}
	table = Move(table, slots, nil)
	if next(table, n[0], n[1], draining(n[2])) != table {
		t.Error("Build with the same nodes has undone a Move")
	}
	if got := len(slotsOf(next(table, n...), n[2].ID)); got < table.Slots()/3 {
		t.Errorf("after its drain the node has %d slots, want a third of %d", got, table.Slots())
	}
}
