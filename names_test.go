package roost_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"roost"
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
	names(int(roost.WhyLeastBusy), func(i int) fmt.Stringer { return roost.Why(i) })
	names(int(roost.FaultLocal), func(i int) fmt.Stringer { return roost.Fault(i) })
	names(int(roost.RefusedOwner), func(i int) fmt.Stringer { return roost.Refusal(i) })
	names(int(roost.Dead), func(i int) fmt.Stringer { return roost.Verdict(i) })
	names(int(roost.DutyDown), func(i int) fmt.Stringer { return roost.Duty(i) })
	names(int(roost.ClosedByRoost), func(i int) fmt.Stringer { return roost.Closer(i) })
	names(int(roost.MovedByShutdown), func(i int) fmt.Stringer { return roost.MoveCause(i) })
	names(int(roost.Quarantined), func(i int) fmt.Stringer { return roost.Cause(i) })
}
