package sim

import (
	"fmt"
	"slices"
	"time"
)

// trouble is a kind of fault. begin injects it, and returns a function that ends it, or nil.
type trouble struct {
	name   string
	weight int
	begin  func(*simulation) func()
}

var troubles = []trouble{
	{"split", 4, (*simulation).split},
	{"one way", 2, (*simulation).oneWay},
	{"cut off", 2, (*simulation).cutOff},
	{"crash", 4, (*simulation).crash},
	{"pause", 3, (*simulation).pause},
	{"node down", 4, (*simulation).nodeDown},
	{"node out of reach", 3, (*simulation).nodeUnreachable},
	{"node back for some", 2, (*simulation).nodePartlyBack},
	{"loss", 2, (*simulation).loseMessages},
	{"store", 4, (*simulation).storeFails},
	{"late write", 2, (*simulation).delayWrite},
	{"operator", 6, (*simulation).operate},
	{"change and revert", 2, (*simulation).changeAndRevert},
	{"clock", 1, (*simulation).setClockAhead},
	{"reload", 2, (*simulation).reload},
}

// startTrouble injects a random fault, which ends soon, later, or together with all others.
func (sim *simulation) startTrouble(troubles []trouble) {
	all := 0
	for _, f := range troubles {
		all += f.weight
	}
	n := sim.rnd.IntN(all)
	i := slices.IndexFunc(troubles, func(f trouble) bool {
		n -= f.weight
		return n < 0
	})
	end := troubles[i].begin(sim)
	if end == nil {
		return
	}
	lasts := sim.end - time.Duration(sim.now)
	switch sim.rnd.IntN(3) {
	case 0:
		lasts = sim.randomTime(0, min(lasts, 10*time.Second))
	case 1:
		lasts = sim.randomTime(0, lasts)
	}
	sim.after(lasts, end)
}

func (sim *simulation) someBalancer() *balancer {
	return sim.balancers[sim.rnd.IntN(len(sim.balancers))]
}

// mostlyLeader returns the balancer that leads, or sometimes another.
func (sim *simulation) mostlyLeader() *balancer {
	b := sim.someBalancer()
	if i := slices.IndexFunc(sim.balancers, func(b *balancer) bool {
		return b.disk.manifest != nil && b.disk.manifest.Epoch.Leader == b.member.Incarnation
	}); i >= 0 && sim.chance(0.7) {
		b = sim.balancers[i]
	}
	return b
}

func (sim *simulation) someNode() *node { return sim.nodes[sim.rnd.IntN(len(sim.nodes))] }

// block cuts connections, and returns a function that restores them.
func (sim *simulation) block(pairs [][2]int) func() {
	sim.allowGroupMoves()
	sim.disrupt()
	for _, p := range pairs {
		sim.cut[p[0]][p[1]]++
	}
	return func() {
		for _, p := range pairs {
			sim.cut[p[0]][p[1]]--
		}
		sim.logf("healed")
		sim.allowGroupMoves()
	}
}

func (sim *simulation) cutAllLinks(balancers []*balancer) (heal func()) {
	var pairs [][2]int
	for _, b := range balancers {
		sim.logf("%s loses all its links", b.id)
		for site := range sim.cut {
			if site != b.site {
				pairs = append(pairs, [2]int{b.site, site}, [2]int{site, b.site})
			}
		}
	}
	return sim.block(pairs)
}

// split partitions the sites into two sides. Nodes and stores may stay reachable from both.
func (sim *simulation) split() func() {
	side := make([]int, len(sim.cut))
	for i := range side {
		side[i] = sim.rnd.IntN(2)
		if i >= len(sim.balancers) && sim.chance(0.5) {
			side[i] = 2
		}
	}
	var pairs [][2]int
	for i := range side {
		for j := range side {
			if side[i] != side[j] && side[i] < 2 && side[j] < 2 {
				pairs = append(pairs, [2]int{i, j})
			}
		}
	}
	sim.logf("split: %v", side)
	return sim.block(pairs)
}

// cutOff isolates a balancer with half of the nodes, for longer than a minority freezes its verdicts.
func (sim *simulation) cutOff() func() {
	b := sim.someBalancer()
	sim.end = max(sim.end, time.Duration(sim.now)+100*time.Second)
	var pairs [][2]int
	for site := range sim.cut {
		if site != b.site && (site < len(sim.balancers) || site%2 == 0) {
			pairs = append(pairs, [2]int{b.site, site}, [2]int{site, b.site})
		}
	}
	sim.logf("%s is cut off", b.id)
	sim.after(sim.end-time.Duration(sim.now), sim.block(pairs))
	return nil
}

func (sim *simulation) oneWay() func() {
	a, b := sim.someBalancer(), sim.someBalancer()
	if a == b {
		return nil
	}
	sim.logf("%s does not reach %s", a.id, b.id)
	return sim.block([][2]int{{a.site, b.site}})
}

func (sim *simulation) crash() func() {
	b := sim.someBalancer()
	if !b.up {
		return nil
	}
	b.end(sim.chance(0.3))
	return func() {
		switch {
		case sim.chance(0.1):
			sim.logf("the disk of %s is lost", b.id)
			b.disk = disk{}
			sim.loseDisk()
			sim.check.excuseChanges(b)
			sim.check.addBalancer(b.id)
			sim.allowGroupMoves()
		case sim.chance(0.1):
			sim.logf("the disk of %s is an old one", b.id)
			b.disk = b.backup.copy()
			sim.loseDisk()
			sim.check.excuseChanges(b)
			sim.check.addBalancer(b.id)
			sim.allowGroupMoves()
		}
		b.boot()
	}
}

// pause suspends a balancer, usually the leader, while the others continue. It resumes with a new configuration.
func (sim *simulation) pause() func() {
	b := sim.mostlyLeader()
	if !b.up || b.paused {
		return nil
	}
	b.pause()
	life := b.life
	b.after(0, func() { sim.changeConfig(b) }) // runs in random order with the rest of its backlog
	if len(sim.stores) == 0 {                  // with a store, a later epoch would fence the write, and the lease would go untested
		for range 2 {
			sim.after(min(sim.randomTime(0, 10*time.Second), sim.end-time.Duration(sim.now)), func() { sim.operate(); sim.reload() })
		}
	}
	return func() {
		if b.life == life && b.up {
			b.resume()
		}
	}
}

// delayWrite pauses the holder of the lease while its proposal is on the way to the store.
func (sim *simulation) delayWrite() func() {
	b := sim.mostlyLeader()
	if !b.up || b.paused || b.lease.Term == 0 {
		return nil
	}
	b.store.delaysWrite = true
	sim.changeConfig(b)
	b.pause()
	life := b.life
	return func() {
		b.store.delaysWrite = false
		if b.life == life && b.up {
			b.resume()
		}
	}
}

// slowFetches makes a balancer get new tables half a second after the others.
func (sim *simulation) slowFetches() func() {
	b := sim.someBalancer()
	sim.logf("the fetches of %s are slow", b.id)
	b.fetchDelay = 500 * time.Millisecond
	return func() { b.fetchDelay = 0 }
}

// fillDisk fills a balancer's disk, usually the leader's, so that it cannot store changes.
func (sim *simulation) fillDisk() func() {
	b := sim.mostlyLeader()
	if b.diskFull {
		return nil
	}
	sim.logf("the disk of %s is full", b.id)
	b.diskFull = true
	return func() {
		sim.logf("the disk of %s has room", b.id)
		b.diskFull = false
	}
}

func (sim *simulation) nodeDown() func() {
	n := sim.someNode()
	if !n.up {
		return nil
	}
	n.up, n.silent = false, sim.chance(0.5)
	sim.logf("%s crashes, silent: %v", n.id, n.silent)
	sim.allowGroupMoves()
	if sim.chance(0.1) {
		return nil // the node never returns
	}
	return func() {
		sim.logf("%s is back", n.id)
		n.up = true
		sim.allowGroupMoves()
	}
}

// nodePartlyBack crashes a node, which then returns but is unreachable for some balancers.
func (sim *simulation) nodePartlyBack() func() {
	n := sim.someNode()
	if !n.up {
		return nil
	}
	sim.logf("%s crashes", n.id)
	n.up = false
	sim.allowGroupMoves()
	sim.after(min(10*time.Second, sim.end-time.Duration(sim.now)), func() {
		sim.logf("%s is back", n.id)
		n.up = true
		sim.allowGroupMoves()
		sim.after(sim.end-time.Duration(sim.now), sim.isolateNode(n))
	})
	return nil
}

// nodeUnreachable keeps some balancers from reaching a node.
func (sim *simulation) nodeUnreachable() func() { return sim.isolateNode(sim.someNode()) }

func (sim *simulation) isolateNode(n *node) func() {
	var pairs [][2]int
	for _, b := range sim.balancers {
		if sim.chance(0.4) {
			sim.logf("%s does not reach %s", b.id, n.id)
			pairs = append(pairs, [2]int{b.site, n.site})
		}
	}
	return sim.block(pairs)
}

func (sim *simulation) loseMessages() func() {
	loss := sim.loss
	slow := sim.extraLatency
	sim.loss, sim.extraLatency = 0.3, sim.randomTime(0, 200*time.Millisecond)
	sim.logf("messages are lost, and late by %v", sim.extraLatency)
	return func() {
		sim.loss = loss
		sim.extraLatency = slow
	}
}

func (sim *simulation) storeFails() func() {
	if len(sim.stores) == 0 {
		return sim.fillDisk()
	}
	s := sim.stores[sim.rnd.IntN(len(sim.stores))]
	switch sim.rnd.IntN(4) {
	case 0:
		sim.logf("the store is down")
		s.down = true
		return func() { sim.logf("the store is up"); s.down = false }
	case 1:
		sim.logf("the store's answers are lost")
		s.lostAnswers = 0.5
		return func() { s.lostAnswers = 0 }
	case 2:
		s.slow = sim.randomTime(0, 3*time.Second)
		sim.logf("the store is slow by %v", s.slow)
		return func() { s.slow = 0 }
	}
	return s.backup()
}

// pinnedKeys is how many keys operators may pin.
const pinnedKeys = 3

// operate makes an operator's change on a random balancer. At most two nodes are drained, and at most two added.
func (sim *simulation) operate() func() {
	b := sim.someBalancer()
	pool := sim.pools()[sim.rnd.IntN(len(sim.pools()))]
	switch sim.rnd.IntN(4) {
	case 0, 1:
		n := sim.nodes[sim.rnd.IntN(2)]
		sim.drainNode(b, pool, n.id, sim.chance(0.6))
	case 2:
		n := sim.nodes[len(sim.nodes)-1-sim.rnd.IntN(2)]
		sim.check.allowMove(pool)
		sim.addNode(b, pool, n.id, sim.chance(0.6))
	case 3:
		sim.pinKey(b, pool, fmt.Sprint("key", sim.rnd.IntN(pinnedKeys)), sim.nodes[2].id, sim.chance(0.6))
	}
	return nil
}

// reload gives one balancer another configuration.
func (sim *simulation) reload() func() {
	if b := sim.someBalancer(); b.up && !b.paused {
		sim.changeConfig(b)
	}
	return nil
}

// changeConfig changes which nodes a balancer's configuration lists.
func (sim *simulation) changeConfig(b *balancer) {
	if !b.ready {
		return
	}
	id := sim.nodes[len(sim.nodes)-3].id
	if i := slices.Index(b.listed, id); i >= 0 {
		b.listed = slices.Delete(slices.Clone(b.listed), i, i+1)
	} else {
		b.listed = append(slices.Clone(b.listed), id)
	}
	sim.logf("%s is configured with %v", b.id, b.listed)
	sim.check.allowMove(devices)
	sim.check.allowMove(functions)
	sim.allowGroupMoves()
	sim.excuseNode(id, true)
	b.configure()
}
