package sim

import (
	"fmt"
	"math"
	"slices"
	"testing"
	"time"

	"roost/internal/core"
	"roost/internal/core/mono"
	"roost/internal/traffic/pick"
)

func TestOutages(t *testing.T) { testSeeds(t, RunOutages, seedCount()) }

// RunOutages plays a history in which only the network fails, so that no node ever loses its state.
func RunOutages(seed uint64, transcript bool) Result {
	return playHistory(seed, transcript, func(sim *simulation) {
		sim.fleet = &fleet{simulation: sim, owner: core.Available, rate: 500, backOff: time.Second}
		o := &outages{fleet: sim.fleet, homes: map[*group]*node{}, absences: map[*node]absence{}}
		o.run()
	})
}

// keyKind is the use that a history makes of its pool.
type keyKind string

const (
	connectedRooms keyKind = "room"       // has long connections
	plainRooms     keyKind = "plain room" // has only requests, and so gets no grace
	idleTenants    keyKind = "tenant"     // has only requests, in a pool with moves: when_idle
)

const (
	shortestCut = 300 * time.Millisecond
	longestCut  = 2 * time.Minute
	outageKeys  = 30
	// afterCut is how long a history continues after a repair, because keys may also move while nodes recover.
	afterCut = 12 * time.Second
)

// outages cuts the network between balancers and nodes. check_outages_test.go has its invariants.
type outages struct {
	*fleet
	kind     keyKind
	listed   []*node
	keys     []*group
	homes    map[*group]*node // before the first cut
	fault    string           // describes the latest cut
	absences map[*node]absence

	mayRebalance bool // a node without any room was absent, and gets its share when it returns
}

func (o *outages) run() {
	const useAt, begin = 7 * time.Second, 15 * time.Second
	o.chooseCluster()
	for _, b := range o.balancers {
		o.after(o.randomTime(0, time.Second), b.boot)
	}
	o.runUntil(useAt)
	o.addKeys()
	o.runUntil(begin + o.randomTime(0, 2*time.Second))
	o.startChecks()

	if o.chance(0.05) {
		o.flapNodes()
		return
	}
	cuts := []func(){o.cutNodes, o.cutNodes, o.cutOneBalancer, o.cutAllBalancers}
	for o.check.failure == "" {
		o.fault = ""
		cuts[o.rnd.IntN(len(cuts))]()
		o.wait(afterCut)
		o.checkKeptConnections()
		if slices.ContainsFunc(o.listed, o.mayLoseKeys) || o.chance(0.75) {
			return
		}
	}
}

func (o *outages) chooseCluster() {
	const unlisted = 3 // see setUp
	nodes := 2 + o.rnd.IntN(4)
	o.setUp([]int{1, 3}[o.rnd.IntN(2)], nodes+unlisted, o.chance(0.3), false)
	o.listed = o.nodes[:nodes]
	o.kind = []keyKind{connectedRooms, connectedRooms, idleTenants, idleTenants, plainRooms}[o.rnd.IntN(5)]
	o.adaptPool = func(p *core.Pool) {
		p.Settings.Moves.WhenIdle = o.kind == idleTenants
		p.Health.Eject = 10 * time.Second // the default
	}
	o.grace = []time.Duration{0, 10 * time.Second, 30 * time.Second, 30 * time.Second, time.Hour}[o.rnd.IntN(5)]
	if o.chance(0.3) {
		o.owner = core.Strict
	}
	o.logf("%d balancers, %d stores, %d nodes, %ss, strict: %v, grace %v", len(o.balancers), len(o.stores), nodes, o.kind, o.owner == core.Strict, o.grace)
}

// addKeys uses each key once. In most histories requests continue, and so detect a cut before the checks do.
func (o *outages) addKeys() {
	for i := range outageKeys {
		if o.kind == connectedRooms {
			o.addGroup(1 + o.rnd.IntN(3))
			o.keys = append(o.keys, o.groups[i])
			continue
		}
		o.keys = append(o.keys, &group{key: core.Key{Bytes: fmt.Append(nil, "org", o.rnd.Uint32())}})
		o.request(o.keys[i])
	}
	if o.chance(0.8) {
		o.keepRequesting(o.randomTime(50*time.Millisecond, time.Second))
	}
}

func (o *outages) keepRequesting(longestGap time.Duration) {
	o.after(o.randomTime(0, longestGap), func() {
		o.request(o.keys[o.rnd.IntN(len(o.keys))])
		o.keepRequesting(longestGap)
	})
}

// request sends one request. If TCP's retransmission after a second is lost too, the attempt fails within the connect timeout.
func (o *outages) request(g *group) {
	b := o.someBalancer()
	b.hadRequest = true
	a, obstacle := pick.Begin(b.devicePool(), &g.key, &pick.Request{}, 0, b.clock())
	if obstacle != core.NoObstacle {
		return
	}
	pick.Release(&a)
	n := o.node(a.ID)
	o.checkNode(b, g, n)
	if a.Via != nil {
		return
	}
	if o.connected(b.site, n.site) {
		a.Live.Requests.Add(1)
		return
	}
	began := b.clock()
	b.after(time.Second, func() {
		if o.connected(b.site, n.site) {
			return
		}
		b.after(o.randomTime(0, time.Second), func() {
			if began < a.Live.RecoveredAt.Load() {
				return // as in pick.Finish
			}
			b.hadRequest = true
			a.Live.Requests.Add(1)
			a.Live.ConnectFail.Add(1)
		})
	})
}

// cutLength returns a log-uniform time, so that short and long cuts are both common.
func (o *outages) cutLength() time.Duration {
	factor := math.Pow(float64(longestCut/shortestCut), o.rnd.Float64())
	return time.Duration(factor * float64(shortestCut)).Round(10 * time.Millisecond)
}

// someNodes returns at least one node, and never all.
func (o *outages) someNodes() []*node {
	var all []*node
	for _, i := range o.rnd.Perm(len(o.listed)) {
		all = append(all, o.listed[i])
	}
	return all[:1+o.rnd.IntN(len(all)-1)]
}

// cutNodes cuts some nodes off from all balancers.
func (o *outages) cutNodes() { o.cutNodesSince(o.now) }

// cutNodesSince is like cutNodes, for nodes whose absence counts from an earlier time.
func (o *outages) cutNodesSince(from mono.Time) {
	some := o.someNodes()
	lasts := o.cutLength()
	o.describe("a silence of %d of %d nodes for %v", len(some), len(o.listed), lasts)
	heal := o.cutLinks(o.balancers, some)
	o.awaitAbsent(some, from, lasts)
	heal()
}

// flapNodes cuts the same nodes off several times, each too briefly to move a key. Their ejections grow longer than the cuts.
func (o *outages) flapNodes() {
	some := o.someNodes()
	for i := 1; i <= 4 && o.check.failure == ""; i++ {
		lasts := o.randomTime(time.Second, min(o.tolerated(), 8*time.Second)).Round(10 * time.Millisecond)
		o.fault = ""
		o.describe("silence number %d of %d nodes, for %v", i, len(some), lasts)
		heal := o.cutLinks(o.balancers, some)
		o.wait(lasts)
		heal()
		o.wait(time.Duration(i) * 8 * time.Second)
	}
	o.checkKeptConnections()
}

// cutOneBalancer cuts a balancer off from all nodes.
func (o *outages) cutOneBalancer() { o.cutBalancers([]*balancer{o.mostlyLeader()}) }

// cutAllBalancers cuts all balancers off from all nodes. Some nodes may return later than the others.
func (o *outages) cutAllBalancers() {
	began := o.now
	o.cutBalancers(o.balancers)
	if o.chance(0.5) {
		return
	}
	if o.now.Sub(began) > maxUnnoticed {
		began = o.now
	}
	o.fault += ", and then "
	o.cutNodesSince(began)
}

// cutBalancers cuts balancers off from all nodes. A total cut includes their links to peers and the store.
func (o *outages) cutBalancers(some []*balancer) {
	lasts := o.cutLength()
	total := o.chance(0.3)
	o.describe("a cut of %d of %d balancers for %v (total: %v)", len(some), len(o.balancers), lasts, total)
	var heal func()
	if total {
		heal = o.cutAllLinks(some)
	} else {
		heal = o.cutLinks(some, o.listed)
	}
	o.wait(lasts)
	heal()
}

func (o *outages) cutLinks(balancers []*balancer, nodes []*node) (heal func()) {
	var pairs [][2]int
	for _, n := range nodes {
		o.logf("%s is cut off", n.id)
		for _, b := range balancers {
			pairs = append(pairs, [2]int{b.site, n.site})
		}
	}
	return o.block(pairs)
}

func (o *outages) describe(format string, args ...any) {
	o.logf(format, args...)
	o.fault += fmt.Sprintf(format, args...)
}
