package core_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"roost/internal/core"
)

// Operators see these names, so each value of an enumeration needs its own.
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
	names(int(core.WhyAll), func(i int) fmt.Stringer { return core.Why(i) })
	names(int(core.KeepsRooms), func(i int) fmt.Stringer { return core.Keeps(i) })
	names(int(core.FaultLocal), func(i int) fmt.Stringer { return core.Fault(i) })
	names(int(core.RefusedUnknownNode), func(i int) fmt.Stringer { return core.Refusal(i) })
	names(int(core.Unhealthy), func(i int) fmt.Stringer { return core.Health(i) })
	names(int(core.AdminDown), func(i int) fmt.Stringer { return core.AdminState(i) })
	names(int(core.ClosedByRoost), func(i int) fmt.Stringer { return core.Closer(i) })
	names(int(core.MovedByShutdown), func(i int) fmt.Stringer { return core.MoveCause(i) })
}
