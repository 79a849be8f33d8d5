package moves

import (
	"fmt"
	"maps"
	"slices"
	"testing"
	"time"

	"roost/internal/core"
	"roost/internal/core/groupnames"
)

// names returns the names of all groups of the fleet. Each key is its hash in hex.
func (f *fleet) names() core.GroupNames {
	var book groupnames.Book
	for k := range f.groups {
		book.Add(core.GroupName{Hash: k, Key: fmt.Sprintf("%x", uint64(k))})
	}
	return func(dst []core.GroupName, _ core.PoolID, coarse core.KeyRange) []core.GroupName {
		return book.AppendRange(dst, coarse)
	}
}

func (f *fleet) listed(names core.GroupNames) map[core.KeyHash]core.Group {
	groups := map[core.KeyHash]core.Group{}
	for g := range f.Inventory().Groups(names) {
		if _, twice := groups[g.Hash]; twice {
			f.t.Errorf("group %x is listed twice", g.Hash)
		}
		groups[g.Hash] = g
	}
	return groups
}

func TestInventoryHasEveryGroupWithItsOwnerAndSize(t *testing.T) {
	for _, small := range []int{12, 5000} { // with coarse and with fine ranges
		f := newFleet(t, 1, 3, append(times(small, 4), 150, 300)...)
		f.pin("vip", 2, 7)
		f.sleep(3)
		f.count()
		for _, when := range []string{"at first", "after a restart", "in a larger table"} {
			switch when {
			case "after a restart":
				f.restart()
				f.wait(time.Second)
			case "in a larger table":
				f.divide(18)
			}
			listed := f.listed(f.names())
			want(t, when+": groups", len(listed), len(f.groups))
			missing := 0
			for k, size := range f.groups {
				g := listed[k]
				missing += size - g.Connections
				if g.Key == "" || g.Node != f.in.Nodes[f.owner(k)].ID || (g.Connections != size && !g.About) {
					t.Fatalf("%s: group %x is listed as %+v, want a key, the node %d and %d connections", when, k, g, f.owner(k), size)
				}
			}
			want(t, when+": missing connections", missing, 0)
		}
	}
}

func TestInventoryListsGroupsWithoutNames(t *testing.T) {
	f := fleetWith(t, layout{{3, 150}, {5}})
	f.disconnect(f.added[2])
	f.wait(time.Second)
	var sizes []int
	for g := range maps.Values(f.listed(nil)) {
		sizes = append(sizes, g.Connections)
	}
	slices.Sort(sizes)
	want(t, "sizes", sizes, []int{0, 3, 150})
}

func TestInventoryOmitsExpiredNames(t *testing.T) {
	f := fleetWith(t, layout{{3, 4}})
	f.disconnect(f.added[0])
	f.wait(2 * f.Settings.Remember)
	want(t, "groups", slices.Collect(maps.Keys(f.listed(f.names()))), f.added[1:])
	want(t, "Remembers", f.Inventory().Remembers(f.added[0]), false)
}

func TestGroupsOfOneSlotShareItsCount(t *testing.T) {
	f := fleetWith(t, layout{{3}})
	other := neighbour(f.added[0])
	f.groups[other] = 9
	f.wait(time.Second)
	g := f.listed(f.names())[other]
	want(t, "connections, and whether they are estimated", []any{g.Connections, g.About}, []any{6, true})
	f.disconnect(f.added[0])
	f.wait(time.Second)
	g = f.listed(f.names())[other]
	want(t, "the same while its neighbour sleeps", []any{g.Connections, g.About}, []any{9, false})
}

func BenchmarkOperatorsViewOf600000Groups(b *testing.B) {
	f := newFleet(b, 1, 3, times(600_000, 2)...)
	f.divide(maxSlotBits)
	f.sleepAtOnce(4)
	f.join(1)
	f.wait(time.Minute)
	names := f.names()
	b.Run("copy", func(b *testing.B) {
		for b.Loop() {
			f.Inventory()
		}
	})
	b.Run("list", func(b *testing.B) {
		for b.Loop() {
			for range f.Inventory().Groups(names) {
			}
		}
	})
	b.Run("clone", func(b *testing.B) {
		for b.Loop() {
			f.Clone()
		}
	})
	b.Run("forecast", func(b *testing.B) {
		for b.Loop() {
			f.forecast()
		}
	})
	b.Run("log of a failure", func(b *testing.B) {
		for b.Loop() {
			b.StopTimer()
			c := f.Clone()
			c.Observe(f.now, f.Pool)
			failed := f.Pool
			failed.Dead = &core.Liveness{Dead: []uint64{1}}
			c.Observe(f.now, failed)
			b.StartTimer()
			c.TakeSmallMoves(500, names)
		}
	})
	b.Run("observe", func(b *testing.B) {
		for b.Loop() {
			f.Observe(f.now, f.Pool)
		}
	})
}
