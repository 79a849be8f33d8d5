package place_test

import (
	"encoding/hex"
	"flag"
	"fmt"
	"math"
	"math/rand/v2"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"roost/internal/core"
	"roost/internal/core/mono"
	"roost/internal/plan/tables/place"
)

var update = flag.Bool("update", false, "rewrite the expected digests")

func nodes(names ...string) []core.Node {
	var out []core.Node
	for _, n := range names {
		out = append(out, core.Node{ID: core.NodeID(n), Addr: n, Weight: core.WeightOne})
	}
	return out
}

func many(n int) []core.Node {
	var names []string
	for i := range n {
		names = append(names, fmt.Sprintf("node-%d", i))
	}
	return nodes(names...)
}

func input(ns []core.Node) place.Input {
	return place.Input{Pool: "p", Hash: place.HashFor("test"), Policy: core.Policy{Homes: 3, WalkFloor: 4}, Nodes: ns}
}

func build(t testing.TB, prev *core.Table, in place.Input) *core.Table {
	t.Helper()
	next, err := place.Build(prev, in)
	if err != nil {
		t.Fatal(err)
	}
	return next
}

// held counts, for each node, the slots that have it as their i-th candidate.
func held(t *core.Table, i int) map[core.NodeID]int {
	out := map[core.NodeID]int{}
	for slot := range uint32(t.Slots()) {
		if ref := t.Row(slot)[i]; ref != core.NoNode {
			out[t.Roster[ref].ID]++
		}
	}
	return out
}

// moved counts the slots whose first home differs between a and b.
func moved(a, b *core.Table) (n int) {
	for slot := range uint32(b.Slots()) {
		if a.Roster[a.Row(slot >> (b.SlotBits - a.SlotBits))[0]].ID != b.Roster[b.Row(slot)[0]].ID {
			n++
		}
	}
	return n
}

func names(rnd *rand.Rand, n int) []string {
	var out []string
	for i := range n {
		out = append(out, fmt.Sprintf("10.%d.%d.%d:%d", i, rnd.IntN(256), rnd.IntN(256), 1024+rnd.IntN(60000)))
	}
	return out
}

func TestKeysSpreadEvenlyOverTenNodes(t *testing.T) {
	rnd := rand.New(rand.NewPCG(2026, 11))
	var worst float64
	for range 100 {
		tb := build(t, nil, input(nodes(names(rnd, 10)...)))
		keys := make([]int, 10)
		for i := range 10_000 {
			key := fmt.Appendf(nil, "/r/app-%d/fn-%d", i%100, i)
			keys[tb.Homes(nil, tb.Hash.Sum(key), nil)[0]]++
		}
		worst = max(worst, float64(slices.Max(keys))/1000)
	}
	t.Logf("10,000 keys over 10 nodes, 100 sets of names: the worst max/mean is %.3f", worst)
	if worst > 1.15 {
		t.Errorf("keys per node: max/mean is %.3f, want at most 1.15", worst)
	}
}

func TestSharesMatchWeights(t *testing.T) {
	rnd := rand.New(rand.NewPCG(2026, 12))
	var worst float64
	for range 100 {
		ns := nodes(names(rnd, 3)...)
		for i := range ns {
			ns[i].Weight = uint32(i+1) * core.WeightOne
		}
		tb := build(t, nil, input(ns))
		keys := map[core.NodeID]float64{}
		for i := range 10_000 {
			key := fmt.Appendf(nil, "/r/app-%d/fn-%d", i%100, i)
			keys[tb.Roster[tb.Homes(nil, tb.Hash.Sum(key), nil)[0]].ID]++
		}
		for i, n := range ns {
			worst = max(worst, math.Abs(keys[n.ID]/(10_000*float64(i+1)/6)-1))
		}
	}
	t.Logf("weights 1:2:3, 10,000 keys, 100 sets of names: the worst is off by %.1f %%", 100*worst)
	if worst > 0.10 {
		t.Errorf("a node's share of keys differs from its weight by %.1f %%, want at most 10 %%", 100*worst)
	}
}

func TestLaterHomesAreEvenToo(t *testing.T) {
	for _, n := range []int{10, 64} {
		tb := build(t, nil, input(many(n)))
		mean := float64(tb.Slots()) / float64(n)
		for i := range core.DefaultHomes {
			worst := 0
			for _, h := range held(tb, i) {
				worst = max(worst, h)
			}
			t.Logf("%d nodes, home %d: max/mean %.3f", n, i+1, float64(worst)/mean)
			if float64(worst) > 1.6*mean { // by chance alone, one of 64 nodes reaches 1.3
				t.Errorf("%d nodes: one node is home number %d of %d slots, want at most 1.6 times the mean of %.0f", n, i+1, worst, mean)
			}
		}
	}
}

// The same input gives the same table on every platform and in every release: a difference moves keys in every cluster.
func TestTablesAreStableAcrossReleases(t *testing.T) {
	weighted := many(7)
	for i := range weighted {
		weighted[i].Weight = uint32(i+1) * 700
	}
	drained := many(5)
	drained[2].Holds = []core.Hold{{Kind: core.Draining, Cause: "operator"}}
	drained[3].Zone = "b"
	full := input(drained)
	full.Pins = []core.PinIntent{{Key: "/r/a/b", Nodes: []core.NodeID{"node-4", "node-0"}}, {Key: "/r/hot", Homes: 5}}
	full.Policy = core.Policy{Homes: 2, Owner: core.Available, HoldFor: 3 * time.Second, WalkFloor: 9}
	history := build(t, nil, input(many(60)))
	history = build(t, history, input(many(70)[10:]))
	history = build(t, history, input(append(many(90)[20:], weighted[0])))

	var got strings.Builder
	for _, c := range []struct {
		name string
		t    *core.Table
	}{
		{"empty", build(t, nil, input(nil))},
		{"one", build(t, nil, input(many(1)))},
		{"three", build(t, nil, input(nodes("a:9001", "b:9002", "c:9003")))},
		{"hundred", build(t, nil, input(many(100)))},
		{"weighted", build(t, nil, input(weighted))},
		{"full", build(t, nil, full)},
		{"history", history},
	} {
		fmt.Fprintf(&got, "%-9s %s\n", c.name, hex.EncodeToString(c.t.Digest[:]))
	}
	const file = "testdata/digests.txt"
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

func TestDefaultHashComesFromTheClustersName(t *testing.T) {
	h := place.HashFor("roost")
	if got := hex.EncodeToString(h.Key[:]); h.Algo != core.SipHash13 || got != hashOfRoost {
		t.Errorf("HashFor(roost) has algorithm %d and key %s, want SipHash13 and %s", h.Algo, got, hashOfRoost)
	}
	if place.HashFor("other") == h {
		t.Error("HashFor returns the same key for two cluster names")
	}
}

// printf 'roost hash key v1\0roost' | sha256sum | cut -c1-32
const hashOfRoost = "80a840b046c4b8e0db5f6784485f70d3"

func TestInputOrderDoesNotMatter(t *testing.T) {
	in := input(many(30))
	in.Pins = []core.PinIntent{{Key: "a", Homes: 1}, {Key: "b", Homes: 2}, {Key: "c", Homes: 3}}
	want := build(t, nil, in)
	rnd := rand.New(rand.NewPCG(1, 1))
	for range 5 {
		in.Nodes, in.Pins = slices.Clone(in.Nodes), slices.Clone(in.Pins)
		rnd.Shuffle(len(in.Nodes), func(i, j int) { in.Nodes[i], in.Nodes[j] = in.Nodes[j], in.Nodes[i] })
		rnd.Shuffle(len(in.Pins), func(i, j int) { in.Pins[i], in.Pins[j] = in.Pins[j], in.Pins[i] })
		if got := build(t, nil, in); got.Digest != want.Digest {
			t.Fatalf("digest with shuffled input = %s, want %s", got.Digest, want.Digest)
		}
		if build(t, want, in) != want {
			t.Fatal("Build returned a new table for shuffled input, want the previous one")
		}
	}
}

func TestRemovalMovesOnlyTheRemovedNodesSlots(t *testing.T) {
	for _, n := range []int{2, 3, 10, 64} {
		before := build(t, nil, input(many(n)))
		after := build(t, before, input(many(n)[1:]))
		if got, want := moved(before, after), held(before, 0)["node-0"]; got != want {
			t.Errorf("%d nodes: a removal moved %d slots, want the %d that the node held", n, got, want)
		}
		if after.Roster[0].ID != "node-0" || after.Roster[0].Weight != 0 {
			t.Errorf("%d nodes: the removed node's roster entry is %+v, want node-0 with share 0", n, after.Roster[0])
		}
	}
}

func TestAdditionTakesItsShareAndNoMore(t *testing.T) {
	for _, n := range []int{1, 3, 10, 63} {
		before := build(t, nil, input(many(n)))
		after := build(t, before, input(many(n+1)))
		got := moved(before, after)
		share := after.Slots() / (n + 1)
		name := core.NodeID(fmt.Sprintf("node-%d", n))
		if took := held(after, 0)[name]; got != took || took != share {
			t.Errorf("adding a node to %d moved %d slots, and it holds %d; want its share of %d for both", n, got, took, share)
		}
	}
}

func TestReplacementMovesOnlyTheOldNodesSlots(t *testing.T) {
	before := build(t, nil, input(many(10)))
	after := build(t, before, input(append(many(10)[1:], nodes("new")...)))
	if got, most := moved(before, after), max(held(before, 0)["node-0"], held(after, 0)["new"]); got > most {
		t.Errorf("replacing a node moved %d slots, want at most %d", got, most)
	}
}

func TestReturningNodeGetsItsSlotsBack(t *testing.T) {
	for n, least := range map[int]int{3: 95, 10: 90, 64: 65} { // percent; only nodes above their share give slots back
		before := build(t, nil, input(many(n)))
		gone := build(t, before, input(many(n)[1:]))
		back := build(t, gone, input(many(n)))
		same := 0
		had := held(before, 0)["node-0"]
		for slot := range uint32(back.Slots()) {
			if before.Row(slot)[0] == 0 && back.Row(slot)[0] == 0 {
				same++
			}
		}
		t.Logf("%d nodes: of %d slots %d come back", n, had, same)
		if same*100 < had*least {
			t.Errorf("%d nodes: the returning node got %d of its %d slots back, want at least %d %%", n, same, had, least)
		}
		if len(back.Roster) != n {
			t.Errorf("the roster has %d entries after a node returned, want %d", len(back.Roster), n)
		}
	}
}

func TestGrowthSplitsSlotsInPlace(t *testing.T) {
	before := build(t, nil, input(many(64)))
	after := build(t, before, input(many(65)))
	if before.Slots() != 4096 || after.Slots() != 8192 {
		t.Fatalf("64 and 65 nodes have %d and %d slots, want 4096 and 8192", before.Slots(), after.Slots())
	}
	if got, took := moved(before, after), held(after, 0)["node-64"]; got != took {
		t.Errorf("%d slots moved, want only the %d that the new node took", got, took)
	}
	for slot := range uint32(after.Slots()) {
		was, is := *before.Row(slot >> 1), *after.Row(slot)
		if !slices.Contains(is[:], 64) && was != is {
			t.Fatalf("slot %d: row %v became %v, want no change in a row without the new node", slot, was, is)
		}
	}
	if again := build(t, after, input(many(10))); again.Slots() != 8192 {
		t.Errorf("after removing nodes the table has %d slots, want still 8192", again.Slots())
	}
}

func TestWeightMovesOnlyTheExcess(t *testing.T) {
	ns := many(10)
	before := build(t, nil, input(ns))
	lighter := slices.Clone(ns)
	lighter[0].Weight /= 2
	after := build(t, before, input(lighter))
	for slot := range uint32(after.Slots()) {
		if from, to := before.Row(slot)[0], after.Row(slot)[0]; from != to && from != 0 {
			t.Fatalf("lowering the weight of node 0 moved slot %d from node %d to %d, want moves only from node 0", slot, from, to)
		}
	}
	share := float64(after.Slots()) / 19
	if h := held(after, 0)["node-0"]; float64(h) < share || float64(h) > share*1.03+1 {
		t.Errorf("at half its weight, the node holds %d slots, want %.0f or up to 3 %% more", h, share)
	}
	back := build(t, after, input(ns))
	for slot := range uint32(back.Slots()) {
		if from, to := after.Row(slot)[0], back.Row(slot)[0]; from != to && to != 0 {
			t.Fatalf("restoring the weight of node 0 moved slot %d from node %d to %d, want moves only to node 0", slot, from, to)
		}
	}
	if h := held(back, 0)["node-0"]; h != back.Slots()/10 {
		t.Errorf("at its full weight again, the node holds %d slots, want %d", h, back.Slots()/10)
	}
}

func TestStartingOrEndingADrainMovesNoSlot(t *testing.T) {
	ns := many(6) // enough for a table with pages
	before := build(t, nil, input(ns))
	for _, kind := range []core.HoldKind{core.Draining, core.Down} {
		held := slices.Clone(ns)
		held[1].Holds = []core.Hold{{Kind: kind}}
		during := build(t, before, input(held))
		if !during.Roster[1].Closed {
			t.Fatalf("hold kind %d: the held node is open, want it closed", kind)
		}
		for i, p := range during.Pages {
			if p != before.Pages[i] {
				t.Fatalf("hold kind %d: page %d was replaced, want it shared with the previous table", kind, i)
			}
		}
		if after := build(t, during, input(ns)); after.Digest != before.Digest {
			t.Errorf("hold kind %d: digest after the hold = %s, want %s as before it", kind, after.Digest, before.Digest)
		}
		if fresh := build(t, nil, input(held)); moved(fresh, during) != 0 {
			t.Errorf("hold kind %d: %d slots differ from a table built from scratch, want 0", kind, moved(fresh, during))
		}
	}
}

func TestNodeAddedDrainingGetsSlotsAfterTheDrain(t *testing.T) {
	before := build(t, nil, input(many(5)))
	ns := many(6)
	ns[5].Holds = []core.Hold{{Kind: core.Draining}}
	during := build(t, before, input(ns))
	if n := moved(before, during); n != 0 {
		t.Errorf("adding a draining node moved %d slots, want 0", n)
	}
	after := build(t, during, input(many(6)))
	if h := held(after, 0)["node-5"]; h != after.Slots()/6 || moved(during, after) != h {
		t.Errorf("after the drain, the node holds %d slots and %d moved, want its share of %d for both", h, moved(during, after), after.Slots()/6)
	}
}

func TestUnchangedPagesAreShared(t *testing.T) {
	before := build(t, nil, input(many(10)))
	in := input(many(10))
	in.Pins = []core.PinIntent{{Key: "/r/a/b", Homes: 1}}
	in.Policy.Homes = 2 // rows do not depend on it
	after := build(t, before, in)
	page := after.SlotOf(after.Hash.Sum([]byte("/r/a/b"))) >> core.PageBits
	for i := range after.Pages {
		if (after.Pages[i] == before.Pages[i]) != (uint32(i) != page) {
			t.Errorf("page %d shared = %v, want all pages shared except the pin's page %d", i, after.Pages[i] == before.Pages[i], page)
		}
	}
	if before.Pages[page].Exceptions != nil {
		t.Error("Build added the pin to the previous table")
	}
}

func TestPinsSetTheHomesOfAKey(t *testing.T) {
	in := input(many(12))
	in.Pins = []core.PinIntent{
		{Key: "named", Nodes: []core.NodeID{"node-7", "node-2"}},
		{Key: "one", Homes: 1},
		{Key: "ten", Homes: 10},
		{Key: "all", Homes: 200},
	}
	tb := build(t, nil, in)
	home := func(key string) (ids []core.NodeID) {
		for _, ref := range tb.Homes(nil, tb.Hash.Sum([]byte(key)), nil) {
			ids = append(ids, tb.Roster[ref].ID)
		}
		return ids
	}
	if got := home("named"); !slices.Equal(got, in.Pins[0].Nodes) {
		t.Errorf("homes of a key pinned to named nodes = %v, want %v", got, in.Pins[0].Nodes)
	}
	plain := build(t, nil, input(many(12)))
	for key, n := range map[string]int{"one": 1, "ten": 10, "all": 12} {
		hash := tb.Hash.Sum([]byte(key))
		ex := tb.Exception(hash)
		if ex == nil || ex.Cause != core.Pin || ex.Name != key || len(ex.Homes) != n {
			t.Fatalf("exception of key %q = %+v, want a pin of that name with %d homes", key, ex, n)
		}
		row := plain.Row(plain.SlotOf(hash))
		if m := min(n, core.RowLen); !slices.Equal(ex.Homes[:m], row[:m]) {
			t.Errorf("homes of key %q = %v, want them in the order of the slot's row %v", key, ex.Homes, *row)
		}
	}

	// A pin survives the removal of one of its nodes, and ends when the input omits it.
	in.Nodes = in.Nodes[:5]
	tb = build(t, tb, in)
	if got := home("named"); len(got) != 2 || got[0] != "node-2" {
		t.Errorf("homes of the pinned key without node-7 = %v, want 2, with node-2 first", got)
	}
	in.Pins = nil
	if tb = build(t, tb, in); tb.Exception(tb.Hash.Sum([]byte("named"))) != nil {
		t.Error("the table still has a pin that was removed from the input")
	}
}

func TestOtherExceptionsOutliveABuildButNotAPin(t *testing.T) {
	prev := place.Paged(build(t, nil, input(many(4))))
	hash := prev.Hash.Sum([]byte("hot"))
	page := *prev.Pages[prev.SlotOf(hash)>>core.PageBits]
	page.SetExceptions([]core.Exception{{Key: hash, Cause: core.MovedGroup, Homes: []core.NodeRef{1, 2, 3}}})
	with := *prev
	with.Pages = slices.Clone(prev.Pages)
	with.Pages[prev.SlotOf(hash)>>core.PageBits] = &page

	next := build(t, &with, input(many(5)))
	if ex := next.Exception(hash); ex == nil || ex.Cause != core.MovedGroup || !slices.Equal(ex.Homes, []core.NodeRef{1, 2, 3}) {
		t.Errorf("exception after Build = %+v, want the moved group with homes [1 2 3]", ex)
	}
	in := input(many(5))
	in.Pins = []core.PinIntent{{Key: "hot", Homes: 1}}
	if ex := build(t, next, in).Exception(hash); ex == nil || ex.Cause != core.Pin || len(ex.Homes) != 1 {
		t.Errorf("exception after pinning the key = %+v, want a pin with 1 home", ex)
	}
	in = input(many(5))
	in.Hash = place.HashFor("another")
	if ex := build(t, next, in).Exception(hash); ex != nil {
		t.Errorf("exception after the hash key changed = %+v, want none", ex)
	}
}

func TestNewHashRebuildsTableAndKeepsRoster(t *testing.T) {
	prev := build(t, nil, input([]core.Node{many(3)[2]}))
	prev = build(t, prev, input(many(3)))
	in := input(many(3))
	in.Hash = place.HashFor("another")
	next := build(t, prev, in)
	for ref, n := range prev.Roster {
		if next.Roster[ref].ID != n.ID {
			t.Errorf("roster entry %d = %s after the hash key changed, want %s", ref, next.Roster[ref].ID, n.ID)
		}
	}
	if fresh := build(t, nil, in); moved(fresh, next) != 0 {
		t.Errorf("%d slots differ from a table built from scratch, want 0", moved(fresh, next))
	}
}

func TestPoolMayLoseAllItsNodesAndFindOthers(t *testing.T) {
	tb := build(t, nil, input(nil))
	if homes := tb.Homes(nil, 42, nil); len(homes) != 0 {
		t.Errorf("Homes in a table without nodes = %v, want none", homes)
	}
	tb = build(t, tb, input(nodes("a", "b")))
	tb = build(t, tb, input(nil))
	tb = build(t, tb, input(nodes("b", "c", "d")))
	if len(tb.Roster) != 4 {
		t.Errorf("roster = %v, want 4 entries", tb.Roster)
	}
	if tb.Slots() != 4096 {
		t.Errorf("the table has %d slots, want 4096", tb.Slots())
	}
	for id, n := range held(tb, 0) {
		if n < 1300 || n > 1430 {
			t.Errorf("%s holds %d of 4096 slots, want 1300 to 1430", id, n)
		}
	}
}

func TestEpochIsCopiedAndNotPartOfTheDigest(t *testing.T) {
	a := build(t, nil, input(many(3)))
	if !a.Epoch.IsZero() {
		t.Errorf("a first table has epoch %s, want zero", a.Epoch)
	}
	stamped := *a
	stamped.Epoch = core.Epoch{Term: 3, Seq: 7}
	if build(t, &stamped, input(many(3))) != &stamped {
		t.Error("Build returned a new table for unchanged input, want the previous one")
	}
	if b := build(t, &stamped, input(many(4))); b.Epoch != stamped.Epoch || b.Digest == a.Digest {
		t.Errorf("after adding a node: epoch %s, digest %s; want epoch %s and a new digest", b.Epoch, b.Digest, stamped.Epoch)
	}
}

func TestChangeThatMovesNoSlotStillGivesANewTable(t *testing.T) {
	prev := build(t, nil, input(many(1)))
	for name, change := range map[string]func(*place.Input){
		"hash":  func(in *place.Input) { in.Hash = place.HashFor("other") },
		"homes": func(in *place.Input) { in.Policy.Homes++ },
		"peak":  func(in *place.Input) { in.PeakNodes = 100 },
	} {
		in := input(many(1))
		change(&in)
		if build(t, prev, in).Digest == prev.Digest {
			t.Errorf("Build ignores a change of the %s", name)
		}
	}
}

func TestPinGetsNoRemovedNodeAsAHome(t *testing.T) {
	in := input(many(2))
	in.Pins = []core.PinIntent{{Key: "k", Homes: 3}}
	table := build(t, build(t, nil, input(many(3))), in)
	if got := table.Exception(table.Hash.Sum([]byte("k"))).Homes; len(got) != 2 {
		t.Errorf("the pin has the homes %v, want the two remaining nodes", got)
	}
}

func TestDigestCoversEveryInput(t *testing.T) {
	base := build(t, nil, input(many(3)))
	for name, change := range map[string]func(in *place.Input){
		"pool":     func(in *place.Input) { in.Pool = "q" },
		"hash":     func(in *place.Input) { in.Hash.Key[15]++ },
		"homes":    func(in *place.Input) { in.Policy.Homes = 1 },
		"owner":    func(in *place.Input) { in.Policy.Owner = core.Available },
		"hold":     func(in *place.Input) { in.Policy.HoldFor = time.Second },
		"floor":    func(in *place.Input) { in.Policy.WalkFloor++ },
		"name":     func(in *place.Input) { in.Nodes[0].ID = "other" },
		"weight":   func(in *place.Input) { in.Nodes[0].Weight++ },
		"zone":     func(in *place.Input) { in.Nodes[0].Zone = "a" },
		"draining": func(in *place.Input) { in.Nodes[0].Holds = []core.Hold{{Kind: core.Draining}} },
		"pin":      func(in *place.Input) { in.Pins = []core.PinIntent{{Key: "k", Homes: 1}} },
	} {
		in := input(many(3))
		change(&in)
		if got := build(t, nil, in); got.Digest == base.Digest {
			t.Errorf("changing the input %q does not change the digest", name)
		}
	}
	in := input(many(3))
	in.Nodes[0].Addr = "elsewhere:1" // a node's address does not affect placement
	if build(t, base, in) != base {
		t.Error("Build returned a new table for a changed address, want the previous one")
	}
}

func TestBuildErrorsNameTheBadInput(t *testing.T) {
	prev := build(t, nil, input(many(3)))
	for want, change := range map[string]func(in *place.Input){
		`the previous table belongs to pool "p"`:      func(in *place.Input) { in.Pool = "q" },
		`hash algorithm 9 is unknown`:                 func(in *place.Input) { in.Hash.Algo = 9 },
		`homes 0: must be 1 to 4`:                     func(in *place.Input) { in.Policy.Homes = 0 },
		`homes 5: must be 1 to 4`:                     func(in *place.Input) { in.Policy.Homes = 5 },
		`node "node-1" is listed twice`:               func(in *place.Input) { in.Nodes[2].ID = "node-1" },
		`a node at "node-2" has no id`:                func(in *place.Input) { in.Nodes[2].ID = "" },
		`node "node-2" has a weight of 0 thousandths`: func(in *place.Input) { in.Nodes[2].Weight = 0 },
		`node "node-2" has a weight of 1000001`:       func(in *place.Input) { in.Nodes[2].Weight = core.MaxWeight + 1 },
		`pin "k": the pool has no node "x"`:           func(in *place.Input) { in.Pins = []core.PinIntent{{Key: "k", Nodes: []core.NodeID{"x"}}} },
		`pin "k": node "node-1" is listed twice`: func(in *place.Input) {
			in.Pins = []core.PinIntent{{Key: "k", Nodes: []core.NodeID{"node-1", "node-1"}}}
		},
		`pin "": key is empty`:                            func(in *place.Input) { in.Pins = []core.PinIntent{{Homes: 1}} },
		`pin "k": nodes or a number of homes is required`: func(in *place.Input) { in.Pins = []core.PinIntent{{Key: "k"}} },
		`pin "k": set either nodes or a number of homes, not both`: func(in *place.Input) {
			in.Pins = []core.PinIntent{{Key: "k", Homes: 1, Nodes: []core.NodeID{"node-1"}}}
		},
		`pin "k": duplicate of pin`: func(in *place.Input) { in.Pins = []core.PinIntent{{Key: "k", Homes: 1}, {Key: "k", Homes: 2}} },
	} {
		in := input(many(3))
		change(&in)
		if _, err := place.Build(prev, in); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("Build with invalid input = %v, want an error with %q", err, want)
		}
	}
}

func TestRosterFullOfNodesInUseRejectsNewNode(t *testing.T) {
	grown := withRemoved(build(t, nil, input(many(3))), core.MaxNodes)
	in := input(many(4))
	in.RemovedAt = map[core.NodeID]mono.Time{}
	for _, n := range grown.Roster {
		in.RemovedAt[n.ID] = place.StillInUse
	}
	if _, err := place.Build(grown, in); err == nil || !strings.Contains(err.Error(), `cannot add node "node-3"`) {
		t.Errorf("Build with a full roster = %v, want the error that node-3 cannot be added", err)
	}
	again := build(t, grown, input(append(many(3), nodes("old-60000")...)))
	if again.Roster[60000].Weight != core.WeightOne {
		t.Error("a returning node did not get its old entry in the full roster")
	}
}

func benchmarkBuild(b *testing.B, prev *core.Table, ns []core.Node) {
	b.ReportAllocs()
	for b.Loop() {
		build(b, prev, input(ns))
	}
}

// BenchmarkFirstTable10 has a budget of 10 ms.
func BenchmarkFirstTable10(b *testing.B) { benchmarkBuild(b, nil, many(10)) }

// BenchmarkFirstTable1000 has a budget of 0.3 s.
func BenchmarkFirstTable1000(b *testing.B) { benchmarkBuild(b, nil, many(1000)) }

// All weights differ: the worst case.
func BenchmarkFirstTable1000Weighted(b *testing.B) {
	ns := many(1000)
	for i := range ns {
		ns[i].Weight = uint32(500 + i)
	}
	benchmarkBuild(b, nil, ns)
}

func BenchmarkAddOneTo999(b *testing.B) {
	benchmarkBuild(b, build(b, nil, input(many(999))), many(1000))
}

func BenchmarkRemoveOneOf1000(b *testing.B) {
	benchmarkBuild(b, build(b, nil, input(many(1000))), many(999))
}

func BenchmarkUnchangedInputOf1000(b *testing.B) {
	benchmarkBuild(b, build(b, nil, input(many(1000))), many(1000))
}

// A node whose share is barely one slot must get that slot at once. Otherwise the next Build would move
// a slot although its input is the same.
func TestRebuildWithSameInputIsStableForAnyWeights(t *testing.T) {
	for _, weights := range [][]uint32{{1, 1, 3000}, {2, 3000, 1, 3000}, {core.MaxWeight, 1}, {core.MaxWeight, 300, 1000}} {
		in := input(many(len(weights)))
		for i, w := range weights {
			in.Nodes[i].Weight = w
		}
		for seed := range 20 {
			in.Hash = place.HashFor(fmt.Sprint(seed))
			first := build(t, nil, in)
			if again := build(t, first, in); again != first {
				t.Errorf("weights %v, hash %d: Build returned a new table for unchanged input, want the previous one", weights, seed)
			}
		}
	}
}
