package intent

import (
	"fmt"
	"strings"
	"testing"

	"roost/internal/core"
)

// registry returns an exact listing with one unready node, old=10.0.0.1:80.
func registry(u core.UnreadyNode, ready ...string) core.Listing {
	l := listing("kubernetes:api", ready...)
	u.Node = core.Node{ID: "old", Addr: "10.0.0.1:80", Weight: core.WeightOne}
	l.Exact = true
	l.Unready = []core.UnreadyNode{u}
	return l
}

// describeNodes returns the state of each node after a merge, followed by the notes.
func describeNodes(cfg *core.Config, e *core.Edits, listed ...core.Listing) string {
	pools, notes := Merge(cfg, e, listed, nil)
	var lines []string
	for _, n := range pools[0].Intent.Nodes {
		state := "open"
		if len(n.Holds) > 0 {
			state = "held"
		}
		for _, h := range n.Holds {
			state += " (" + h.Cause + ")"
		}
		lines = append(lines, fmt.Sprint(n.ID, " is ", state))
	}
	for _, u := range pools[0].Unready {
		lines = append(lines, fmt.Sprint(u.Node.ID, " is only shown"))
	}
	return strings.Join(append(lines, notes["fn"]...), "; ")
}

func TestTerminatingNodeDrainsUntilNoOtherIsOpen(t *testing.T) {
	serving := core.UnreadyNode{Terminating: true, Serving: true}
	stopped := core.UnreadyNode{Terminating: true}
	const ready, drains = "new=10.0.0.2:80", "new is open; old is held (terminating)"
	type listings = []core.Listing
	for name, c := range map[string]struct {
		owner  core.Ownership
		listed listings
		want   string
	}{
		"it has yet to get ready":         {core.Strict, listings{registry(core.UnreadyNode{}, ready)}, "new is open; old is only shown"},
		"it still serves":                 {core.Shared, listings{registry(serving, ready)}, drains},
		"it no longer serves":             {core.Shared, listings{registry(stopped, ready)}, "new is open; old is only shown"},
		"its rooms have yet to end":       {core.Strict, listings{registry(stopped, ready)}, drains},
		"it is the last node":             {core.Shared, listings{registry(serving, "old=10.0.0.1:80")}, "old is open"},
		"the last node no longer serves":  {core.Strict, listings{registry(stopped)}, "old is held (terminating)"},
		"only one balancer sees it serve": {core.Shared, listings{registry(serving), registry(stopped)}, "old is open"},
		"another source has an open node": {core.Shared, listings{registry(serving, "old=10.0.0.1:80"), listing("agent", ready)}, drains},
		"a new node has its name":         {core.Shared, listings{registry(serving, "old=10.0.0.2:80")}, "old is open"},
		"a new node has its address":      {core.Shared, listings{registry(serving), listing("agent", "new=10.0.0.1:80")}, "new is open; old is only shown"},
	} {
		cfg := onePool()
		cfg.Pools[0].Intent.Policy.Owner = c.owner
		if got := describeNodes(cfg, nil, c.listed...); got != c.want {
			t.Errorf("%s: Merge gives %q, want %q", name, got, c.want)
		}
	}
}

func TestLastTerminatingNodeKeepsTheOperatorsHold(t *testing.T) {
	e := edits(core.PoolEdits{Holds: map[core.NodeID]core.Hold{"old": {Kind: core.Down, Cause: causeOperator}}})
	got := describeNodes(onePool(), e, registry(core.UnreadyNode{Terminating: true, Serving: true}))
	if want := "old is held (operator)"; got != want {
		t.Errorf("Merge gives %q, want %q", got, want)
	}
}

func TestRemovingATerminatingNodeNamesItsRegistry(t *testing.T) {
	listed := []core.Listing{registry(core.UnreadyNode{Terminating: true, Serving: true})}
	_, err := Apply(onePool(), nil, listed, core.RemoveNode{Pool: "fn", Node: "old"})
	if want := "listed by kubernetes:api"; !strings.Contains(fmt.Sprint(err), want) {
		t.Errorf("Apply = %v, want an error with %q", err, want)
	}
}

func TestValidUnreadyNodesAreShownOnceByName(t *testing.T) {
	l := registry(core.UnreadyNode{})
	for _, n := range listing("", "new=10.0.0.2:80", "bad name=10.0.0.3:80").Nodes {
		l.Unready = append(l.Unready, core.UnreadyNode{Node: n})
	}
	if got, want := describeNodes(onePool(), nil, l, l), "new is only shown; old is only shown"; got != want {
		t.Errorf("Merge of the listings of two balancers gives %q, want %q", got, want)
	}
}

// In an exact pool a missing node counts as gone, and in a central one that holds for all machines.
func TestOneRegistryMakesAPoolExact(t *testing.T) {
	for _, c := range []struct {
		source         string
		exact, central bool
	}{
		{"kubernetes:api", true, true},
		{"docker:app=api", true, false},
		{"kubernetes:api", false, false}, // from a saved listing
	} {
		l := listing(c.source)
		l.Exact = c.exact
		pools, _ := Merge(onePool(), nil, []core.Listing{l, listing("agent")}, nil)
		if p := pools[0]; p.Exact != c.exact || p.Central != c.central {
			t.Errorf("Merge gives Exact = %v and Central = %v, want %+v", p.Exact, p.Central, c)
		}
	}
}
