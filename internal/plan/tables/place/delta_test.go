package place

import (
	"bytes"
	"fmt"
	"slices"
	"strings"
	"testing"

	"roost/internal/core"
)

// patched applies the delta from old to next, checks that the result equals next, and returns it.
func patched(t testing.TB, old, next *core.Table) *core.Table {
	t.Helper()
	got, err := Patch(old, Delta(old, next))
	if err != nil {
		t.Fatal(err)
	}
	if err := compareTables(got, next); err != nil {
		t.Fatalf("the patched table differs from the target: %v", err)
	}
	if len(old.Pages) == len(next.Pages) {
		for i := range old.Pages {
			if a, b := got.Pages[i] == old.Pages[i], next.Pages[i] == old.Pages[i]; b && !a {
				t.Fatalf("Patch copied the unchanged page %d, want it shared", i)
			}
		}
	}
	return got
}

func TestDeltaRoundTripBetweenAnyTwoTables(t *testing.T) {
	var first *core.Table
	histories(t, func(prev, next *core.Table) *core.Table {
		if prev == nil {
			first = next
			return next
		}
		patched(t, first, next)
		patched(t, next, first) // a new era may bring fewer slots and nodes
		got := patched(t, prev, next)
		if digest(prev) != prev.Digest {
			t.Fatal("Delta or Patch modified the previous table")
		}
		return got // continue from the patched table
	})
}

func TestDeltaCarriesAnyChangeOfAnException(t *testing.T) {
	plain := buildNext(t, nil, nodeRange(0, 3))
	with := func(ex core.Exception) *core.Table {
		table := Paged(plain)
		table.Pages[0].SetExceptions([]core.Exception{ex, {Key: 9, Cause: core.Pin}})
		table.Digest = digest(table)
		return table
	}
	old := with(core.Exception{Key: 5, Cause: core.Pin})
	for _, ex := range []core.Exception{
		{Key: 4, Cause: core.Pin},
		{Key: 10, Cause: core.Pin},
		{Key: 6, Cause: core.Pin},
		{Key: 5, Cause: core.MovedGroup},
		{Key: 5, Cause: core.Pin, Name: "k"},
		{Key: 5, Cause: core.Pin, Homes: []core.NodeRef{1}},
	} {
		patched(t, old, with(ex))
	}
}

func TestDeltaAddsAnExceptionAfterThoseOfEarlierPages(t *testing.T) {
	old := Move(buildNext(t, nil, nodeRange(0, 3)), nil, map[core.KeyHash]core.NodeRef{1: 1})
	roundTrip(t, patched(t, old, Move(old, nil, map[core.KeyHash]core.NodeRef{1 << 63: 2})))
}

// Deltas must be small, because a change among 1,000 nodes has to reach 50 balancers within 200 ms.
func TestAChangeAmongThousandNodesTakesFewBytes(t *testing.T) {
	if testing.Short() {
		t.Skip("slow; run make long")
	}
	all := buildNext(t, nil, nodeRange(0, 1024))
	drained := nodeRange(0, 1024)
	drained[500].Holds = []core.Hold{{Kind: core.Draining}}
	weighted := nodeRange(0, 1024)
	weighted[500].Weight = 2 * core.WeightOne
	for _, c := range []struct {
		what string
		next *core.Table
		most int
	}{
		{"no change", all, 200},
		{"node drained", buildNext(t, all, drained), 250},
		{"node replaced", buildNext(t, all, append(nodeRange(0, 1023), nodeRange(2000, 2001)...)), 5_000},
		{"node removed", buildNext(t, all, nodeRange(1, 1024)), 5_000},
		{"weight doubled", buildNext(t, all, weighted), 5_000},
		{"node added, slots doubled", buildNext(t, all, nodeRange(0, 1025)), 100_000},
	} {
		size := len(Delta(all, c.next))
		t.Logf("%s: %d bytes", c.what, size)
		if size > c.most {
			t.Errorf("%s: the delta has %d bytes, want at most %d", c.what, size, c.most)
		}
		patched(t, all, c.next)
	}
}

func TestPatchRejectsCorruptDeltas(t *testing.T) {
	old := buildNext(t, nil, nodeRange(0, 3))
	next := buildNext(t, old, nodeRange(1, 4))
	whole := Delta(old, next)
	for n := range whole {
		if _, err := Patch(old, whole[:n]); err == nil {
			t.Fatalf("Patch accepted a delta truncated to %d bytes", n)
		}
		other := bytes.Clone(whole)
		other[n] ^= 0x10
		if _, err := Patch(old, other); err == nil {
			t.Fatalf("Patch accepted a delta with byte %d changed", n)
		}
	}
}

func TestPatchRejectsInvalidDeltas(t *testing.T) {
	old := Paged(buildNext(t, nil, nodeRange(0, 4)))
	pinned := *old
	page := *old.Pages[0]
	page.SetExceptions([]core.Exception{{Key: 4, Cause: core.Pin, Homes: []core.NodeRef{3}}})
	pinned.Pages = append([]*core.Page{&page}, old.Pages[1:]...)
	pinned.Digest = digest(&pinned)
	for _, c := range []struct {
		want   string
		from   *core.Table
		change func(*core.Table)
	}{
		{"changes the pool", old, func(t *core.Table) { t.Pool = "q" }},
		{"hash algorithm 0", old, func(t *core.Table) { t.Hash.Algo = 0 }},
		{"number of homes is 0", old, func(t *core.Table) { t.Policy.Homes = 0 }},
		{"duplicate node name", old, func(t *core.Table) { t.Roster[2].ID = t.Roster[1].ID }},
		{`node name ""`, old, func(t *core.Table) { t.Roster[2].ID = "" }},
		{"slot bits is", old, func(t *core.Table) { t.SlotBits = core.MaxSlotBits + 1 }},
		{"13 slot bits are too many for 4 nodes", old, func(t *core.Table) {
			t.SlotBits++
			t.Pages = append(t.Pages, t.Pages...)
		}},
		{"entry 0 is invalid", old, func(t *core.Table) { t.Roster[1].Weight = 0 }}, // it still has slots
		{"slot 0: entry 2 is invalid", old, func(t *core.Table) { t.Roster = t.Roster[:3] }},
		{"slot 9: entry 1 is invalid", old, func(t *core.Table) { t.Pages[0].Rows[9][1] = t.Pages[0].Rows[9][0] }},
		{"slot 9: entry 2 is invalid", old, func(t *core.Table) { t.Pages[0].Rows[9][2] = 77 }},
		{"slot 9: entry 4 is invalid", old, func(t *core.Table) { t.Pages[0].Rows[9][4] = 77 }},
		{"no cause", old, func(t *core.Table) { t.Pages[0].SetExceptions([]core.Exception{{Key: 5}}) }},
		{"refers to node 3, but there are only 3 nodes", &pinned, func(t *core.Table) {
			t.Roster = t.Roster[:3]
			for _, p := range t.Pages {
				for i := range p.Rows {
					p.Rows[i] = core.Row{0, 1, 2, core.NoNode, core.NoNode, core.NoNode, core.NoNode, core.NoNode}
				}
			}
		}},
	} {
		next := Paged(buildNext(t, nil, nodeRange(0, 4))) // shares no pages with old
		setExceptions(next, exceptionsOf(c.from), func(page uint32) *core.Page { return next.Pages[page] })
		c.change(next)
		if next.SlotBits > core.MaxSlotBits { // Delta cannot compare rows that do not exist
			if _, err := patch(old, append(deltaHead(old, next), 0)); err == nil || !strings.Contains(err.Error(), c.want) {
				t.Errorf("patch with an invalid delta = %v, want an error with %q", err, c.want)
			}
			continue
		}
		next.Digest = digest(next)
		if _, err := Patch(c.from, Delta(c.from, next)); err == nil || !strings.Contains(err.Error(), c.want) {
			t.Errorf("Patch with an invalid delta = %v, want an error with %q", err, c.want)
		}
	}
	next := buildNext(t, old, nodeRange(0, 5))
	if _, err := Patch(next, Delta(old, next)); err == nil || !strings.Contains(err.Error(), fmt.Sprintf("to table %s, not %s", old.Digest, next.Digest)) {
		t.Errorf("Patch of the wrong base table = %v, want an error that names both digests", err)
	}
	next.Digest[0]++
	if _, err := Patch(old, Delta(old, next)); err == nil || !strings.Contains(err.Error(), "checksum") {
		t.Errorf("Patch with a wrong target digest = %v, want a checksum error", err)
	}
}

// deltaHead returns the start of a delta, up to and including the slot bits.
func deltaHead(old, next *core.Table) []byte {
	var w writer
	w.b = append(append(w.b, old.Digest[:]...), next.Digest[:]...)
	w.head(next)
	w.roster(old.Roster, next.Roster)
	w.num(uint64(next.SlotBits))
	return w.b
}

// fuzzBase returns the base table of FuzzPatch. Its digest is zero, because the fuzzer could not guess a
// real one, and every delta would be rejected for its base.
func fuzzBase(t testing.TB) *core.Table {
	old := buildNext(t, nil, nodeRange(0, 9))
	p := *old.Pages[2]
	p.SetExceptions([]core.Exception{{Key: 2<<60 | 1, Cause: core.MovedGroup, Homes: []core.NodeRef{8, 1}}})
	old.Pages[2] = &p
	old.Digest = core.Digest{}
	return old
}

func FuzzPatch(f *testing.F) {
	old := fuzzBase(f)
	for _, ns := range [][]core.Node{nodeRange(0, 9), nodeRange(0, 10), nodeRange(1, 9), nodeRange(0, 70)} {
		b := Delta(old, buildNext(f, old, ns))
		f.Add(b[len(magicDelta) : len(b)-32])
	}
	f.Fuzz(func(t *testing.T, b []byte) {
		if _, err := Patch(old, b); err == nil {
			t.Fatal("Patch accepted data without the magic prefix")
		}
		tb, err := patch(old, b)
		if err != nil {
			return
		}
		tb.Digest = digest(tb)
		roundTrip(t, tb)
		patched(t, old, tb)
	})
}

// BenchmarkChange has a budget of 50 ms.
func BenchmarkChange(b *testing.B) {
	all := buildNext(b, nil, nodeRange(0, 1000))
	drained := slices.Clone(nodeRange(0, 1000))
	drained[500].Holds = []core.Hold{{Kind: core.Draining}}
	for _, c := range []struct {
		what string
		next *core.Table
	}{
		{"Drain", buildNext(b, all, drained)},
		{"NodeMore", buildNext(b, all, nodeRange(0, 1001))},
		{"NodeLess", buildNext(b, all, nodeRange(1, 1000))},
		{"TwiceTheSlots", buildNext(b, all, nodeRange(0, 1025))},
	} {
		delta := Delta(all, c.next)
		b.Run("Delta/"+c.what, func(b *testing.B) {
			for b.Loop() {
				Delta(all, c.next)
			}
			b.ReportMetric(float64(len(delta)), "bytes")
		})
		b.Run("Patch/"+c.what, func(b *testing.B) {
			for b.Loop() {
				if _, err := Patch(all, delta); err != nil {
					b.Fatal(err)
				}
			}
		})
	}
}
