package tenants

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"

	"roost/internal/core"
	"roost/internal/testkit/seedtest"
)

func TestLinesThatEndAHold(t *testing.T) {
	for lines, want := range map[string]Place{
		"x,a x,held,1 x,b,1":                {Node: "b"},
		"x,a x,held,1 x,b":                  {Node: "a", IsHeld: true, Hold: "1"},
		"x,a x,held,1 x,a":                  {Node: "a", IsHeld: true, Hold: "1"}, // a repeated sign-up
		"x,a x,held x,b,1":                  {Node: "a", IsHeld: true},
		"x,a x,held,1 x,a,1 x,b,1":          {Node: "a"},
		"x,a x,held,1 x,a,1 x,held,2 x,b,1": {Node: "a", IsHeld: true, Hold: "2"},
		"x,a x,held,1 x,held,2 x,b,2":       {Node: "a", IsHeld: true, Hold: "1"},
		"x,b,1":                             {},
		"x,a x,removed":                     {Node: "a"},
		"x,a x,held x,removed":              {},
		"x,a x,held x,removed x,held":       {},
		"x,a x,held,1 x,removed,1 x,b,1":    {},
		"x,a x,held x,removed x,b":          {Node: "b"},
	} {
		if got := listOf(lines).PlaceOf("x"); got != want {
			t.Errorf("after %s, the tenant has the place %+v, want %+v", lines, got, want)
		}
	}
}

func TestHeldTenantsCountForTheNodeWithTheirData(t *testing.T) {
	got := listOf("w,a x,a y,b z,c x,held y,held z,held z,removed").CountByNode()
	if want := map[core.NodeID]int{"a": 2, "b": 1}; !maps.Equal(got, want) {
		t.Errorf("CountByNode = %v, want %v", got, want)
	}
}

func TestShortestListHasOnlyTheTenantsOfANode(t *testing.T) {
	var got []string
	for line := range listOf("w,a x,b y,a z,a x,held x,a y,held,1 z,held z,b").Shortest("a") {
		got = append(got, strings.TrimSuffix(fmt.Sprintf("%s,%s,%s", line.Tenant, line.Node, line.Hold), ","))
	}
	if want := []string{"w,a", "x,a", "y,a", "y,held,1"}; !slices.Equal(got, want) {
		t.Errorf("the lines are %q, want %q", got, want)
	}
}

func TestShortestListGivesEachTenantTheSameState(t *testing.T) {
	rnd := seedtest.Rand(t)
	names := []string{"x", "y", "pinned"}
	nodes := []core.NodeID{"a", "b", core.HeldNode, core.HeldNode, core.RemovedNode}
	for range 2000 {
		var rules Rules
		if rnd.IntN(2) == 0 {
			rules = Rules{Unhashed: true, Pins: map[string]core.NodeID{"pinned": "a"}}
		}
		placed := func(tenant string) core.NodeID {
			if rules.places([]byte(tenant)) {
				return "a"
			}
			return ""
		}
		long := Own{NewList(rules), placed}
		for range rnd.IntN(30) {
			long.Add(Line{[]byte(names[rnd.IntN(len(names))]), nodes[rnd.IntN(len(nodes))], []string{"", "", "1"}[rnd.IntN(3)]}, 0)
		}
		short := Own{NewList(rules), placed}
		for line := range long.Shortest("") {
			if refusal := short.Add(line, 0); refusal.Cause != "" {
				t.Fatalf("a line of the shortest list is ignored: %s", refusal.Cause)
			}
		}
		for _, name := range names {
			if got, want := short.PlaceOf(name), long.PlaceOf(name); got != want {
				t.Fatalf("with %+v, the shortest list gives %s the place %+v, want %+v", rules, name, got, want)
			}
		}
		if changes := slices.Collect(long.ChangesTo(short.List)); len(changes) > 0 {
			t.Fatalf("with %+v, the shortest list counts as changing %v", rules, changes)
		}
	}
}
