package place_test

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"

	"roost/internal/core"
	"roost/internal/core/mono"
	"roost/internal/plan/tables/place"
)

// withRemoved returns a copy of t whose roster is filled up to n entries with removed nodes.
func withRemoved(t *core.Table, n int) *core.Table {
	grown := *t
	grown.Roster = slices.Clone(t.Roster)
	for i := len(grown.Roster); i < n; i++ {
		grown.Roster = append(grown.Roster, core.RosterNode{ID: core.NodeID(fmt.Sprint("old-", i))})
	}
	return &grown
}

func TestForgettingNodesMovesNoKey(t *testing.T) {
	prev := build(t, nil, input(many(3)))
	want := build(t, prev, input(many(4)))
	for _, size := range []int{300, core.MaxNodes} {
		long := withRemoved(prev, size)
		got := build(t, long, input(many(4)))
		if len(got.Roster) > size || moved(want, got) != 0 {
			t.Errorf("a roster of %d now has %d entries, and %d slots have other homes; want no growth and none", size, len(got.Roster), moved(want, got))
		}
		if _, err := place.Patch(long, place.Delta(long, got)); err != nil {
			t.Errorf("Patch from a roster of %d: %v", size, err)
		}
	}
}

func TestNewNodeReplacesTheOldestUnusedEntry(t *testing.T) {
	prev := withRemoved(build(t, nil, input(many(3))), 3+core.MinRemovedNodes)
	in := input(nodes("node-2", "old-3", "new")) // two nodes leave now, and one returns
	in.Pins = []core.PinIntent{{Key: "k", Nodes: []core.NodeID{"old-4"}}}
	in.RemovedAt = map[core.NodeID]mono.Time{"old-5": place.StillInUse, "old-6": 1}
	for ref, n := range build(t, prev, in).Roster {
		if (n.ID == "new") != (ref == 7) {
			t.Errorf("entry %d is %s, want the new node at 7", ref, n.ID)
		}
	}
}

func TestNewNodeDoesNotInheritTheGroupsOfARemovedOne(t *testing.T) {
	prev := place.Move(build(t, nil, input(many(3))), nil, map[core.KeyHash]core.NodeRef{9: 2})
	prev = withRemoved(build(t, prev, input(many(2))), 3+core.MinRemovedNodes)
	next := build(t, prev, input(nodes("node-0", "node-1", "new")))
	if ex := next.Exception(9); ex == nil || next.Roster[ex.Homes[0]].ID != "node-2" {
		t.Errorf("the group has the exception %+v in the roster %v, want it still on node-2", ex, next.Roster[:4])
	}
}

func TestOversizedRosterShrinks(t *testing.T) {
	prev := withRemoved(build(t, nil, input(many(3))), 5000)
	in := input(many(4))
	in.RemovedAt = map[core.NodeID]mono.Time{}
	for _, n := range prev.Roster[4:][:core.MinRemovedNodes] {
		in.RemovedAt[n.ID] = 2
	}
	in.RemovedAt["old-3"] = 1 // the lowest free entry is not the oldest
	next, err := place.Patch(prev, place.Delta(prev, build(t, prev, in)))
	if err != nil {
		t.Fatal(err)
	}
	if got, want := len(next.Roster), 4+core.MinRemovedNodes; got != want {
		t.Errorf("the roster has %d entries, want %d", got, want)
	}
}

func TestCachedRanksDoNotChangeTheEncoding(t *testing.T) {
	rnd := rand.New(rand.NewPCG(1, 2))
	in := input(many(64))
	table := withRemoved(build(t, nil, in), 310)
	writer := place.Workspace{Ranks: new(place.Ranks)}
	reader := place.Workspace{Ranks: new(place.Ranks)}
	for step := range 20 {
		for i := range 1 + rnd.IntN(3) {
			in.Nodes[rnd.IntN(64)].ID = core.NodeID(fmt.Sprint("new-", step, "-", i))
		}
		switch {
		case step == 5:
			in.Hash = place.HashFor("other")
		case step == 18: // doubles the slots
			in.Nodes = append(in.Nodes, nodes("extra")...)
		case step > 12:
			in.Nodes[rnd.IntN(64)].Weight = 1 + rnd.Uint32N(5000)
		}
		table = build(t, table, in)
		encoded := writer.Encode(table)
		if !bytes.Equal(encoded, place.Encode(table)) {
			t.Fatalf("step %d: Encode with Ranks differs from Encode without", step)
		}
		if step%2 == 1 { // a reader may skip tables
			if _, err := reader.Decode(encoded); err != nil {
				t.Fatalf("step %d: Decode with Ranks: %v", step, err)
			}
		}
	}
}
