package control

import (
	"testing"
	"time"

	"roost/internal/core"
	"roost/internal/core/mono"
)

func editsWithDrain(node core.NodeID, since int64, deadline time.Duration) Edited {
	hold := core.Hold{Kind: core.Draining, Cause: "operator", Since: core.Stamp{Wall: uint64(since)}, Deadline: deadline}
	return Edited{&core.Edits{Rev: 1, Pools: map[core.PoolID]core.PoolEdits{"fn": {Holds: map[core.NodeID]core.Hold{node: hold}}}}}
}

func TestDrainLastsItsDeadlineWhateverTheClockDoes(t *testing.T) {
	const start, hour, deadline = mono.Time(1e18), mono.Offset(time.Hour), 30 * time.Minute
	for name, c := range map[string]struct{ writer, before, after mono.Offset }{
		"no step":                  {},
		"forward before the drain": {hour, hour, hour},
		"back before the drain":    {-hour, -hour, -hour},
		"forward during the drain": {0, 0, hour},
		"back during the drain":    {0, 0, -hour},
		"a boot with a slow clock": {0, -1000 * hour, 0},
	} {
		w := NewWorld(newOrigin(1))
		w.Step(start, Configured{twoNodes(1)})
		w.Step(start, ClockSet{c.before})
		w.Step(start, editsWithDrain("a", c.writer.UnixNano(start), deadline))
		w.Step(start.Add(time.Minute), ClockSet{c.after})
		end := start.Add(deadline)
		if got, want := w.facts.Status(start).Pools[0].Nodes[0].Held.Deadline, c.after.UTC(end); !got.Equal(want) {
			t.Errorf("%s: the status has the deadline %v, want %v", name, got, want)
		}
		for _, now := range []mono.Time{end.Add(-time.Second), end} {
			w.Step(now, Tick{})
			if cut := w.lastSnapshot.Pools[0].Nodes[0].Cut; cut != (now == end) {
				t.Errorf("%s: Cut = %t after %v of %v", name, cut, now.Sub(start), deadline)
			}
		}
	}
}

func TestDrainOfAnAbsentNodeExpiresOnlyIfItHasNoName(t *testing.T) {
	const address, year = "10.0.0.7:80", 365 * 24 * time.Hour
	for _, c := range []struct {
		scheme  string
		id      core.NodeID
		unready bool
		life    time.Duration // 0 for no limit
	}{
		{"kubernetes", address, false, podDrainLife},
		{"kubernetes", address, true, 0},
		{"kubernetes", "db-0", false, 0},
		{"consul", address, false, machineDrainLife},
		{"docker", "web", false, 0},
	} {
		cfg := twoNodes(1)
		now := mono.Time(1e18)
		cfg.Pools[0].Intent.Nodes = nil
		cfg.Pools[0].Sources = []core.NodeSource{{Scheme: c.scheme}}
		node := core.Node{ID: c.id, Addr: address, Weight: core.WeightOne}
		without := core.Listing{Source: core.Source{Kind: c.scheme + ":app"}, Pool: "fn", Exact: true}
		with := without
		with.Nodes = []core.Node{node}
		if c.unready {
			without.Unready = []core.UnreadyNode{{Node: node}}
		}
		w := NewWorld(newOrigin(1))
		w.Step(now, editsWithDrain(c.id, int64(now), 0))
		w.Step(now, Configured{cfg})
		w.Step(now, Listed{with})
		returned := func() bool { return w.facts.Status(now).Pools[0].Nodes[0].Held.Returned }
		if returned() {
			t.Errorf("%+v: the node counts as returned after the start", c)
		}

		now = now.Add(year)
		w.Step(now, Listed{without})
		for _, after := range []time.Duration{podDrainLife - 1, podDrainLife, machineDrainLife, year} {
			if expired := len(w.ExpiredDrains(now.Add(after)).Lift) > 0; expired != (c.life > 0 && after >= c.life) {
				t.Errorf("%+v: expired = %t after %v", c, expired, after)
			}
		}

		w.Step(now.Add(time.Second), Listed{with})
		if lift := w.ExpiredDrains(now.Add(year)).Lift; lift != nil || returned() == c.unready {
			t.Errorf("%+v: listed again, the node has Returned = %t, and %v expire; want %t and none", c, returned(), lift, !c.unready)
		}
	}
}
