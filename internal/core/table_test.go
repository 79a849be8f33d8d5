package core_test

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"roost/internal/core"
	"roost/internal/plan/tables/place"
	"roost/internal/testkit/budgettest"
)

// table builds a pool's first table over n nodes of different weights. It adds exceptions with up to 12 homes each.
func table(t testing.TB, rnd *rand.Rand, n, exceptions int) *core.Table {
	t.Helper()
	in := place.Input{Pool: "p", Hash: place.HashFor("test"), Policy: core.Policy{Homes: uint8(1 + rnd.IntN(core.MaxHomes))}}
	for i := range n {
		in.Nodes = append(in.Nodes, core.Node{ID: core.NodeID(fmt.Sprint("n", i)), Weight: uint32(1+rnd.IntN(3)) * 500})
	}
	tb, err := place.Build(nil, in)
	if err != nil {
		t.Fatal(err)
	}
	if exceptions > 0 {
		tb = place.Paged(tb)
	}
	for i := range exceptions {
		ex := core.Exception{Key: tb.Hash.Sum(fmt.Append(nil, "exception ", i)), Cause: core.Cause(1 + rnd.IntN(4))}
		for _, ref := range rnd.Perm(n)[:min(n, 1+rnd.IntN(12))] {
			ex.Homes = append(ex.Homes, core.NodeRef(ref))
		}
		p := tb.Pages[tb.SlotOf(ex.Key)>>core.PageBits]
		p.SetExceptions(append(p.Exceptions, ex))
	}
	return tb
}

// keyOf returns the ith test key. Keys with an even i have an exception.
func keyOf(tb *core.Table, i, exceptions int) core.KeyHash {
	if i%2 == 0 && exceptions > 0 {
		return tb.Hash.Sum(fmt.Append(nil, "exception ", i%exceptions))
	}
	return tb.Hash.Sum(fmt.Append(nil, "key ", i))
}

func walk(tb *core.Table, k core.KeyHash) (refs []core.NodeRef, homes int) {
	w := tb.Walk(k)
	for ref, home := w.Next(); ref != core.NoNode; ref, home = w.Next() {
		refs = append(refs, ref)
		if home {
			homes++
		}
	}
	return refs, homes
}

func dead(tb *core.Table, refs ...core.NodeRef) *core.Liveness {
	l := &core.Liveness{Dead: make([]uint64, len(tb.Roster)/64+1)}
	for _, ref := range refs {
		l.Dead[ref>>6] |= 1 << (ref & 63)
	}
	return l
}

func TestWalkBeginsAtTheHomesAndVisitsEveryNode(t *testing.T) {
	rnd := rand.New(rand.NewPCG(1, 1))
	for _, n := range []int{0, 1, 2, 3, 7, 8, 9, 16, 64, 100} {
		exceptions := min(n, 1) * 200
		tb := table(t, rnd, n, exceptions)
		for i := range 300 {
			k := keyOf(tb, i, exceptions)
			refs, homes := walk(tb, k)
			times := map[core.NodeRef]int{}
			row := tb.Row(tb.SlotOf(k))
			for _, ref := range refs {
				times[ref]++
			}
			if len(times) != n {
				t.Fatalf("the walk visits %d distinct nodes, want all %d", len(times), n)
			}
			for ref, m := range times {
				if m > 3 {
					t.Fatalf("%d nodes: the walk visits node %d %d times, want at most 3", n, ref, m)
				}
			}
			want := row[:min(n, int(tb.Policy.Homes))]
			rest := row[min(n, int(tb.Policy.Homes)):min(n, core.RowLen)]
			if ex := tb.Exception(k); ex != nil {
				want = ex.Homes
				rest = row[:min(n, core.RowLen)]
			}
			if homes != len(want) || !slices.Equal(refs[:homes], want) || !slices.Equal(refs[homes:homes+len(rest)], rest) {
				t.Fatalf("%d nodes: the walk is %v with %d homes, want %v and then %v", n, refs, homes, want, rest)
			}
		}
	}
}

func TestWalksOfDifferentSlotsDivergeAfterTheirHomes(t *testing.T) {
	tb := table(t, rand.New(rand.NewPCG(1, 2)), 100, 0)
	seen := map[[2]core.NodeRef]bool{}
	for slot := range uint64(tb.Slots()) {
		refs, _ := walk(tb, core.KeyHash(slot<<(64-tb.SlotBits)))
		seen[[2]core.NodeRef{refs[core.RowLen], refs[core.RowLen+1]}] = true
	}
	if len(seen) < 1000 { // 100 starts, 16 strides
		t.Errorf("the walks continue in %d different ways after their rows, want at least 1000", len(seen))
	}
}

func TestHomesAreTheFirstAvailableNodesOfTheWalk(t *testing.T) {
	rnd := rand.New(rand.NewPCG(1, 3))
	for _, n := range []int{1, 2, 3, 9, 40} {
		tb := table(t, rnd, n, 100)
		for ref := range tb.Roster { // some are draining, one is removed
			tb.Roster[ref].Closed = n > 3 && rnd.IntN(5) == 0
		}
		if n > 3 {
			tb.Roster[1].Weight = 0
		}
		for i := range 200 {
			k := keyOf(tb, i, 100)
			l := dead(tb)
			for alive := true; alive; { // kill one home at a time, until none is left
				refs, _ := walk(tb, k)
				wanted := tb.Walk(k).Homes
				var want []core.NodeRef // the first live nodes of the walk, without repeats
				for _, ref := range refs {
					r := tb.Roster[ref]
					if r.Weight > 0 && !r.Closed && !l.IsDead(ref) && !slices.Contains(want, ref) && len(want) < wanted {
						want = append(want, ref)
					}
				}
				got := tb.Homes(l, k, nil)
				if !slices.Equal(got, want) {
					t.Fatalf("%d nodes: Homes = %v, want %v", n, got, want)
				}
				if again := tb.Homes(l, k, []core.NodeRef{77}); again[0] != 77 || !slices.Equal(again[1:], want) {
					t.Fatalf("%d nodes: Homes appended to [77] = %v, want 77 and then %v", n, again, want)
				}
				if alive = len(got) > 0; alive {
					l.Dead[got[0]>>6] |= 1 << (got[0] & 63)
				}
			}
			for ref, r := range tb.Roster {
				if r.Weight > 0 && !r.Closed && !l.IsDead(core.NodeRef(ref)) {
					t.Fatalf("%d nodes: Homes is empty although node %d is available", n, ref)
				}
			}
		}
	}
}

func TestNodeFailureMovesOnlyItsOwnKeys(t *testing.T) {
	rnd := rand.New(rand.NewPCG(1, 4))
	tb := table(t, rnd, 30, 200)
	was := dead(tb, 5, 6)
	is := dead(tb, 5, 6, 7)
	changed := 0
	for i := range 5000 {
		k := keyOf(tb, i, 200)
		before, after := tb.Homes(was, k, nil), tb.Homes(is, k, nil)
		if !slices.Contains(before, 7) {
			if !slices.Equal(before, after) {
				t.Fatalf("key %d: homes after an unrelated node failed = %v, want %v", i, after, before)
			}
			continue
		}
		changed++
		survivors := slices.DeleteFunc(before, func(r core.NodeRef) bool { return r == 7 })
		if len(after) != len(survivors)+1 || !slices.Equal(after[:len(survivors)], survivors) {
			t.Fatalf("key %d: homes after node 7 failed = %v, want %v and one new node", i, after, survivors)
		}
	}
	if changed == 0 {
		t.Error("no key had node 7 as a home, so its failure was not tested")
	}
}

func TestExceptionsAreFoundAtAnyPosition(t *testing.T) {
	tb := place.Paged(table(t, rand.New(rand.NewPCG(1, 5)), 5, 0))
	first, last := core.KeyHash(0), ^core.KeyHash(0)
	near := core.KeyHash(1) << 60
	for _, k := range []core.KeyHash{first, near - 1, near, near + 1, last} {
		p := tb.Pages[tb.SlotOf(k)>>core.PageBits]
		p.SetExceptions(append(p.Exceptions, core.Exception{Key: k, Cause: core.Pin, Homes: []core.NodeRef{1}}))
	}
	for _, k := range []core.KeyHash{first, near - 1, near, near + 1, last} {
		if ex := tb.Exception(k); ex == nil || ex.Key != k {
			t.Errorf("Exception(%x) = %+v, want the exception of that key", uint64(k), ex)
		}
	}
	for _, k := range []core.KeyHash{first + 1, near - 2, near + 2, last - 1} {
		if ex := tb.Exception(k); ex != nil {
			t.Errorf("Exception(%x) = %+v, want nil", uint64(k), ex)
		}
	}
}

func TestDoublingSlotsSplitsEachInPlace(t *testing.T) {
	rnd := rand.New(rand.NewPCG(1, 6))
	for range 1000 {
		k := core.KeyHash(rnd.Uint64())
		for bits := uint8(core.MinSlotBits); bits < core.MaxSlotBits; bits++ {
			a, b := core.Table{SlotBits: bits}, core.Table{SlotBits: bits + 1}
			if a.SlotOf(k) != b.SlotOf(k)>>1 || int(b.SlotOf(k)) >= b.Slots() {
				t.Fatalf("key %x is in slot %d of %d, but in slot %d of %d; want a half of the first slot", uint64(k), a.SlotOf(k), a.Slots(), b.SlotOf(k), b.Slots())
			}
		}
	}
}

func TestLivenessTracksOnlyDeadNodes(t *testing.T) {
	var none *core.Liveness
	l := &core.Liveness{Dead: []uint64{1<<0 | 1<<63, 1 << 1}}
	for ref, want := range map[core.NodeRef]bool{0: true, 1: false, 63: true, 64: false, 65: true, 128: false, core.NoNode: false} {
		if l.IsDead(ref) != want || none.IsDead(ref) {
			t.Errorf("IsDead(%d) = %t, and %t on a nil Liveness; want %t and false", ref, l.IsDead(ref), none.IsDead(ref), want)
		}
	}
}

func TestHomesAllocateNothing(t *testing.T) {
	if budgettest.Delegate(t) {
		return
	}
	tb := table(t, rand.New(rand.NewPCG(1, 7)), 50, 100)
	l := dead(tb, 3)
	dst := make([]core.NodeRef, 0, 16)
	i := 0
	if n := testing.AllocsPerRun(1000, func() {
		i++
		dst = tb.Homes(l, core.KeyHash(uint64(i)*0x9e3779b97f4a7c15), dst[:0])
	}); n != 0 {
		t.Errorf("Homes made %v allocations, want 0", n)
	}
}

// BenchmarkHomes hashes 30-byte keys and looks up their homes, in a table with 65,536 slots and 1,000 exceptions.
// The budget is 60 ns.
func BenchmarkHomes(b *testing.B) {
	tb := table(b, rand.New(rand.NewPCG(1, 8)), 1000, 1000)
	tb.Policy.Homes = core.DefaultHomes
	l := dead(tb, 3)
	dst := make([]core.NodeRef, 0, 16)
	key := []byte("/r/shop/checkout/confirm/order")
	b.ReportAllocs()
	i := 0
	for b.Loop() {
		i++
		key[3] = byte(i)
		key[4] = byte(i >> 8)
		key[5] = byte(i >> 16)
		dst = tb.Homes(l, tb.Hash.Sum(key), dst[:0])
	}
}

func TestEpochsAreOrderedByEraTermSequenceAndLeader(t *testing.T) {
	rnd := rand.New(rand.NewPCG(1, 1))
	var epochs []core.Epoch
	for range 300 {
		epochs = append(epochs, core.Epoch{Era: rnd.Uint64N(3), Term: rnd.Uint64N(3), Seq: rnd.Uint64N(3),
			Leader: core.Incarnation{byte(rnd.IntN(2)), byte(rnd.IntN(2))}})
	}
	for _, a := range epochs {
		for _, b := range epochs {
			// Fixed-width text sorts in the expected order.
			text := func(e core.Epoch) string { return fmt.Sprintf("%020d%020d%020d%x", e.Era, e.Term, e.Seq, e.Leader) }
			if got, want := a.Compare(b), strings.Compare(text(a), text(b)); got != want {
				t.Fatalf("%v.Compare(%v) = %d, want %d", a, b, got, want)
			}
		}
		if a.IsZero() != (a == core.Epoch{}) {
			t.Errorf("%v.IsZero() = %t, want %t", a, a.IsZero(), a == core.Epoch{})
		}
	}
	if got := (core.Epoch{Era: 1, Term: 2, Seq: 3, Leader: core.Incarnation{0xab}}).String(); got != "1.2.3-ab000000" {
		t.Errorf("Epoch.String() = %s, want 1.2.3-ab000000", got)
	}
}

func TestSetRowsKeepsEachSlotsRow(t *testing.T) {
	rnd := rand.New(rand.NewPCG(1, 6))
	for _, n := range []int{1, 2, 3, 4, 5, 16, 17, 256, 720, 5040, 1 << 16} {
		tb := &core.Table{SlotBits: core.MinSlotBits}
		rows := make([]core.Row, n)
		index := make([]uint16, tb.Slots())
		for slot := range index {
			index[slot] = uint16(rnd.IntN(n))
		}
		tb.SetRows(rows, index)
		for slot, i := range index {
			if tb.Row(uint32(slot)) != &rows[i] {
				t.Fatalf("%d rows: slot %d does not have row %d", n, slot, i)
			}
		}
		if ex := tb.Exception(1); ex != nil {
			t.Errorf("%d rows: Exception(1) = %v, want nil", n, ex)
		}
	}
}
