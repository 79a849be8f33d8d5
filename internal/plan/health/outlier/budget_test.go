package outlier

import (
	"testing"

	"roost/internal/core"
)

func TestEjectionsAndSuspicionsShareOneBudget(t *testing.T) {
	f := newFarm(1, 0)
	mayEject := func() bool { return f.MayEject(f.nodes[0], f.now) }
	f.run(5, healthy)
	f.run(3, when(func(node, _ int) bool { return node < 2 }, core.Failed, 0))
	if got := f.suspects(); got != 2 || !mayEject() {
		t.Fatalf("%d of 4 nodes are suspect, and MayEject() = %t; want 2 and true", got, mayEject())
	}
	if f.NoteEjection(); mayEject() {
		t.Error("MayEject() = true after one of 4 nodes was ejected, want false")
	}
	f.nodes[2].Out = true
	f.nodes[2].Ejected = true
	if f.tick(); f.suspects() != 1 || mayEject() {
		t.Errorf("beside an ejected node, %d are suspect, and MayEject() = %t; want 1 and false", f.suspects(), mayEject())
	}
	f.nodes[1].Out = true
	if f.tick(); f.suspects() != 1 {
		t.Errorf("with one of three usable nodes ejected, %d are suspect, want 1", f.suspects())
	}
}

func TestEjectionsBesideDeadNodesSpareOnlyTheLastNode(t *testing.T) {
	for usable, want := range map[int]int{9: 3, 4: 3, 3: 2, 2: 1, 1: 1} {
		p := &Pool{budget: budget{all: 9, usable: usable}}
		ejected := 0
		for ; ejected < 9 && p.MayEject(new(Node), 0); ejected++ {
			p.NoteEjection()
		}
		if ejected != want {
			t.Errorf("with %d of 9 nodes usable, %d are ejected, want %d", usable, ejected, want)
		}
	}
}
