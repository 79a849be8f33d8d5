package moves

import (
	"fmt"
	"testing"
	"time"
)

func TestMovesPerMinuteAreLimited(t *testing.T) {
	f := newFleet(t, 1, 1, times(400, 20)...)
	f.join(1)
	if f.run(time.Minute); f.loads()[1] > 2060 || !f.scope.Even {
		t.Errorf("loads after a minute: %v; want at most 2060 on the new node, and the rebalance running", f.loads())
	}
	if f.run(20 * time.Second); f.loads()[1] < 3800 || f.scope.Even {
		t.Errorf("loads after 80 s: %v; want at least 3800 on the new node, and the rebalance finished", f.loads())
	}
}

func TestStepsWaitForEarlierOnes(t *testing.T) {
	f := newFleet(t, 1, 2, times(400, 20)...)
	f.Nodes[0].Draining = true
	f.run(StepEvery)
	first := len(f.moves)
	f.Census.Waiting = 501
	if f.run(maxStepDelay - StepEvery); len(f.moves) != first {
		t.Errorf("%d groups moved while an earlier step's connections were waiting, want 0", len(f.moves)-first)
	}
	if f.run(StepEvery); len(f.moves) == first {
		t.Error("the drain did not continue after maxStepDelay")
	}
}

func TestHugeGroupMovesOnlyToANodeThatReceivesNothingElse(t *testing.T) {
	f := fleetWith(t, layout{{10}, {600}, {}})
	f.Nodes[0].Draining = true
	f.Nodes[1].Draining = true
	f.oneStep()
	f.wantLoads("first step", 0, 600, 10)
	f.oneStep()
	f.wantLoads("second step", 0, 0, 610)
}

func TestBacklogOfASecondPerReceiverDelaysNoStep(t *testing.T) {
	for strays, left := range map[int]int{1000: 0, 1001: 500} {
		f := fleetWith(t, layout{times(20, 50), {}, {}})
		f.Nodes[0].Draining = true
		f.oneStep()
		f.Census.Strays = strays
		f.oneStep()
		want(t, fmt.Sprint("connections left with ", strays, " strays"), f.loads()[0], left)
	}
}

func TestMovesCountAgainstTheLimitForAMinuteEach(t *testing.T) {
	f := fleetWith(t, layout{times(80, 50), {}})
	f.rebalance()
	f.wait(30 * time.Second)
	f.run(3 * time.Second)
	f.wantLoads("at the limit", 3000, 1000)
	f.wait(30 * time.Second)
	f.run(3 * time.Second)
	f.wantLoads("a minute after the first step", 2750, 1250)
}

func TestLargeTableTakesFewerStepsAtTheSameRate(t *testing.T) {
	f := fleetWith(t, layout{times(12, 100), {}})
	f.displaceTo(1, f.added...)
	f.divide(17)
	f.scope.Relieve = false
	f.oneStep() // an empty step delays nothing
	f.scope.Relieve = true
	for i, returned := range []int{500, 500, 1000} {
		f.oneStep()
		f.wantLoads(fmt.Sprint("call ", i), returned, 1200-returned)
	}
}
