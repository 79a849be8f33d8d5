package moves

import (
	"testing"
	"time"

	"roost/internal/core"
)

// forecast returns the forecast of a rebalance by a clone.
func (f *fleet) forecast() *core.Table {
	c := f.Clone()
	c.Observe(f.now, f.Pool)
	t, complete := c.Forecast(func() bool { return false })
	if !complete {
		f.t.Error("the forecast is incomplete")
	}
	return t
}

func TestForecastMatchesTheRebalance(t *testing.T) {
	for name, c := range map[string]struct {
		groups, size int
		sleepers     bool
		tolerance    int // groups per node
	}{
		"a few groups":         {groups: 12, size: 10},
		"large groups":         {groups: 30, size: 200},
		"a faster pace":        {groups: 3000, size: 20, tolerance: 30},
		"a table that divides": {groups: 20_000, size: 3, sleepers: true, tolerance: 200},
	} {
		f := newFleet(t, 1, 2, times(c.groups, c.size)...)
		f.Settings.WhenRequired = true
		if c.sleepers {
			f.sleep(2)
		}
		f.join(1)
		f.count()
		expected := make([]int, 3)
		table := f.forecast()
		for k := range f.groups {
			expected[table.Owner(f.Dead, k)]++
		}
		for !f.rebalance() {
		}
		for k := range f.groups {
			expected[f.owner(k)]--
		}
		for node, difference := range expected {
			if max(difference, -difference) > c.tolerance || f.loads()[2] == 0 {
				t.Errorf("%s: the forecast for node %d is off by %d groups, want at most %d; loads %v", name, node, difference, c.tolerance, f.loads())
			}
		}
	}
}

func TestForecastEndsWhileANodeIsShortOfMemory(t *testing.T) {
	f := fleetWith(t, layout{times(100, 10), times(100, 10)})
	f.Nodes[0].Memory = 0.9
	f.Nodes[1].Memory = 0.3
	f.wait(time.Minute)
	table := f.forecast()
	moved := 0
	for k := range f.groups {
		if table.Owner(f.Dead, k) != f.Table.Owner(f.Dead, k) {
			moved++
		}
	}
	want(t, "groups that leave to reach 80 %", moved, 12)
}

func TestCanceledForecastIsIncomplete(t *testing.T) {
	f := fleetWith(t, layout{times(10, 10), {}})
	table, complete := f.Forecast(func() bool { return true })
	want(t, "complete, and whether the table has changed", []bool{complete, table != f.Table}, []bool{false, false})
}
