package moves

import (
	"math/rand/v2"
	"testing"
	"time"

	"roost/internal/core"
)

// newBrokers returns a fleet of three independent brokers with groups of one connection.
func newBrokers(t *testing.T, groups int) *fleet {
	f := newFleet(t, 1, 3, times(groups, 1)...)
	f.Settings.WhenRequired = true
	f.Settings.OnDisk = true
	f.oneStep()
	return f
}

// arrive connects new groups with random keys, ten in each step.
func (f *fleet) arrive(groups int) {
	rnd := rand.New(rand.NewPCG(uint64(len(f.groups)), 3))
	for i := range groups {
		f.groups[core.KeyHash(rnd.Uint64())] = 1
		if i%10 == 9 {
			f.oneStep()
		}
	}
}

func (f *fleet) wantNewKeys(when string, node core.NodeRef, least, most float64) {
	f.t.Helper()
	if got := f.shareOfNewKeys(node); got < least || got > most {
		f.t.Errorf("%s, node %d gets %.2f of the new keys, want %.2f to %.2f", when, node, got, least, most)
	}
}

func TestNewBrokerGetsAllNewGroupsUntilItHasItsShare(t *testing.T) {
	for _, old := range []int{600, 3000} { // the second number crowds the table
		f := newBrokers(t, old)
		f.join(1)
		f.run(2 * steadyAfter)
		f.wantNewKeys("after the join", 3, 0.85, 1)
		f.arrive(old / 2)
		f.run(5 * time.Second)
		if got, share := f.loads()[3], len(f.groups)/4; got < share*9/10 || got > share*11/10 {
			t.Errorf("with %d old groups, the new broker ends with %d, want about %d", old, got, share)
		}
		f.wantNewKeys("with its share", 3, 0.2, 0.3)
		want(t, "moved groups", len(f.moves), 0)
	}
}

func TestBrokersThatJoinTogetherShareTheNewGroups(t *testing.T) {
	f := newBrokers(t, 120)
	f.join(2)
	f.run(2 * steadyAfter)
	f.wantNewKeys("after the join", 3, 0.45, 0.52)
	f.wantNewKeys("after the join", 4, 0.45, 0.52)
}

func TestBrokerIsFilledWhileAllGroupsSleep(t *testing.T) {
	f := newBrokers(t, 120)
	f.sleep(1)
	f.join(1)
	f.run(2 * steadyAfter)
	f.wantNewKeys("after the join", 3, 0.95, 1)
}

func TestFillingSurvivesARestart(t *testing.T) {
	f := newBrokers(t, 120)
	f.join(1)
	f.run(2 * steadyAfter)
	f.restart()
	f.run(2 * steadyAfter)
	f.wantNewKeys("after the restart", 3, 0.95, 1)
}

func TestBrokerThatJoinedWhileNoBalancerRanIsFilled(t *testing.T) {
	f := newBrokers(t, 120)
	saved, _ := f.History(f.now)
	f.join(1)
	f.Planner = Planner{}
	f.count()
	f.Restore(saved)
	f.run(2 * steadyAfter)
	f.wantNewKeys("after the start", 3, 0.95, 1)
}

func TestRestartFillsNoBrokerThatIsBehindByChance(t *testing.T) {
	f := fleetWith(t, layout{times(9, 1), times(2, 1)})
	f.Settings.WhenRequired = true
	f.Settings.OnDisk = true
	f.oneStep()
	f.restart()
	f.run(2 * steadyAfter)
	f.wantNewKeys("after the restart", 1, 0.45, 0.55)
}

func TestBrokerThatIsFullOrImpairedIsNotFilled(t *testing.T) {
	for name, state := range map[string]Node{"full": {Memory: 0.8}, "impaired": {Impaired: true}} {
		f := newBrokers(t, 120)
		f.join(1)
		f.Nodes[3] = state
		f.run(2 * steadyAfter)
		f.wantNewKeys("while it is "+name, 3, 0, 0.3)
		f.Nodes[3] = Node{}
		f.run(2 * steadyAfter)
		f.wantNewKeys("after it was "+name, 3, 0.95, 1)
	}
}

func TestOnlyBrokersAreFilled(t *testing.T) {
	f := newBrokers(t, 120)
	f.Settings.OnDisk = false
	f.join(1)
	f.run(2 * steadyAfter)
	f.wantNewKeys("after the join", 3, 0.2, 0.3)
	want(t, "moved groups", len(f.moves), 0)
}

func TestEndFillingSharesTheNewGroupsAgain(t *testing.T) {
	f := newBrokers(t, 120)
	f.join(1)
	f.run(2 * steadyAfter)
	f.EndFilling()
	f.run(5 * time.Second)
	f.wantNewKeys("afterwards", 3, 0.2, 0.3)
}

func TestPinDoesNotHideASleepingGroupInItsRange(t *testing.T) {
	f := newBrokers(t, 120)
	sleeper := f.in.Hash.Sum([]byte("acme")) ^ 1
	f.groups[sleeper] = 1
	home := f.owner(sleeper)
	f.disconnect(sleeper)
	f.pin("acme", (home+1)%3, 1)
	f.join(1)
	f.run(2 * steadyAfter)
	want(t, "owner of the sleeping group", f.owner(sleeper), home)
}
