package place

import (
	"math"
	"slices"
	"testing"

	"roost/internal/core"
)

// These tests guard the shortcuts that keep a change in a large pool quick. They count work instead of time.

// rosterOf returns a table without rows, in which node i has the weight weigh(i).
func rosterOf(nodes int, weigh func(i int) uint32) *core.Table {
	t := &core.Table{Pool: "p", Hash: HashFor("test"), Policy: core.Policy{Homes: 3}, SlotBits: core.MinSlotBits}
	for i, n := range nodeRange(0, nodes) {
		t.Roster = append(t.Roster, core.RosterNode{ID: n.ID, Weight: weigh(i)})
	}
	return t
}

func equalWeights(int) uint32 { return core.WeightOne }

func TestRankingScoresFewOfAThousandNodes(t *testing.T) {
	const slots, mostScored, mostHashed = 200, 18, 24
	for name, weigh := range map[string]func(int) uint32{
		"equal weights":  equalWeights,
		"rising weights": func(i int) uint32 { return uint32(100 + i) },
		"five giants": func(i int) uint32 {
			if i%200 == 199 {
				return core.MaxWeight
			}
			return 10
		},
	} {
		k := newRanking(rosterOf(1000, weigh))
		scored := 0
		for slot := range uint32(slots) {
			var row core.Row
			k.best(slot, row[:], func(core.NodeRef) bool {
				scored++
				return false
			})
		}
		hashed := 0.0 // the expected number of nodes that the first comparison does not reject
		for _, g := range k.groups {
			hashed += float64(len(g.nodes)) * float64(^k.first.hashForAll(&g)) / math.MaxUint64
		}
		if scored > slots*mostScored || hashed > mostHashed {
			t.Errorf("%s: a slot scores %.1f nodes and hashes %.1f, want at most %d and %d", name, float64(scored)/slots, hashed, mostScored, mostHashed)
		}
	}
}

func TestRanksAreComputedAgainOnlyAfterALargeChange(t *testing.T) {
	for name, c := range map[string]struct {
		change func(*core.Table)
		reused bool
	}{
		"a node is replaced":    {func(t *core.Table) { t.Roster[3].ID = "new" }, true},
		"a weight changes":      {func(t *core.Table) { t.Roster[3].Weight++ }, true},
		"most nodes are new":    {func(t *core.Table) { t.Roster = rosterOf(200, equalWeights).Roster }, false},
		"the roster is cut off": {func(t *core.Table) { t.Roster = t.Roster[:69] }, false},
	} {
		var ranks Ranks
		before := newGuesser(rosterOf(70, equalWeights), &ranks).cached
		next := rosterOf(70, equalWeights)
		c.change(next)
		after := newGuesser(next, &ranks).cached
		if reused := &after[0] == &before[0]; reused != c.reused {
			t.Errorf("%s: the ranks are reused: %v, want %v", name, reused, c.reused)
		}
		if !slices.Equal(after, newGuesser(next, new(Ranks)).cached) {
			t.Errorf("%s: the ranks differ from those of an empty cache", name)
		}
	}
}

func TestSmallPoolTakesNoMemoryForRanks(t *testing.T) {
	ws := Workspace{Ranks: new(Ranks)}
	ws.Encode(buildNext(t, nil, nodeRange(0, 3)))
	if got := len(ws.Ranks.rows); got > 0 {
		t.Errorf("Encode has cached %d rows for three nodes, want none", got)
	}
}

func TestNewNodeSortsFewOfTheSlotsWithoutAHome(t *testing.T) {
	const needed = 64
	d := new(Workspace).newDraft(rosterOf(64, equalWeights))
	for slot := range d.rows {
		d.rows[slot] = emptyRow()
		d.homeless = append(d.homeless, uint32(slot))
	}
	few := d.slotsFor(0, needed, false, nil)
	all := d.slotsFor(0, len(d.rows), false, nil)
	if len(few) > 4*needed || !slices.Equal(few[:needed], all[:needed]) {
		t.Errorf("slotsFor returns %d of %d slots, want at most %d that begin with the best %d", len(few), len(all), 4*needed, needed)
	}
}

func TestTrimmingSortsFewOfANodesSlots(t *testing.T) {
	const excess, slots = 10, 4096
	l := lowestSlots{n: excess, cutoff: math.MaxUint64}
	taken := 0
	for slot := range uint32(slots) {
		before := len(l.list)
		l.add(slot, mix(uint64(slot)))
		if len(l.list) != before {
			taken++
		}
	}
	if taken > 20*excess {
		t.Errorf("finding the lowest %d of %d slots sorts %d, want at most %d", excess, slots, taken, 20*excess)
	}
}

func TestUnchangedPageWithAPinIsSharedAfterAPatch(t *testing.T) {
	n := nodeRange(0, 3)
	in := Input{Nodes: n, Pins: []core.PinIntent{{Key: "k", Homes: 1}}}
	old := buildWith(t, nil, in)
	n[0] = draining(n[0])
	if got := patched(t, old, buildWith(t, old, in)); !slices.Equal(got.Pages, old.Pages) {
		t.Error("Patch has copied a page for a drain, want all shared")
	}
}
