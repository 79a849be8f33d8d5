package moves

import (
	"testing"
	"time"

	"roost/internal/core"
)

func TestADrainKeepsTheRateAndLeavesPins(t *testing.T) {
	f := newFleet(t, 1, 2, times(400, 20)...)
	f.in.Pins = []core.PinIntent{{Key: "vip", Nodes: []core.NodeID{"n0000"}}}
	f.join(0)
	f.groups[f.in.Hash.Sum([]byte("vip"))] = 7
	before := f.loads()[1]
	f.Nodes[0].Draining = true
	f.run(4 * time.Second)
	if got := f.loads()[1] - before; got < 1900 || got > 2100 || !f.DelaysDrain("n0000") || f.newGroups(0) > 0 {
		t.Errorf("%d connections moved in 4 s, and the draining node gets %.2f of new groups; want about 2000, 0, and the drain unfinished", got, f.newGroups(0))
	}
	f.run(6 * time.Second)
	if f.movedOnce(); f.loads()[0] != 7 || f.DelaysDrain("n0000") {
		t.Errorf("loads after 10 s: %v; want only the 7 pinned connections on node 0, and the drain finished", f.loads())
	}
}

func TestDrainChoosesTheSafestNode(t *testing.T) {
	for name, c := range map[string]struct {
		light, heavy Node
		to           int
	}{
		"least loaded":              {Node{}, Node{}, 2},
		"not impaired":              {Node{Impaired: true}, Node{}, 1},
		"not an outlier":            {Node{Outlier: true}, Node{}, 1},
		"not in its grace time":     {Node{Unhealthy: core.UnhealthyInGrace}, Node{}, 1},
		"with memory for the group": {Node{Memory: 0.7}, Node{Memory: 0.1}, 1},
		"full rather than impaired": {Node{Impaired: true}, Node{Memory: 0.8}, 1},
		"full rather than shedding": {Node{Memory: 0.9}, Node{Memory: 0.8}, 1},
		"impaired rather than none": {Node{Draining: true}, Node{Impaired: true}, 1},
		"never draining":            {Node{Draining: true}, Node{Draining: true}, 0},
	} {
		f := fleetWith(t, layout{{10}, {50}, {10}})
		f.Nodes = []Node{{Draining: true, Memory: 0.5}, c.heavy, c.light}
		f.oneStep()
		want(t, name+": owner", f.owner(f.added[0]), c.to)
	}
}

func TestDrainFillsNodesEvenly(t *testing.T) {
	f := fleetWith(t, layout{{10, 40, 20, 10}, {}, {}})
	f.Nodes[0].Draining = true
	f.oneStep()
	f.wantLoads("after the drain", 0, 40, 40)
}

func TestDrainSendsADisplacedGroupStraightHome(t *testing.T) {
	f := fleetWith(t, layout{{10, 50}, {}, {}})
	f.displaceTo(1, f.added[0])
	f.Nodes[1].Draining = true
	f.oneStep()
	f.wantLoads("after the second drain", 60, 0, 0)
}

func TestDrainWaitsOnlyForGroupsThatStepsCanMove(t *testing.T) {
	f := fleetWith(t, layout{{10}, {}})
	want(t, "DelaysDrain with a connected group", f.DelaysDrain("n0000"), true)
	want(t, "DelaysDrain of an unknown node", f.DelaysDrain("other"), false)
	f.setDead(1)
	want(t, "DelaysDrain of the last node", f.DelaysDrain("n0000"), false)
	f.setDead()
	f.disconnect(f.added...)
	want(t, "DelaysDrain with a sleeping group", f.DelaysDrain("n0000"), false)
	f.Settings.WhenIdle = true
	f.pin("vip", 1, 5)
	want(t, "DelaysDrain with a key that is not yet idle", f.DelaysDrain("n0000"), true)
	want(t, "DelaysDrain with only a pin", f.DelaysDrain("n0001"), false)
}
