package place

import (
	"cmp"
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"testing"

	"roost/internal/core"
)

// ranked is a simple model of a slot's order: every node, sorted by the formula in floating point.
func ranked(t *core.Table, slot uint32) []core.NodeRef {
	k := newRanking(t)
	cost := map[core.NodeRef]float64{}
	var refs []core.NodeRef
	for ref, n := range t.Roster {
		if n.Weight > 0 {
			r := core.NodeRef(ref)
			refs = append(refs, r)
			u := (float64(k.hash(slot, r)) + 1) / (1 << 64)
			cost[r] = -math.Log2(u) / float64(n.Weight)
		}
	}
	slices.SortFunc(refs, func(a, b core.NodeRef) int { return cmp.Compare(cost[a], cost[b]) })
	return refs
}

// rowOf is a simple model of a row: the home, then the others by rank.
func rowOf(t *core.Table, slot uint32) core.Row {
	row := emptyRow()
	home := t.Row(slot)[0]
	row[0] = home
	others := slices.DeleteFunc(ranked(t, slot), func(r core.NodeRef) bool { return r == home })
	copy(row[1:], others)
	return row
}

func TestBestNodesMatchFullSort(t *testing.T) {
	rnd := rand.New(rand.NewPCG(3, 1))
	for round := range 25 {
		in := Input{Pool: "p", Hash: HashFor(fmt.Sprint(round)), Policy: core.Policy{Homes: 1}}
		kinds := 1 + rnd.IntN(3)*rnd.IntN(50) // number of weight classes
		for i := range 1 + rnd.IntN(120) {
			w := uint32(math.Pow(10, 6*rnd.Float64()*float64(rnd.IntN(kinds))/float64(kinds)))
			in.Nodes = append(in.Nodes, core.Node{ID: core.NodeID(fmt.Sprint("n", i)), Weight: min(max(1, w), core.MaxWeight)})
		}
		tb, err := Build(nil, in)
		if err != nil {
			t.Fatal(err)
		}
		k := newRanking(tb)
		for range 100 {
			slot := uint32(rnd.IntN(tb.Slots()))
			want := ranked(tb, slot)
			got := make([]core.NodeRef, 1+rnd.IntN(core.RowLen))
			n := k.best(slot, got, none)
			if !slices.Equal(got[:n], want[:min(len(got), len(want))]) {
				t.Fatalf("round %d, slot %d: best = %v, want a prefix of %v", round, slot, got[:n], want)
			}
			if n = k.best(slot, got, func(r core.NodeRef) bool { return r == want[0] }); n > 0 && got[0] != want[1] {
				t.Fatalf("round %d, slot %d: best = %v when %v is skipped, want a prefix of %v", round, slot, got[:n], want[0], want[1:])
			}
		}
	}
}

func TestNegLog2IsExactToItsLastBit(t *testing.T) {
	rnd := rand.New(rand.NewPCG(3, 2))
	last := uint64(64) << 32
	if got := negLog2(0); got != last {
		t.Errorf("negLog2(0) = %#x, want %#x", got, last)
	}
	if got := negLog2(math.MaxUint64); got != 0 {
		t.Errorf("negLog2(MaxUint64) = %#x, want 0", got)
	}
	for i := range 64 {
		if got, want := negLog2(1<<i-1), uint64(64-i)<<32; got != want {
			t.Errorf("negLog2(2^%d - 1) = %#x, want %#x", i, got, want)
		}
	}
	for range 200_000 {
		h := rnd.Uint64() >> rnd.IntN(64)
		if rnd.IntN(2) == 0 {
			h = ^h // the range of winning hashes
		}
		want := 64 - math.Log2(float64(h)+1)
		if h > 1<<63 { // near 1, a float64 is precise only for the distance from 1
			want = -math.Log1p(-float64(^h)/(1<<64)) / math.Ln2
		}
		want *= 1 << 32
		if got := float64(negLog2(h)); got < want-1e-3 || got > want+1.001 {
			t.Fatalf("negLog2(%#x) = %v, want %v", h, got, want)
		}
	}
}

func TestNegLog2NeverIncreases(t *testing.T) {
	rnd := rand.New(rand.NewPCG(3, 3))
	for range 200_000 {
		a := rnd.Uint64() >> rnd.IntN(64)
		b := a + 1 + rnd.Uint64N(1<<rnd.IntN(40))
		if b > a && negLog2(a) < negLog2(b) {
			t.Fatalf("negLog2(%#x) < negLog2(%#x), want the function never to increase", a, b)
		}
	}
}

func TestThresholdNeverDropsQualifyingNodes(t *testing.T) {
	rnd := rand.New(rand.NewPCG(3, 4))
	k := ranking{weighted: true, roster: []core.RosterNode{{ID: "a"}, {ID: "b"}}}
	dropped := 0
	for range 200_000 {
		weight := func() uint32 { return uint32(1 + rnd.IntN(1<<(1+rnd.IntN(19)))) }
		a := k.scoreOf(candidate{weight: weight(), ref: 0}, ^(rnd.Uint64() >> rnd.IntN(20)))
		b := k.scoreOf(candidate{weight: weight(), ref: 1}, ^(rnd.Uint64() >> rnd.IntN(20)))
		bar := thresholdOf(&a)
		if b.hash < bar.hashFor(b.weight) {
			if dropped++; k.ranksBefore(&b, &a) {
				t.Fatalf("the threshold drops %+v, although it ranks before %+v", b, a)
			}
		}
	}
	if dropped < 50_000 {
		t.Errorf("the threshold dropped %d of 200000 candidates, want at least 50000", dropped)
	}
}

func TestStridesVisitEveryNodeOnce(t *testing.T) {
	for n := 1; n <= 300; n++ {
		s := strides(n)
		if len(s) == 0 || len(s) > core.MaxStrides {
			t.Fatalf("strides(%d) has %d entries, want 1 to %d", n, len(s), core.MaxStrides)
		}
		if n > 100 && len(s) < 8 {
			t.Errorf("strides(%d) has %d entries, want at least 8", n, len(s))
		}
		for i, step := range s {
			if slices.Contains(s[:i], step) || gcd(int(step), n) != 1 || step < 1 || int(step) > max(1, n-1) {
				t.Fatalf("strides(%d) = %v, want distinct steps that are in range and coprime to %d", n, s, n)
			}
		}
	}
}

func TestRandomChangesKeepBuildInvariants(t *testing.T) {
	histories := 6
	steps := 25
	for seed := range uint64(histories) {
		rnd := rand.New(rand.NewPCG(seed, 5))
		in := Input{Pool: "p", Hash: HashFor("history"), Policy: core.Policy{Homes: 3}}
		named := 0
		add := func() {
			named++
			in.Nodes = append(in.Nodes, core.Node{ID: core.NodeID(fmt.Sprintf("n%d-%x", named, rnd.Uint32())), Weight: uint32(1+rnd.IntN(4)) * 500})
		}
		for range 1 + rnd.IntN(100) {
			add()
		}
		var gone []core.Node
		var prev *core.Table
		for step := range steps {
			drop := func(i int) {
				gone = append(gone, in.Nodes[i])
				in.Nodes = slices.Delete(in.Nodes, i, i+1)
			}
			what := rnd.IntN(7)
			switch {
			case step == 0:
			case what <= 1:
				for range 1 + rnd.IntN(3)*rnd.IntN(8) {
					add()
				}
			case what <= 3 && len(in.Nodes) > 1:
				for range min(1+rnd.IntN(3)*rnd.IntN(4), len(in.Nodes)-1) {
					drop(rnd.IntN(len(in.Nodes)))
				}
			case what == 4 && len(gone) > 0:
				i := rnd.IntN(len(gone))
				in.Nodes = append(in.Nodes, gone[i])
				gone = slices.Delete(gone, i, i+1)
			case what == 5:
				in.Nodes[rnd.IntN(len(in.Nodes))].Weight = uint32(1+rnd.IntN(8)) * 500
			default: // several changes at once
				add()
				drop(rnd.IntN(len(in.Nodes) - 1))
				in.Nodes[rnd.IntN(len(in.Nodes))].Weight = uint32(1+rnd.IntN(8)) * 250
				in.Nodes[rnd.IntN(len(in.Nodes))].Holds = []core.Hold{{Kind: core.Draining}}
			}
			rnd.Shuffle(len(in.Nodes), func(i, j int) { in.Nodes[i], in.Nodes[j] = in.Nodes[j], in.Nodes[i] })
			next, err := Build(prev, in)
			if err != nil {
				t.Fatalf("seed %d, step %d: Build: %v", seed, step, err)
			}
			if err := checkInvariants(prev, next, in, rnd); err != nil {
				t.Fatalf("seed %d step %d: %v", seed, step, err)
			}
			prev = next
		}
	}
}

// checkInvariants checks the invariants of Build for one step from prev to next.
func checkInvariants(prev, next *core.Table, in Input, rnd *rand.Rand) error {
	held := map[core.NodeRef]int{}
	for slot := range uint32(next.Slots()) {
		held[next.Row(slot)[0]]++
	}
	live := 0
	sum := 0
	for ref, n := range next.Roster {
		if n.Weight > 0 {
			live++
		}
		if !n.Closed || held[core.NodeRef(ref)] > 0 { // a node that was added draining has no slots yet
			sum += int(n.Weight)
		}
	}
	if live != len(in.Nodes) {
		return fmt.Errorf("%d nodes have a weight, want %d", live, len(in.Nodes))
	}
	for slot := range uint32(next.Slots()) {
		row := next.Row(slot)
		for i, ref := range row {
			switch {
			case i >= live:
				if ref != core.NoNode {
					return fmt.Errorf("slot %d: row %v has more entries than the %d nodes", slot, row, live)
				}
			case ref == core.NoNode || next.Roster[ref].Weight == 0 || slices.Contains(row[:i], ref):
				return fmt.Errorf("slot %d: row %v has a gap, a removed node or a duplicate", slot, row)
			}
		}
	}
	for ref, n := range next.Roster {
		share := float64(next.Slots()) * float64(n.Weight) / float64(sum)
		if h := held[core.NodeRef(ref)]; float64(h) > math.Ceil(share*1.05)+1 {
			return fmt.Errorf("node %s holds %d of %d slots, want at most 5%% above its share of %.1f", n.ID, h, next.Slots(), share)
		}
		if prev == nil {
			if h := held[core.NodeRef(ref)]; float64(h) > math.Ceil(share*1.02) || float64(h) < math.Floor(math.Floor(share)*0.98) {
				return fmt.Errorf("first table: node %s holds %d slots, want within 2%% of its share of %.1f", n.ID, h, share)
			}
		}
	}
	if prev == nil {
		for range 100 {
			slot := uint32(rnd.IntN(next.Slots()))
			if want := rowOf(next, slot); *next.Row(slot) != want {
				return fmt.Errorf("slot %d: row %v, want %v", slot, *next.Row(slot), want)
			}
		}
		return nil
	}

	for ref, n := range prev.Roster {
		if next.Roster[ref].ID != n.ID {
			return fmt.Errorf("roster entry %d changed from %s to %s", ref, n.ID, next.Roster[ref].ID)
		}
	}
	if next.SlotBits < prev.SlotBits {
		return fmt.Errorf("the table shrank from %d to %d slots", prev.Slots(), next.Slots())
	}
	split := next.SlotBits - prev.SlotBits
	before := map[core.NodeRef]int{}
	for slot := range uint32(next.Slots()) {
		before[prev.Row(slot >> split)[0]]++
	}
	share := func(t *core.Table, ref core.NodeRef) uint32 {
		if int(ref) >= len(t.Roster) {
			return 0
		}
		return t.Roster[ref].Weight
	}
	moved := 0
	orphans := 0
	came := map[core.NodeRef]int{}
	lost := false
	gained := false
	removed := false
	for ref := range next.Roster {
		a, b := share(prev, core.NodeRef(ref)), next.Roster[ref].Weight
		lost = lost || (b < a && b > 0)
		removed = removed || (b == 0 && a > 0)
		gained = gained || b > a
	}
	for slot := range uint32(next.Slots()) {
		from, to := prev.Row(slot >> split)[0], next.Row(slot)[0]
		if share(next, from) == 0 {
			orphans++
		}
		if from == to {
			continue
		}
		moved++
		came[to]++
		why := share(next, from) == 0 || // its node is gone
			share(next, from) < share(prev, from) || // or lost weight
			share(next, to) > share(prev, to) || before[to] == 0 // or the new one came or gained weight
		if !why {
			return fmt.Errorf("slot %d moved from %s to %s without need", slot, next.Roster[from].ID, next.Roster[to].ID)
		}
	}
	if removed && !lost && !gained && moved != orphans {
		return fmt.Errorf("a removal moved %d slots, want only the %d that lost their home", moved, orphans)
	}
	for ref, n := range came {
		if share(next, ref) <= share(prev, ref) || removed {
			continue // it may take over freed slots
		}
		if fair := next.Slots() * int(next.Roster[ref].Weight) / sum; before[ref]+n > fair+1 && !lost {
			return fmt.Errorf("node %s gained %d slots and has %d, want at most its share of %d", next.Roster[ref].ID, n, before[ref]+n, fair)
		}
	}
	// The remaining nodes keep their order in every row, unless the home or a weight changed.
	if !lost && !gained {
		for slot := range uint32(next.Slots()) {
			was, is := prev.Row(slot>>split), next.Row(slot)
			if was[0] != is[0] && share(next, was[0]) > 0 {
				continue
			}
			i := 0
			for _, ref := range was {
				if ref == core.NoNode || share(next, ref) == 0 || ref == is[0] {
					continue
				}
				at := slices.Index(is[:], ref)
				if at < i {
					return fmt.Errorf("slot %d: row %v became %v, which reorders the remaining nodes", slot, *was, *is)
				}
				i = at
			}
		}
	}
	return nil
}

// As long as no slot is split, a row depends only on its home, and not on earlier tables.
func TestRowsListHomesThenRankedNodes(t *testing.T) {
	rnd := rand.New(rand.NewPCG(3, 6))
	in := Input{Pool: "p", Hash: HashFor("rows"), Policy: core.Policy{Homes: 3}}
	for i := range 40 {
		in.Nodes = append(in.Nodes, core.Node{ID: core.NodeID(fmt.Sprint("n", i)), Weight: core.WeightOne})
	}
	all := slices.Clone(in.Nodes)
	var prev *core.Table
	for range 20 {
		rnd.Shuffle(len(all), func(i, j int) { all[i], all[j] = all[j], all[i] })
		in.Nodes = slices.Clone(all[:5+rnd.IntN(35)])
		if rnd.IntN(2) == 0 {
			all[0].Weight = uint32(1+rnd.IntN(5)) * 500
		}
		next, err := Build(prev, in)
		if err != nil {
			t.Fatal(err)
		}
		for range 200 {
			slot := uint32(rnd.IntN(next.Slots()))
			if want := rowOf(next, slot); *next.Row(slot) != want {
				t.Fatalf("slot %d: row %v, want %v", slot, *next.Row(slot), want)
			}
		}
		prev = next
	}
}
