package replica

import (
	"fmt"
	"maps"
	"testing"

	"roost/internal/core"
)

// A peer has removed the node during a partition, and then an operator adds it here, where it still exists.
func TestRepeatedChangeWinsOverAnEarlierOneOfAPeer(t *testing.T) {
	add := core.AddNode{Pool: "fn", Node: core.Node{ID: "a", Addr: "a:80", Weight: core.WeightOne}}
	mine := mark(t, nil, &core.Edits{Rev: 1, Pools: map[core.PoolID]core.PoolEdits{"fn": {Nodes: []core.Node{add.Node}}}}, noon, "lb1")
	theirs := mark(t, mine, &core.Edits{Rev: 2}, noon+1, "lb2")
	mine, err := Mark(mine, mine, noon+2, "lb1", Subjects(add, mine)...)
	if err != nil {
		t.Fatal(err)
	}
	if got := merge(t, mine, theirs, noon).Pools["fn"].Nodes; len(got) != 1 {
		t.Errorf("Merge has the nodes %v, want a", got)
	}
}

func TestAddingAConfiguredNodeLeavesNoTombstone(t *testing.T) {
	if got := Subjects(core.AddNode{Pool: "fn", Node: core.Node{ID: "a"}}, &core.Edits{}); len(got) > 0 {
		t.Errorf("Subjects = %v, want none: a tombstone would delete the node where a peer has added it", got)
	}
}

func TestLaterChangeWinsWhileTheClockStandsStill(t *testing.T) {
	e := &core.Edits{}
	for i := range 20 {
		e = mark(t, e, weight(e, core.NodeID(fmt.Sprint(i)), 1), noon, "lb1")
	}
	for w := uint32(20); w > 0; w-- {
		peer := e
		e = mark(t, e, weight(e, "a", w), noon, "lb1")
		if got := weights(merge(t, peer, e, noon))["a"]; got != w {
			t.Fatalf("after Merge the peer has the weight %d, want %d", got, w)
		}
	}
}

func TestChangeDuringALongAbsenceDoesNotResurrectEdits(t *testing.T) {
	const later = noon + int64(40*day)
	absent := merge(t, mark(t, nil, weight(&core.Edits{}, "old", 5), noon, "lb1"), &core.Edits{}, noon)
	absent = mark(t, absent, &core.Edits{Rev: 9, Pools: weight(absent, "own", 7).Pools}, later, "lb1")
	others := merge(t, &core.Edits{}, &core.Edits{}, later) // their tombstone has expired
	if got := weights(merge(t, absent, others, later)); !maps.Equal(got, map[core.NodeID]uint32{"own": 7}) {
		t.Errorf("Merge has the weights %v, want only own=7", got)
	}
}

func TestMendRepairsAMergeUnderAWrongClock(t *testing.T) {
	wrong := merge(t, &core.Edits{}, &core.Edits{}, noon+int64(365*day))
	if _, err := Merge(&core.Edits{}, Mend(wrong, noon, "lb1"), noon); err != nil {
		t.Errorf("Merge of the mended edits: %v", err)
	}
}
