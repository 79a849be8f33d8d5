package place

import (
	"math/rand/v2"
	"runtime"
	"testing"

	"roost/internal/core"
	"roost/internal/testkit/budgettest"
)

func TestTablesWithFewNodesAndNoExceptionsArePacked(t *testing.T) {
	check := func(what string, tb *core.Table, packed bool) {
		t.Helper()
		if (tb.Pages == nil) != packed {
			t.Errorf("%s has %d pages, want packed = %t", what, len(tb.Pages), packed)
		}
		if tb.Digest != digest(Paged(tb)) {
			t.Errorf("the digest of %s changes when it is converted to pages", what)
		}
		roundTrip(t, tb)
	}
	var prev *core.Table
	for _, n := range []int{0, 1, 2, maxPacked, maxPacked + 1, maxPacked, 3} {
		next := buildNext(t, prev, nodeRange(0, n))
		check("a built table", next, n <= maxPacked)
		if prev != nil {
			patched(t, prev, next)
		}
		prev = next
	}
	moved := Move(prev, map[uint32]core.NodeRef{7: prev.Row(7)[2]}, map[core.KeyHash]core.NodeRef{9: 1})
	check("a table with a moved group", moved, false)
	check("its successor", buildNext(t, moved, nodeRange(0, 4)), false)
	returned := Move(moved, nil, map[core.KeyHash]core.NodeRef{9: core.NoNode})
	check("a table whose group has returned", returned, true)
	check("a divided table", Divide(returned, returned.SlotBits+1), true)
	patched(t, prev, moved)
	patched(t, moved, returned)
}

func TestRankAllMatchesScan(t *testing.T) {
	rnd := rand.New(rand.NewPCG(1, 2))
	for round := range 8 * core.RowLen {
		tb := &core.Table{Hash: HashFor("rank"), SlotBits: core.MinSlotBits}
		for _, n := range nodeRange(round, round+1+round%core.RowLen) {
			most := []int{1, 2, 1000, core.MaxWeight}[round/core.RowLen%4]
			tb.Roster = append(tb.Roster, core.RosterNode{ID: n.ID, Weight: uint32(1 + rnd.IntN(most))})
		}
		k := newRanking(tb)
		rows := make([]core.Row, tb.Slots())
		k.rankAll(0, rows)
		for slot, got := range rows {
			want := emptyRow()
			k.best(uint32(slot), want[:], none)
			if got != want {
				t.Fatalf("roster %v, slot %d: rankAll gives %v, want %v", tb.Roster, slot, got, want)
			}
		}
	}
}

func TestTablesOfFewNodesArePackedWhateverTheirPlacement(t *testing.T) {
	for n := 1; n <= maxPacked+1; n++ {
		for _, hash := range []core.Hash{HashFor("c"), core.ByNameHash(), core.ShardHash()} {
			in := Input{Pool: "p", Hash: hash, Policy: core.Policy{Homes: 1}, Nodes: nodeRange(0, n)}
			if hash == core.ShardHash() {
				in.Shards = []core.NodeID{in.Nodes[0].ID}
			}
			table, err := Build(nil, in)
			if err != nil {
				t.Fatal(err)
			}
			if isPacked := table.Pages == nil; isPacked != (n <= maxPacked) {
				t.Errorf("a table of %d nodes and %d slots is packed: %t", n, table.Slots(), isPacked)
			}
			roundTrip(t, table)
		}
	}
}

func TestRankingInParallelGivesTheSameTable(t *testing.T) {
	in := Input{Pool: "p", Hash: core.ByNameHash(), Policy: core.Policy{Homes: 1}, Nodes: nodeRange(0, 400)}
	calls := 0
	backwards := Workspace{InParallel: func(parts int, work func(int)) {
		for part := range parts {
			work(parts - 1 - part)
			calls++
		}
	}}
	got, err := backwards.Build(nil, in)
	want, _ := Build(nil, in)
	if err != nil || got.Digest != want.Digest || calls < 3 {
		t.Errorf("%d parts give the digest %s and the error %v, want at least 3 parts and %s", calls, got.Digest, err, want.Digest)
	}
}

func TestReusedWorkspaceGivesSameResults(t *testing.T) {
	var ws Workspace
	var prev *core.Table
	for _, n := range []int{2, 70, 0, 3, 9, 1} {
		for _, from := range []*core.Table{prev, nil} {
			want := buildNext(t, from, nodeRange(n, 2*n))
			got, err := ws.Build(from, Input{Pool: want.Pool, Hash: want.Hash, Policy: want.Policy, Nodes: nodeRange(n, 2*n)})
			if err == nil {
				ws.decode(body(got)[:len(body(got))-3]) // fails in the middle of the rows
				got, err = ws.Decode(ws.Encode(got))
			}
			if err == nil {
				err = compareTables(got, want)
			}
			if err != nil {
				t.Fatalf("round trip of %d nodes in a reused workspace: %v", n, err)
			}
			prev = got
		}
	}
}

func TestWorkspaceAllocatesLittleForSmallTables(t *testing.T) {
	if budgettest.Delegate(t) {
		return
	}
	const rounds, budget = 20, 64 << 10 // the rows alone would take as much, and a compressor 1 MB
	var ws Workspace
	var before, after runtime.MemStats
	for i := range rounds + 1 {
		if i == 1 {
			runtime.ReadMemStats(&before)
		}
		tb, err := ws.Build(nil, Input{Pool: "p", Hash: HashFor("test"), Policy: core.Policy{Homes: 1}, Nodes: nodeRange(i, i+2)})
		if err == nil {
			_, err = ws.Decode(ws.Encode(tb))
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	runtime.ReadMemStats(&after)
	if got := (after.TotalAlloc - before.TotalAlloc) / rounds; got > budget {
		t.Errorf("building, encoding and decoding a table allocates %d bytes, want at most %d", got, budget)
	}
}
