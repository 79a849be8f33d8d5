package control

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"roost/internal/core"
	"roost/internal/plan/intent"
)

// deployment is a balancer whose pool begins with the unchecked nodes x and y.
type deployment struct {
	*testCluster
	*testBalancer
}

func newDeployment(t *testing.T) deployment {
	c := newTestCluster(t, "a")
	c.expectErrors = true
	d := deployment{c, c.balancers["a"]}
	c.gossip()
	d.list("x", "y")
	return d
}

func (d deployment) list(nodes ...string) {
	d.configure(map[core.MemberID][]string{"a": nodes})
	d.run(3)
}

func (d deployment) check(node core.NodeID, ok bool) {
	d.step("a", Probed{core.ProbeResult{Pool: d.snap.Pools[0].ID, Node: node, Addr: string(node) + ":80", OK: ok, Refused: !ok}})
	d.run(3)
}

func (d deployment) change(c core.Change) error {
	edits, err := intent.Apply(d.w.cfg, d.w.edits, nil, c, d.snap.Pools[0].Starting()...)
	if err == nil {
		d.step("a", Edited{edits})
	}
	return err
}

// want compares the phases of the listed nodes. A plus marks those that take traffic.
func (d deployment) want(want string) {
	d.t.Helper()
	var got []string
	for _, n := range d.snap.Pools[0].Nodes {
		if n.Phase != core.PhaseGone {
			got = append(got, fmt.Sprintf("%s=%s%s", n.ID, n.Phase, "+"[:min(n.Weight, 1)]))
		}
	}
	if strings.Join(got, " ") != want {
		d.t.Fatalf("nodes = %v, want %s", got, want)
	}
}

func TestAddedNodeGetsTrafficAfterItsFirstCheck(t *testing.T) {
	d := newDeployment(t)
	d.check("x", true)
	d.want("x=serving+ y=serving+") // at startup, the order of checks moves no key
	d.list("x", "y", "z")
	d.want("x=serving+ y=serving+ z=starting")
	d.check("z", true)
	d.want("x=serving+ y=serving+ z=serving+")
}

func TestNodesThatReplaceAllOthersGetTrafficAtOnce(t *testing.T) {
	d := newDeployment(t)
	d.check("x", true)
	d.list("p", "q")
	d.want("p=starting+ q=starting+")
	d.check("p", true)
	d.want("p=serving+ q=starting+")
}

func TestUndrainedNodeMustPassACheckBeforeTheOtherIsDrained(t *testing.T) {
	d := newDeployment(t)
	d.check("x", true)
	d.check("y", true)
	pool := d.snap.Pools[0].ID
	drain := func(id core.NodeID) error {
		return d.change(core.SetHold{Pool: pool, Node: id, Hold: core.Hold{Kind: core.Draining}})
	}
	if err := errors.Join(drain("x"), d.change(core.LiftHold{Pool: pool, Node: "x"})); err != nil {
		t.Fatal(err)
	}
	d.want("x=starting y=serving+")
	if e, ok := errors.AsType[*core.ChangeError](drain("y")); !ok || e.Code != core.CodeLastNode {
		t.Fatalf("drain of the only healthy node = %v, want %s", e, core.CodeLastNode)
	}
	d.check("x", true)
	if err := drain("y"); err != nil {
		t.Fatal(err)
	}
	d.want("x=serving+ y=draining")
}

func TestRequestsWaitOnlyForAPoolThatWasUp(t *testing.T) {
	d := newDeployment(t)
	want := func(when string, up bool) {
		if got := d.snap.Pools[0].RecentlyUp; got != up {
			t.Errorf("RecentlyUp %s = %v, want %v", when, got, up)
		}
	}
	d.check("y", false)
	want("before a check has passed", false)
	d.check("x", true)
	for range 3 {
		d.check("x", false)
	}
	d.want("x=starting y=starting")
	want("just after the last node failed", true)
	d.run(int(core.NodeWait / tickEvery))
	want("after NodeWait", false)
}
