package sim

import (
	"cmp"
	"slices"
	"time"

	"roost/internal/core"
	"roost/internal/plan/control"
	"roost/internal/traffic/engine/conncount"
	"roost/internal/traffic/pick"
)

const (
	searchEvery = 200 * time.Millisecond // as package engine does
	countEvery  = 500 * time.Millisecond // as control.Loop does
)

// engine models how package engine handles long connections. Packages pick and conncount make the decisions.
type engine struct {
	*balancer
	batches  []*batch // in the order of their keys' hashes
	searched *core.Snapshot
	stale    int // censuses that are still needed, even without further changes
	counts   []core.Census
	strays   bool
}

func (b *balancer) startEngine() {
	e := &engine{balancer: b}
	b.engine = e
	b.every(searchEvery, 0, e.search)
	b.every(countEvery, 0, e.count)
}

func (b *balancer) serves() bool { return b.up && !b.paused && b.snap != nil }

// devicePool returns the only pool of a history with a fleet.
func (b *balancer) devicePool() *core.PoolView { return &b.snap.Pools[0] }

func (e *engine) add(d *batch) {
	at, _ := slices.BinarySearchFunc(e.batches, d, func(a, b *batch) int { return cmp.Compare(a.group.key.Hash, b.group.key.Hash) })
	e.batches = slices.Insert(e.batches, at, d)
	e.stale = 2
}

func (e *engine) remove(d *batch) {
	e.batches = slices.DeleteFunc(e.batches, func(o *batch) bool { return o == d })
	e.stale = 2
}

// refOf returns NoNode if the snapshot lacks the node of a batch.
func (e *engine) refOf(d *batch) core.NodeRef {
	nodes := e.devicePool().Nodes
	for ref := range nodes {
		if nodes[ref].Live == d.live {
			return core.NodeRef(ref)
		}
	}
	return core.NoNode
}

// search closes broken connections, and disconnects strays.
func (e *engine) search() {
	if e.searched != e.snap {
		e.searched = e.snap
		e.stale = max(e.stale, 1)
	}
	var ended []*batch
	for _, d := range e.batches {
		if e.broken(d) {
			ended = append(ended, d)
			continue
		}
		if e.stale == 0 && !e.strays {
			continue
		}
		owner, urgency := pick.Stray(e.devicePool(), d.group.key.Hash, e.refOf(d))
		if urgency == pick.MoveNow || (urgency == pick.MovePaced && e.mayMove(d, owner)) {
			d.sentAway, d.sentBy = urgency, e.devicePool().Table.Epoch
			ended = append(ended, d)
		}
	}
	for _, d := range ended {
		e.sim.fleet.disconnect(d)
	}
}

// broken reports whether the node's machine has reset the connections, or control has given them up.
func (e *engine) broken(d *batch) bool {
	d.orphaned = d.orphaned || !d.node.up
	if d.orphaned {
		if ok, refused := e.sim.probe(cmp.Or(d.via, d.at), d.node); ok || refused {
			return true
		}
	}
	return d.live.IsLost()
}

// mayMove reports whether this balancer's part of the move rate admits the batch, and if so reserves it.
func (e *engine) mayMove(d *batch, to core.NodeRef) bool {
	p := e.devicePool()
	now := e.clock()
	next := &p.Nodes[to].Live.NextMove
	gap := time.Second / time.Duration(p.Pace.Rate)
	if burst := gap * time.Duration(p.Settings.Moves.Rate) / 2; next.Load().Add(-burst) > now {
		return false
	}
	next.Store(max(next.Load(), now).Add(gap * time.Duration(d.size)))
	return true
}

// count gives control the census.
func (e *engine) count() {
	if e.stale > 0 {
		e.stale--
		e.counts = e.census()
		e.strays = len(e.counts) > 0 && e.counts[0].Strays > 0
	}
	e.step(control.Counted{Pools: e.counts})
}

func (e *engine) census() []core.Census {
	if len(e.batches) == 0 {
		return nil
	}
	var last core.Census
	if len(e.counts) > 0 {
		last = e.counts[0]
	}
	counter := conncount.Begin(e.devicePool().Table, last)
	for _, d := range e.batches {
		_, urgency := pick.Stray(e.devicePool(), d.group.key.Hash, e.refOf(d))
		counter.AddNode(d.node.id, d.size)
		for range d.size {
			counter.Add(d.group.key.Hash, urgency != pick.AtHome)
		}
	}
	return []core.Census{counter.End()}
}
