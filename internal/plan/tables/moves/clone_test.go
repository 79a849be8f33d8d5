package moves

import (
	"reflect"
	"testing"
)

func TestDryRunPredictsTheStepAndLeavesThePlannerAlone(t *testing.T) {
	prepare := func() *fleet {
		f := fleetWith(t, layout{{10, 150}, {20, 30}, {40}})
		f.Nodes[0].Outlier = true
		f.oneStep()
		f.displaceTo(1, f.added[:2]...)
		f.Nodes[0].Outlier = false
		f.Dead.Dead[0] = 1 << 2
		return f
	}
	next := func(f *fleet, p *Planner) Step {
		p.Observe(f.now.Add(StepEvery), f.Pool)
		step, _ := p.Next(f.scope)
		return step
	}
	f := prepare()
	untouched := prepare()
	clone := f.Clone()
	predicted := next(f, &clone)
	want(t, "the planner is unchanged", reflect.DeepEqual(f.Planner, untouched.Planner), true)
	want(t, "the real step is as predicted", reflect.DeepEqual(next(f, &f.Planner), predicted), true)
	want(t, "Awaited of the clone", clone.Awaited(), f.Awaited())
}
