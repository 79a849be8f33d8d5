package moves

import (
	"maps"
	"slices"
	"testing"
	"time"

	"roost/internal/core"
)

func TestLargeMovesAreReportedWithTheirCause(t *testing.T) {
	f := newFleet(t, 1, 2, 150)
	key := slices.Collect(maps.Keys(f.groups))[0]
	f.Census.Names = map[core.KeyHash]string{key: "acme"}
	home := f.Table.Owner(nil, key)
	from, to := f.in.Nodes[home].ID, f.in.Nodes[1-home].ID
	want := func(from, to core.NodeID, cause Cause) {
		t.Helper()
		if got := f.TakeLargeMoves(); !slices.Equal(got, []LargeMove{{key, "acme", 150, from, to, cause}}) {
			t.Errorf("TakeLargeMoves = %v, want one move of acme's 150 connections from %s to %s with cause %s", got, from, to, cause)
		}
	}
	f.sleep(1) // as in the grace time of a crashed node
	f.Dead.Dead[0] = 1 << home
	f.run(time.Second)
	want(from, to, Failure)
	f.groups[key] = 150
	f.Dead.Dead[0] = 0
	f.run(10 * time.Second)
	want(to, from, Return)
	f.setDraining(int(home), true)
	want(from, to, Drain)
}

func (f *fleet) causes() (causes []Cause) {
	for _, m := range f.TakeLargeMoves() {
		causes = append(causes, m.Cause)
	}
	return causes
}

func TestMoveByAnotherLeaderIsLoggedWithItsLikelyCause(t *testing.T) {
	for name, c := range map[string]struct {
		before, now Node
		since       time.Duration
		cause       Cause
	}{
		"healthy":                {cause: Rebalance},
		"short":                  {now: Node{Memory: 0.9}, cause: Memory},
		"in grace":               {now: Node{Unhealthy: core.UnhealthyInGrace}, cause: Failure},
		"short and draining":     {now: Node{Draining: true, Memory: 0.9}, cause: Drain},
		"just drained":           {Node{Draining: true}, Node{}, time.Second, Drain},
		"short and just drained": {Node{Draining: true}, Node{Memory: 0.9}, time.Second, Memory},
		"drained earlier":        {Node{Draining: true}, Node{}, tableLag, Rebalance},
	} {
		f := fleetWith(t, layout{{150, 10}, {}})
		f.Nodes[0] = c.before
		f.count()
		f.Nodes[0] = c.now
		f.wait(c.since)
		f.moveTo(1, f.added...)
		want(t, name+": causes", f.causes(), []Cause{c.cause})
	}
}

func TestMoveByAnOperatorIsLoggedWithItsCause(t *testing.T) {
	for cause, edit := range map[Cause]func(f *fleet, owner int){
		Pin:     func(f *fleet, owner int) { f.pin("vip", 1-owner, 150) },
		Removal: func(f *fleet, owner int) { f.setWeight(owner, 0) },
		Drain: func(f *fleet, owner int) {
			f.in.Nodes[owner].Holds = []core.Hold{{Kind: core.Draining}}
			f.join(0)
		},
	} {
		f := newFleet(t, 1, 2)
		k := f.in.Hash.Sum([]byte("vip"))
		f.groups[k] = 150
		f.count()
		edit(f, f.owner(k))
		want(t, "causes", f.causes(), []Cause{cause})
	}
}

func TestOnlyAnUndoneMoveIsLeftOutOfTheLog(t *testing.T) {
	f := fleetWith(t, layout{{150}, {150}, {}})
	a, b := f.added[0], f.added[1]
	f.moveTo(1, a)
	f.moveTo(0, a)
	want(t, "moves logged after one was undone", len(f.causes()), 0)
	f.moveTo(1, a)
	f.moveTo(0, b)
	f.moveTo(2, a)
	want(t, "moves logged", len(f.causes()), 3)
}
