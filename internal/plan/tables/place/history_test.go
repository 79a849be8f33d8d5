package place_test

import (
	"encoding/hex"
	"fmt"
	"math/rand/v2"
	"os"
	"slices"
	"strings"
	"testing"

	"roost/internal/core"
	"roost/internal/plan/tables/place"
)

// randomHistory builds a table of at most the given number of nodes, and six successors. It returns a
// line with the seed, the size and a prefix of each digest.
func randomHistory(t testing.TB, seed uint64, most int) string {
	rnd := rand.New(rand.NewPCG(seed, 7))
	weigh := []func() uint32{
		func() uint32 { return core.WeightOne },
		func() uint32 { return core.WeightOne * uint32(1+rnd.IntN(2)) },
		func() uint32 { return uint32(500 + rnd.IntN(1500)) },
		func() uint32 { return uint32(1 + rnd.IntN(1<<(1+rnd.IntN(19)))) },
	}[rnd.IntN(4)]
	in := input(nil)
	in.Hash = place.HashFor(fmt.Sprint("history ", seed))
	named := 0
	add := func(n int) {
		for range n {
			named++
			in.Nodes = append(in.Nodes, core.Node{ID: core.NodeID(fmt.Sprint("n", named)), Weight: weigh(), Zone: fmt.Sprint(rnd.IntN(3))})
		}
	}
	size := 1 + rnd.IntN(most>>rnd.IntN(4))
	add(size)
	in.Pins = []core.PinIntent{{Key: "hot", Homes: 3}}

	line := fmt.Sprintf("%d %d", seed, size)
	var gone []core.Node
	var prev *core.Table
	for step := range 7 {
		some := 1
		if rnd.IntN(2) == 0 {
			some = 1 + rnd.IntN(len(in.Nodes)/2+1)
		}
		what := rnd.IntN(7)
		if step == 0 {
			what = -1
		}
		remove := func() {
			rnd.Shuffle(len(in.Nodes), func(i, j int) { in.Nodes[i], in.Nodes[j] = in.Nodes[j], in.Nodes[i] })
			some = min(some, len(in.Nodes)-1)
			gone = append(gone, in.Nodes[:some]...)
			in.Nodes = slices.Clone(in.Nodes[some:])
		}
		switch what {
		case 0:
			add(some)
		case 1:
			remove()
		case 2: // replace
			remove()
			add(some)
		case 3:
			in.Nodes = append(in.Nodes, gone...)
			gone = nil
		case 4:
			for range some {
				in.Nodes[rnd.IntN(len(in.Nodes))].Weight = weigh()
			}
		case 5:
			for range some {
				in.Nodes[rnd.IntN(len(in.Nodes))].Holds = []core.Hold{{Kind: core.Draining}}
			}
		case 6: // several changes at once, with a new node that is draining
			remove()
			add(some)
			for i := range in.Nodes {
				in.Nodes[i].Holds = nil
			}
			in.Nodes[len(in.Nodes)-1].Holds = []core.Hold{{Kind: core.Draining}}
			in.Nodes[0].Weight = weigh()
		}
		prev = build(t, prev, in)
		line += " " + hex.EncodeToString(prev.Digest[:6])
	}
	return line + "\n"
}

// Balancers of different releases run together. The first release wrote the expected digests.
func TestTableSequencesAreStableAcrossReleases(t *testing.T) {
	var got strings.Builder
	for seed := range uint64(20) {
		got.WriteString(randomHistory(t, seed, 200))
	}
	const file = "testdata/histories.txt"
	if *update {
		if err := os.WriteFile(file, []byte(got.String()), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	want, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	if got.String() != string(want) {
		t.Errorf("table digests differ from %s: got\n%swant\n%s", file, &got, want)
	}
}
