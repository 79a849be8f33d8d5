package place

import (
	"crypto/sha256"
	"fmt"
	"slices"
	"strings"
	"testing"

	"roost/internal/core"
	"roost/internal/testkit/seedtest"
)

func namesOf(nodes []core.Node) (ids []core.NodeID) {
	for _, n := range nodes {
		ids = append(ids, n.ID)
	}
	slices.Sort(ids)
	return ids
}

func buildShards(t testing.TB, prev *core.Table, nodes []core.Node, shards []core.NodeID, pins ...core.PinIntent) *core.Table {
	t.Helper()
	policy := core.Policy{Homes: 3, Owner: core.Available}
	table, err := Build(prev, Input{Pool: "p", Hash: core.ShardHash(), Policy: policy, Nodes: nodes, Shards: shards, Pins: pins})
	if err != nil {
		t.Fatal(err)
	}
	return table
}

func shardsBySlot(t *core.Table) []core.NodeID {
	ids := make([]core.NodeID, t.Slots())
	for slot := range ids {
		ids[slot] = t.Roster[t.Row(uint32(slot))[0]].ID
	}
	return ids
}

func TestOnlyTheShardsDecideTheNodeOfASlot(t *testing.T) {
	r := seedtest.Rand(t)
	for range 10 {
		nodes := randomNodes(r)
		own := nodes[:1+r.IntN(min(len(nodes), 5))]
		shards := namesOf(own)
		want := shardsBySlot(buildShards(t, nil, own, shards))

		prev := tableAfterHistory(t, r, nodes, nil)
		if r.IntN(2) == 0 {
			prev = buildShards(t, prev, nodes, namesOf(nodes[r.IntN(len(nodes)):]))
		}
		nodes[0].Holds = []core.Hold{{Kind: core.Down}}
		built := buildShards(t, prev, nodes, shards)
		decoded, err := Decode(Encode(built))
		if err != nil {
			t.Fatal(err)
		}
		if !slices.Equal(shardsBySlot(decoded), want) || !slices.Equal(decoded.Shards(), shards) {
			t.Fatalf("with the nodes %v, the shards %v have other slots than alone", namesOf(nodes), shards)
		}
	}
}

func TestKeyOfAShardedTableHasNoSuccessor(t *testing.T) {
	nodes := nodeRange(0, 12)
	table := buildShards(t, nil, nodes, namesOf(nodes[:3]), core.PinIntent{Key: "pinned", Nodes: namesOf(nodes[11:])})
	for _, key := range []string{"pinned", "other"} {
		hash := table.Hash.Sum([]byte(key))
		dead := &core.Liveness{Dead: []uint64{1 << table.FirstHome(hash)}}
		if order := orderByName(table, key); len(order) != 1 {
			t.Errorf("the order of %s is %v, want one node", key, order)
		}
		if owner, homes := table.Owner(dead, hash), table.Homes(dead, hash, nil); owner != core.NoNode || len(homes) > 0 {
			t.Errorf("after the death of its node, %s has the owner %d and the homes %v, want none", key, owner, homes)
		}
	}
}

func TestNewShardTakesItsShareAndMovesNothingElse(t *testing.T) {
	nodes := nodeRange(0, 4)
	three := buildShards(t, nil, nodes, namesOf(nodes[:3]))
	before := shardsBySlot(three)
	moved := 0
	for slot, id := range shardsBySlot(buildShards(t, three, nodes, namesOf(nodes))) {
		switch id {
		case nodes[3].ID:
			moved++
		case before[slot]:
		default:
			t.Fatalf("slot %d moved from %s to the old shard %s", slot, before[slot], id)
		}
	}
	if percent := 100 * moved / len(before); percent < 24 || percent > 25 {
		t.Errorf("the fourth shard took %d %% of the slots, want a quarter", percent)
	}
}

// Users' data lies on these nodes.
func TestShardsMatchTheVectors(t *testing.T) {
	var text strings.Builder
	for _, count := range []int{1, 3, 4, 50} {
		var nodes []core.Node
		for i := range count {
			nodes = append(nodes, core.Node{ID: core.NodeID(fmt.Sprint("app-", i)), Weight: core.WeightOne})
		}
		table := buildShards(t, nil, nodes, namesOf(nodes))
		fmt.Fprintf(&text, "%d shards: all slots %x\n", count, sha256.Sum256(fmt.Append(nil, shardsBySlot(table))))
		for _, key := range []string{"/", "acme", "globex", "Größe"} {
			hash := table.Hash.Sum([]byte(key))
			fmt.Fprintf(&text, "  %s: hash %016x, slot %d, node %v\n", key, uint64(hash), table.SlotOf(hash), orderByName(table, key))
		}
	}
	checkVectors(t, "testdata/shards.txt", text.String())
}
