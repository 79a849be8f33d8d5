package sim

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"roost/internal/core"
	"roost/internal/core/mono"
	"roost/internal/traffic/pick"
)

func TestBrokerJoins(t *testing.T) { testSeeds(t, RunBrokerJoins, (seedCount()+2)/3) }

// RunBrokerJoins plays a history in which new groups keep arriving at independent brokers, while brokers join or run
// short of memory.
func RunBrokerJoins(seed uint64, transcript bool) Result {
	return playHistory(seed, transcript, func(sim *simulation) {
		sim.fleet = &fleet{simulation: sim, owner: core.Available, rate: 500, backOff: time.Second, grace: 5 * time.Minute,
			stays: true, onDisk: true, gentle: true, agreedAt: map[[2]int]mono.Time{}}
		j := &brokerJoins{fleet: sim.fleet, first: map[*group]*node{}}
		j.run()
	})
}

type brokerJoins struct {
	*fleet
	first map[*group]*node // the broker of each group's first connection
}

func (j *brokerJoins) run() {
	const connectAt, begin, arrivalGap = 9 * time.Second, 17 * time.Second, 100 * time.Millisecond
	const oldGroups = 200
	j.setUp(1+j.rnd.IntN(4), 6, j.chance(0.4), false)
	j.byAgent = j.chance(0.3)
	j.onArrival = j.checkSameBroker
	for _, b := range j.balancers {
		j.after(j.randomTime(0, 2*time.Second), b.boot)
	}
	for range oldGroups {
		j.after(connectAt, j.addNewGroup)
	}
	j.end = begin + 40*time.Second
	for at := begin; at < j.end; at += j.randomTime(0, 2*arrivalGap) {
		j.after(at, j.addNewGroup)
	}
	added := j.nodes[len(j.nodes)-1]
	j.after(j.randomTime(begin, begin+5*time.Second), func() { j.addNode(j.someBalancer(), devices, added.id, true) })
	lacksMemory := j.chance(0.3)
	if lacksMemory {
		j.after(j.randomTime(begin, j.end-time.Second), func() { j.startTrouble([]trouble{{"memory", 1, (*simulation).fillMemory}}) })
	}
	j.after(time.Second, j.watch)
	j.after(begin, j.watchGroups)
	j.runTrouble(begin)
	j.checkSettled()
	if !lacksMemory {
		j.checkShare(added)
	}
	j.runQuiet()
}

// addNewGroup adds a group whose devices stay connected, or one whose devices connect only for a moment.
func (j *brokerJoins) addNewGroup() {
	if j.chance(0.7) {
		j.addGroup(1 + j.rnd.IntN(4))
		return
	}
	g := &group{key: core.Key{Bytes: fmt.Append(nil, "valve", j.rnd.Uint32())}, size: 1}
	j.sleepers = append(j.sleepers, g)
	j.visit(g)
	j.after(j.randomTime(0, 10*time.Second), func() { j.visit(g) })
}

// visit connects a device for a moment. Like a real connection, it waits while the key has no certain owner.
func (j *brokerJoins) visit(g *group) {
	b := j.someBalancer()
	a, obstacle := pick.Begin(b.devicePool(), &g.key, &pick.Request{}, 0, b.clock())
	if obstacle != core.NoObstacle {
		j.after(100*time.Millisecond, func() { j.visit(g) })
		return
	}
	pick.Release(&a)
	a.Pool.NoteUse(a.Key)
	j.checkSameBroker(g, j.node(a.ID))
}

func (j *brokerJoins) checkSameBroker(g *group, to *node) {
	if first := j.first[g]; first != nil && first != to {
		j.check.fail("group %v has first connected to %s, and now connects to %s", g, first.id, to.id)
	}
	if g.disconnected {
		j.check.fail("group %v has been disconnected, although nothing has failed", g)
	}
	j.first[g] = to
}

// checkShare fails unless the added broker has about as many groups as the others.
func (j *brokerJoins) checkShare(added *node) {
	groups := len(slices.DeleteFunc(j.allGroups(), func(g *group) bool { return j.first[g] != added }))
	share := float64(len(j.first)) / float64(len(j.balancers[0].devicePool().Nodes))
	if part := float64(groups) / share; part < 0.8 || part > 1.3 {
		j.check.fail("the added broker %s has %d groups, want 0.8 to 1.3 of its share of %.0f", added.id, groups, share)
	}
}
