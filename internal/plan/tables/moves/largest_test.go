package moves

import (
	"fmt"
	"testing"

	"roost/internal/core"
)

func TestLargestListsGroupsWithTheirKeysAndOwners(t *testing.T) {
	f := newFleet(t, 1, 3, append(times(20, 2), 6, 120, 40)...)
	f.Census.Names = map[core.KeyHash]string{}
	owners := map[int]core.NodeID{}
	for k, size := range f.groups {
		f.Census.Names[k], owners[size] = fmt.Sprint("org-", size), f.Table.Roster[f.Table.Owner(f.Dead, k)].ID
		switch size {
		case 40:
			f.Census.Split = []core.KeyHash{k}
		case 6:
			f.Census.Names[k] = "" // secret
		}
	}
	f.count()
	got := ""
	for _, g := range f.Largest(3) {
		got += fmt.Sprintln(g.Keys, g.Connections, g.Split, g.Node == owners[g.Connections])
	}
	const want = "[org-120] 120 false true\n[org-40] 40 true true\n[] 6 false true\n"
	if got != want {
		t.Errorf("Largest(3) as keys, connections, split and correct owner:\n%swant\n%s", got, want)
	}
}

func TestLargestOmitsSleepingGroups(t *testing.T) {
	f := fleetWith(t, layout{{10, 20}})
	f.disconnect(f.added[0])
	want(t, "groups listed", len(f.Largest(5)), 1)
}
