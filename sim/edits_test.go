package sim

import (
	"maps"
	"slices"
	"time"

	"roost/internal/core"
	"roost/internal/plan/control"
)

// editLog is what operators asked for, by what it is about. Of two records about one thing the later one wins.
type editLog map[string]editRecord

// editRecord is about one node or key.
type editRecord struct {
	stamp core.Stamp
	set   bool // false: it was taken back
	apply func(*core.PoolEdits)
	pool  core.PoolID
}

func isLater(a, b core.Stamp) bool {
	if a.Wall != b.Wall {
		return a.Wall > b.Wall
	}
	if a.Count != b.Count {
		return a.Count > b.Count
	}
	return a.By > b.By
}

func (l editLog) copy() editLog { return maps.Clone(l) }

// edits returns what the log comes to.
func (l editLog) edits() *core.Edits {
	e := &core.Edits{Rev: uint64(len(l)), Pools: map[core.PoolID]core.PoolEdits{}}
	for _, name := range slices.Sorted(maps.Keys(l)) {
		r := l[name]
		e.Rev += r.stamp.Count
		if r.set {
			p := e.Pools[r.pool]
			r.apply(&p)
			e.Pools[r.pool] = p
		}
	}
	return e
}

// mergeEdits takes the records of another log that are later.
func (b *balancer) mergeEdits(other editLog) {
	if b.diskFull {
		return // it takes them when it has room
	}
	changed := false
	for name, r := range other {
		if have, ok := b.disk.edits[name]; !ok || isLater(r.stamp, have.stamp) {
			b.disk.edits[name], changed = r, true
		}
	}
	if changed {
		b.step(control.Edited{Edits: b.disk.edits.edits()})
		b.broadcast(b.disk.edits.copy())
	}
}

// edit is an operator's change at this balancer.
func (b *balancer) edit(name string, r editRecord) {
	sim := b.sim
	if !b.up || b.paused || !b.ready || b.diskFull {
		return
	}
	r.stamp = core.Stamp{Wall: uint64(b.clock()), By: b.id}
	for _, o := range b.disk.edits {
		if o.stamp.Wall >= r.stamp.Wall {
			r.stamp.Wall = o.stamp.Wall + 1
		}
	}
	sim.logf("an operator at %s: %s %v", b.id, name, r.set)
	sim.allowGroupMoves()
	if b.store == nil {
		b.disk.edits[name] = r
		b.step(control.Edited{Edits: b.disk.edits.edits()})
		b.broadcast(b.disk.edits.copy())
		return
	}
	s, next, rev, took := b.store, b.disk.edits.copy(), b.rev, false
	next[name] = r
	b.callStore(func() {
		if s.rev == rev {
			s.rev, s.edits, took = rev+1, next.copy(), true
		}
	}, func(ok bool) {
		if ok && took && b.rev == rev {
			b.rev, b.disk.edits = rev+1, next
			b.step(control.Edited{Edits: next.edits()})
		}
	})
}

// drainNode drains a node, or ends that.
func (sim *simulation) drainNode(b *balancer, pool core.PoolID, id core.NodeID, set bool) {
	sim.excuseNode(id, false)
	b.edit("drain "+string(pool)+" "+string(id), editRecord{pool: pool, set: set, apply: func(e *core.PoolEdits) {
		e.Holds = put(e.Holds, id, core.Hold{Kind: core.Draining, Cause: "operator"})
	}})
}

// addNode lists a node by the API, or takes that back.
func (sim *simulation) addNode(b *balancer, pool core.PoolID, id core.NodeID, set bool) {
	sim.excuseNode(id, true)
	b.edit("add "+string(pool)+" "+string(id), editRecord{pool: pool, set: set, apply: func(e *core.PoolEdits) {
		e.Nodes = append(e.Nodes, listed(id))
	}})
}

// pinKey places a key by hand, or takes that back.
func (sim *simulation) pinKey(b *balancer, pool core.PoolID, key string, id core.NodeID, set bool) {
	sim.excusePin(key)
	b.edit("pin "+string(pool)+" "+key, editRecord{pool: pool, set: set, apply: func(e *core.PoolEdits) {
		e.Pins = append(e.Pins, core.PinIntent{Key: key, Nodes: []core.NodeID{id}})
	}})
}

func put[V any](m map[core.NodeID]V, id core.NodeID, v V) map[core.NodeID]V {
	if m == nil {
		m = map[core.NodeID]V{}
	}
	m[id] = v
	return m
}

func listed(id core.NodeID) core.Node {
	return core.Node{ID: id, Addr: string(id) + ":80", Weight: core.WeightOne}
}

const (
	functions = core.PoolID("functions") // any node may take any key
	devices   = core.PoolID("devices")   // a key has one owner
)

func (sim *simulation) pools() []core.PoolID {
	if sim.fleet != nil {
		return []core.PoolID{devices}
	}
	return []core.PoolID{devices, functions}
}

// configuration returns the configuration that flags would give.
func configuration(nodes []core.NodeID, version uint64) *core.Config {
	c := &core.Config{Cluster: "town", Digest: core.Digest{byte(version), byte(version >> 8)}}
	for _, id := range []core.PoolID{functions, devices} {
		p := core.Pool{ID: id, Health: core.HealthSettings{Kind: core.HealthTCP, Interval: 1500 * time.Millisecond, Timeout: time.Second, Rise: 2, Fall: 3,
			SlowStart: 10 * time.Second, Burst: 5, Eject: time.Second}}
		p.Settings.MaxTries = 3
		p.Intent.Policy = core.Policy{Homes: 3, WalkFloor: core.DefaultWalkFloor}
		if id == devices {
			p.Intent.Policy.Homes, p.Intent.Policy.Owner = 1, core.Available
		}
		for _, n := range nodes {
			node := listed(n)
			node.Sources = []core.Source{{Kind: "flag"}}
			p.Intent.Nodes = append(p.Intent.Nodes, node)
		}
		c.Pools = append(c.Pools, p)
	}
	return c
}
