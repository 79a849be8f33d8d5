package sim

import (
	"fmt"
	"slices"
	"time"

	"roost/internal/core"
	"roost/internal/core/mono"
	"roost/internal/traffic/pick"
)

// group is all devices with one key.
type group struct {
	key       core.Key
	size      int
	batches   []*batch
	scattered bool // split by a node's death, or by a step during its first connects; cleared once it is on one node
	addedAt   mono.Time
	wholeAt   mono.Time // when it was last seen on one node

	known     bool    // the balancers have had time to learn of it, and to save that
	neverLeft bool    // its owner had not changed by then
	pinned    bool    // now or earlier
	first     *node   // its owner when it became known
	left      []*node // the owners that it has had

	disconnected bool // one of its connections has ended
}

func (g *group) String() string { return fmt.Sprintf("%s (%d devices)", g.key.Bytes, g.size) }

// batch is a set of devices of one group that act in unison, so that the cost of a run depends on batches and
// not on devices. Devices send no keep-alives, so only a balancer can disconnect them from a silent machine.
type batch struct {
	group *group
	size  int
	turn  int // position in the rotation over the balancers

	at       *balancer // nil: not connected
	via      *balancer // the relaying balancer, or nil
	node     *node     // of this connection, or of the last one
	live     *core.Live
	orphaned bool // the node's process has ended, and the balancer has not noticed

	sentAway            pick.Urgency // why the balancer disconnected it; AtHome if it did not
	sentBy              core.Epoch   // epoch of the table that caused that
	needlessDisconnects int          // how often it was disconnected and returned to the same node
	moves               int
}

// addGroup makes a group whose devices connect within a second.
func (f *fleet) addGroup(size int) {
	g := &group{key: core.Key{Bytes: fmt.Append(nil, "key", len(f.groups))}, size: size, addedAt: f.now, wholeAt: f.now}
	if len(f.groups) >= pinnedKeys {
		g.key.Bytes = fmt.Append(nil, "org", f.rnd.Uint32())
	}
	f.groups = append(f.groups, g)
	f.after(time.Second, func() { f.awaitKnown(g) })
	balancers := len(f.balancers)
	for parts := min(size, balancers*(1+(20+size)/(20*balancers))); parts > 0; parts-- {
		d := &batch{group: g, size: size / parts, turn: len(f.groups) + parts}
		size -= d.size
		g.batches = append(g.batches, d)
		f.after(f.randomTime(0, time.Second), func() { f.connect(d) })
	}
}

// addSleeper makes a group with one device that connects for a moment now and then. No census ever counts it.
func (f *fleet) addSleeper() {
	g := &group{key: core.Key{Bytes: fmt.Append(nil, "valve", f.rnd.Uint32())}, size: 1}
	f.sleepers = append(f.sleepers, g)
	f.after(f.randomTime(0, time.Second), func() { f.wake(g) })
}

func (f *fleet) wake(g *group) {
	b := f.someBalancer()
	if !b.serves() || b.disk.manifest == nil {
		f.after(time.Second, func() { f.wake(g) })
		return
	}
	if a, obstacle := pick.Begin(b.devicePool(), &g.key, &pick.Request{}, 0, b.clock()); obstacle == core.NoObstacle {
		pick.Release(&a)
		if ok, _ := f.probe(b, f.node(a.ID)); ok {
			a.Pool.NoteUse(a.Key)
			b.after(learnTime, func() { f.setKnown(b, g) })
		}
	}
	if next := f.randomTime(20*time.Second, 2*time.Minute); time.Duration(f.now)+next < f.end {
		f.after(next, func() { f.wake(g) })
	}
}

// connect tries random balancers until one connects the devices to a node. A gentle history spreads a group
// evenly instead, because each balancer has an equal part of the rate, and maxSplit depends on that.
func (f *fleet) connect(d *batch) {
	b := f.someBalancer()
	if f.gentle {
		b = f.balancers[(d.turn+d.moves)%len(f.balancers)]
	}
	if !b.serves() || !f.dial(b, d) {
		f.after(f.randomTime(500*time.Millisecond, time.Second+f.backOff), func() { f.connect(d) })
	}
}

func (f *fleet) dial(b *balancer, d *batch) bool {
	a, obstacle := pick.Begin(b.devicePool(), &d.group.key, &pick.Request{}, 0, b.clock())
	if obstacle != core.NoObstacle {
		return false
	}
	pick.Release(&a)
	n := f.node(a.ID)
	last := b
	d.via = nil
	if a.Via != nil {
		d.via = f.balancer(a.Via.Member)
		last = d.via
	}
	a.Live.Requests.Add(1)
	if ok, _ := f.probe(last, n); !ok || a.Addr == "" || !last.serves() || !f.connected(b.site, last.site) {
		if d.via == nil {
			a.Live.ConnectFail.Add(1)
		}
		return false
	}
	f.checkArrival(b, d, n)
	isNew := d.node == nil
	flees := a.Why == core.WhyLastResort || a.Node != b.devicePool().Table.Owner(nil, a.Key)
	d.at = b
	d.node = n
	d.live = a.Live
	d.orphaned = false
	d.sentAway = pick.AtHome
	d.group.scattered = d.group.scattered || flees || (isNew && d.group.split())
	a.Live.Conns.Add(int64(d.size))
	n.devices += d.size
	n.leak = min(n.leak, mostMemory/float64(n.devices))
	b.engine.add(d)
	return true
}

// disconnect closes the connections of a batch, and schedules its reconnect.
func (f *fleet) disconnect(d *batch) {
	d.at.engine.remove(d)
	d.live.Conns.Add(-int64(d.size))
	d.node.devices -= d.size
	d.at = nil
	d.group.disconnected = true
	f.after(f.randomTime(time.Millisecond, f.backOff), func() { f.connect(d) })
}

// balancerEnded ends all connections that went through a process.
func (f *fleet) balancerEnded(b *balancer) {
	f.witnessChanged()
	for _, g := range f.groups {
		for _, d := range g.batches {
			if d.at != nil && (d.at == b || d.via == b) {
				f.disconnect(d)
			}
		}
	}
}

// split reports whether the group is on several nodes that work.
func (g *group) split() bool {
	var first *node
	return slices.ContainsFunc(g.batches, func(d *batch) bool {
		if d.at == nil || d.orphaned {
			return false
		}
		if first == nil {
			first = d.node
		}
		return d.node != first
	})
}
