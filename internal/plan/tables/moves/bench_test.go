package moves

import (
	"testing"
)

func BenchmarkStepAmong1000Nodes(b *testing.B) {
	f := newFleet(b, 1, 1000, times(1_000_000, 10)...)
	f.Nodes[0].Draining = true
	for b.Loop() {
		f.now = f.now.Add(StepEvery)
		f.Observe(f.now, f.Pool)
		f.Next(Scope{Relieve: true, Even: true})
	}
}
