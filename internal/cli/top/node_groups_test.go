package top

import (
	"strings"
	"testing"

	"roost/internal/admin/api"
	"roost/internal/core"
)

func TestPageOfANodeRequestsItsGroups(t *testing.T) {
	s := showing(sampleDevices(), 80, 24)
	if typeIn(s, "\n") == nil || !strings.Contains(text(s), "Listing its groups") {
		t.Errorf("Enter made no call, or shows no progress:\n%s", text(s))
	}
}

func TestGroupsOfANodeAreShownAsText(t *testing.T) {
	list := &api.NodeGroups{GroupCount: core.GroupCount{Connected: 2, Sleeping: 1200}, More: 1199,
		Groups: []api.NodeGroup{{Key: "acme", Connections: 40}, {Key: "\x1b[2J", Connections: 3, About: true}, {Key: "night", Sleeping: true}}}
	var got string
	for _, l := range groupLines(list) {
		got += l.String() + "\n"
	}
	for _, want := range []string{"1,202 groups: 2 connected, 1,200 sleeping", "40  acme", "~3  ", "sleeping  night", "and 1,199 more"} {
		if !strings.Contains(got, want) || strings.Contains(got, "\x1b") {
			t.Errorf("the list is %q, want %q and no escape character", got, want)
		}
	}
}
