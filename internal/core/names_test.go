package core_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"roost/internal/core"
)

// Every value of a word's type has a name of its own: they are what operators see.
func TestEveryValueHasAName(t *testing.T) {
	names := func(last int, name func(int) fmt.Stringer) {
		t.Helper()
		var seen []string
		for i := range last + 1 {
			s := name(i).String()
			if s == "" || strings.ToLower(s) != s || slices.Contains(seen, s) {
				t.Errorf("%T %d is called %q", name(i), i, s)
			}
			seen = append(seen, s)
		}
	}
	names(int(core.WhyLeastBusy), func(i int) fmt.Stringer { return core.Why(i) })
	names(int(core.FaultLocal), func(i int) fmt.Stringer { return core.Fault(i) })
	names(int(core.RefusedOwner), func(i int) fmt.Stringer { return core.Refusal(i) })
	names(int(core.Dead), func(i int) fmt.Stringer { return core.Verdict(i) })
	names(int(core.DutyDown), func(i int) fmt.Stringer { return core.Duty(i) })
	names(int(core.ClosedByRoost), func(i int) fmt.Stringer { return core.Closer(i) })
	names(int(core.MovedByShutdown), func(i int) fmt.Stringer { return core.MoveCause(i) })
	names(int(core.Quarantined), func(i int) fmt.Stringer { return core.Cause(i) })
}
