package intent

import (
	"strings"
	"testing"

	"roost/internal/core"
)

func TestNameOfAShardStaysWithOneMachine(t *testing.T) {
	from := func(member core.MemberID, scope string, l core.Listing) core.Listing {
		l.Source.From = member
		l.Scope = scope
		return l
	}
	labeled := listing("docker:store", "x=10.0.0.1:80")
	labeled.Nodes[0].Label = "a"
	unready := listing("consul:old")
	unready.Unready = []core.UnreadyNode{{Node: listing("consul:old", "a=10.0.0.1:80").Nodes[0]}}
	newer := from("lb2", "", listing("srv:store", "a=10.0.0.2:80"))
	newer.Source.Rev = 9
	for name, c := range map[string]struct {
		listed       []core.Listing
		addr, reason string
	}{
		"label":                  {[]core.Listing{labeled}, "10.0.0.1:80", ""},
		"two machines":           {[]core.Listing{from("lb1", "one", labeled), from("lb2", "two", listing("docker:store", "a=10.0.0.2:80"))}, "", "but at 10.0.0.2:80"},
		"one is not ready":       {[]core.Listing{unready, listing("consul:new", "a=10.0.0.2:80")}, "", "but at 10.0.0.1:80"},
		"a newer answer":         {[]core.Listing{from("lb1", "", listing("srv:store", "a=10.0.0.1:80")), newer}, "10.0.0.2:80", ""},
		"two names, one address": {[]core.Listing{from("one", "", listing("agent", "a=10.0.0.1:80")), from("two", "", listing("agent", "b=10.0.0.1:80"))}, "", `but so is node "b"`},
	} {
		cfg := onePool()
		cfg.Pools[0].Intent.Shards = []core.NodeID{"a"}
		pools, _ := Merge(cfg, nil, c.listed, nil)
		nodes := pools[0].Intent.Nodes
		reason := ""
		for _, u := range pools[0].Unready {
			reason += u.Withheld
		}
		if len(nodes) != 1 || nodes[0].ID != "a" || nodes[0].Addr != c.addr || !strings.Contains(reason, c.reason) || (reason == "") != (c.reason == "") {
			t.Errorf("%s: the nodes are %+v, and the reason is %q; want a at %q, and %q", name, nodes, reason, c.addr, c.reason)
		}
	}
}

func TestCommandsCannotGiveATenantAnotherNode(t *testing.T) {
	pin := core.PinIntent{Key: "acme", Nodes: []core.NodeID{"d"}}
	stored := edits(core.PoolEdits{Pins: []core.PinIntent{pin}})
	cfg := onePool("a=10.0.0.1:80", "d=10.0.0.4:80")
	cfg.Pools[0].Intent.Shards = []core.NodeID{"a"}
	unpin := core.RemovePin{Pool: "fn", Key: "acme"}
	for _, change := range []core.Change{core.SetPin{Pool: "fn", Pin: pin}, unpin} {
		if _, err := Apply(cfg, stored, nil, change); err == nil || !strings.Contains(err.Error(), " file") {
			t.Errorf("Apply(%+v) = %v, want advice to use the file", change, err)
		}
	}
	cfg.Pools[0].Intent.Pins = []core.PinIntent{pin}
	if _, err := Apply(cfg, stored, nil, unpin); err != nil {
		t.Errorf("with the same pin in the file, unpinning fails: %v", err)
	}
}
