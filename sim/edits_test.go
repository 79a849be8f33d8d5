package sim

import (
	"errors"
	"log/slog"
	"time"

	"roost/internal/core"
	"roost/internal/plan/control"
	"roost/internal/plan/edits/intent"
	"roost/internal/plan/edits/ledger"
	"roost/internal/store"
)

// Operators' changes and peers' edits take the production path through package ledger. Its calls to the
// store take no time here, but can fail, also after they have taken effect.

var errStoreDown = errors.New("the store does not respond")

// editStore is a balancer's own store, or its connection to the shared one together with the local copy.
type editStore struct {
	*balancer
	opening bool // the copy may stand in for the shared store
}

func (s *editStore) reachable() bool {
	return !s.store.down && s.sim.connected(s.site, s.store.site) && s.store.slow < storeTimeout
}

func (s *editStore) Load() (*core.Edits, error) {
	switch {
	case s.store == nil:
	case s.reachable():
		s.Copy(s.store.edits)
	case !s.opening:
		return nil, errStoreDown
	}
	return s.disk.edits, nil
}

func (s *editStore) Revision() (uint64, error) {
	if !s.reachable() {
		return 0, errStoreDown
	}
	return s.store.edits.Rev, nil
}

func (s *editStore) Copy(e *core.Edits) { s.disk.edits = e }

func (s *editStore) Save(before, after *core.Edits) error {
	switch {
	case s.store == nil && s.diskFull:
		return store.Full
	case s.store == nil:
	case !s.reachable():
		return errStoreDown
	case s.store.edits.Rev != before.Rev:
		return store.Conflict
	default:
		s.store.edits = after
		if s.sim.chance(s.store.lostAnswers) {
			return errStoreDown
		}
	}
	s.disk.edits = after
	return nil
}

// openLedger loads the edits of a new process, and puts them into effect.
func (b *balancer) openLedger() {
	if b.disk.edits == nil {
		b.disk.edits = &core.Edits{}
	}
	s := &editStore{balancer: b, opening: true}
	var err error
	b.ledger, err = ledger.Open(ledger.Options{Store: s, Shared: b.store != nil, Self: b.id, Now: b.timeOfDay, Log: slog.New(slog.DiscardHandler),
		Writable: func() bool { return true },
		Apply: func(e *core.Edits) error {
			b.edits = e
			b.sim.check.noteDrains(b)
			b.step(control.Edited{Edits: e})
			return nil
		}})
	s.opening = false
	if err == nil {
		err = b.ledger.Start()
	}
	if err != nil {
		b.sim.check.fail("%s cannot load its edits: %v", b.id, err)
	}
}

// change makes an operator's change on this balancer. The change sets or clears a subject.
func (b *balancer) change(c core.Change, about subject, set bool) {
	if !b.up || b.paused || !b.ready {
		return
	}
	b.sim.allowGroupMoves()
	_, _, err := b.ledger.Change(c, func(e *core.Edits) (*core.Edits, error) {
		cfg, listed := b.world.ClusterConfig()
		return intent.Apply(cfg, e, listed, c)
	})
	b.sim.logf("an operator at %s: %v %t: %v", b.id, about, set, err)
	b.sim.check.recordChange(b, about, set, err)
}

// drainNode drains or undrains a node.
func (sim *simulation) drainNode(b *balancer, pool core.PoolID, id core.NodeID, set bool) {
	sim.excuseNode(id, false)
	var c core.Change = core.LiftHold{Pool: pool, Node: id}
	if set {
		since := core.Stamp{Wall: uint64(b.timeOfDay().UnixNano())}
		sim.check.misdated[since] = b.clockError != 0
		c = core.SetHold{Pool: pool, Node: id, Hold: core.Hold{Kind: core.Draining, Since: since, Deadline: drainDeadline}, Force: true}
	}
	b.change(c, subject{"drain", pool, string(id)}, set)
}

// addNode adds or removes a node through the API.
func (sim *simulation) addNode(b *balancer, pool core.PoolID, id core.NodeID, set bool) {
	sim.excuseNode(id, true)
	var c core.Change = core.RemoveNode{Pool: pool, Node: id}
	if set {
		c = core.AddNode{Pool: pool, Node: listed(id)}
	}
	b.change(c, subject{"add", pool, string(id)}, set)
}

// pinKey pins or unpins a key.
func (sim *simulation) pinKey(b *balancer, pool core.PoolID, key string, id core.NodeID, set bool) {
	sim.excusePin(key)
	var c core.Change = core.RemovePin{Pool: pool, Key: key}
	if set {
		c = core.SetPin{Pool: pool, Pin: core.PinIntent{Key: key, Nodes: []core.NodeID{id}}}
	}
	b.change(c, subject{"pin", pool, key}, set)
}

// changeAndRevert drains a node through one balancer and undrains it through another, or the reverse,
// before the first change can have arrived there.
func (sim *simulation) changeAndRevert() func() {
	pool, id, set := sim.pools()[0], sim.nodes[0].id, sim.chance(0.5)
	sim.drainNode(sim.someBalancer(), pool, id, set)
	sim.drainNode(sim.someBalancer(), pool, id, !set)
	return nil
}

// setClockAhead makes the others reject a balancer's edits, until its operator corrects the clock and
// mends them.
func (sim *simulation) setClockAhead() func() {
	b := sim.mostlyLeader()
	if b.store != nil || b.clockWasWrong {
		return nil
	}
	correct := b.stepClock(time.Hour)
	id := sim.nodes[len(sim.nodes)-1].id
	for _, pool := range sim.pools() {
		sim.check.allowMove(pool)
		sim.check.allowMove(pool) // the table has the node only while this balancer leads
		sim.addNode(b, pool, id, true)
	}
	return correct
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
			p.Intent.Policy.Homes = 1
			p.Intent.Policy.Owner = core.Available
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
