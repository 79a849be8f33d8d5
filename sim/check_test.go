package sim

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"roost/internal/core"
	"roost/internal/core/mono"
	"roost/internal/plan/control"
	"roost/internal/store"
)

// checker checks the invariants during a run, and the final state after all faults have ended.
type checker struct {
	sim          *simulation
	failure      string
	started      bool                    // the cluster had time to form
	quiet        bool                    // no further activity is allowed
	allowed      map[core.PoolID]float64 // share of the key space that requested changes may move
	settled      time.Duration
	storesDiffer bool                  // a balancer logged that there are two stores
	tables       map[core.Epoch]string // table digests of each epoch
	records      map[core.MemberID]*record

	changes        map[subject][]changeRecord
	wrongClocks    int  // balancers whose edits have yet to be mended
	storeRestored  bool // a balancer may since have acknowledged a change on top of lost ones
	lackedByLender map[nodeKey]bool
	misdated       map[core.Stamp]bool // drains that were written or read with a wrong clock
}

// record is the checker's state for one balancer.
type record struct {
	epoch        core.Epoch // of its last manifest in this life
	tables       map[core.PoolID]*core.Table
	moved        map[core.PoolID]float64
	offeredAt    mono.Time  // see noteOffer
	offeredTerm  uint64     // a held manifest is installed in a later step, and its successor may follow in the same one
	alone        bool       // it started without state, so moves do not count while it uses its own tables
	wronglyDead  wrongSince // reachable nodes that it considers dead
	wronglyAlive wrongSince // unreachable nodes that it considers alive
}

func newChecker(sim *simulation) checker {
	return checker{sim: sim, allowed: map[core.PoolID]float64{}, tables: map[core.Epoch]string{}, records: map[core.MemberID]*record{},
		changes: map[subject][]changeRecord{}, lackedByLender: map[nodeKey]bool{}, misdated: map[core.Stamp]bool{}}
}

func (c *checker) fail(format string, args ...any) {
	if c.failure == "" {
		c.failure = fmt.Sprintf(format, args...)
		c.sim.logf("FAILURE: %s", c.failure)
	}
}

// addBalancer prepares the record of a balancer, or of one that lost its disk.
func (c *checker) addBalancer(id core.MemberID) {
	c.records[id] = &record{moved: map[core.PoolID]float64{}, tables: map[core.PoolID]*core.Table{}}
}

func (c *checker) resetBalancer(b *balancer) {
	r := c.records[b.id]
	r.epoch = core.Epoch{}
	r.wronglyDead = wrongSince{}
	r.wronglyAlive = wrongSince{}
	r.offeredAt = 0
	r.offeredTerm = 0
	r.alone = b.disk.manifest == nil
	if !r.alone {
		r.epoch = b.disk.manifest.Epoch
	}
}

// notAtRest records an activity, which is a failure once the cluster must be idle.
func (c *checker) notAtRest(b *balancer, does string, what any) {
	if c.quiet {
		c.fail("%s %s after the cluster should have become idle: %v", b.id, does, what)
	}
}

// errorLogged fails for an error that a balancer logs, unless the injected faults explain it.
func (c *checker) errorLogged(b *balancer, message, text string) {
	if strings.HasPrefix(message, "balancers of one cluster must share one store") && len(c.sim.stores) > 1 {
		c.storesDiffer = true
		return
	}
	for _, known := range []string{"no node of the pool is healthy", "this balancer has neither a majority nor the lease"} {
		if strings.HasPrefix(message, known) {
			return
		}
	}
	c.fail("%s logged an unexpected error: %s", b.id, text)
}

// checkManifest checks a manifest that a balancer installs.
func (c *checker) checkManifest(b *balancer, e control.Event, k control.Keep) {
	r := c.records[b.id]
	m := k.Manifest
	if m.Epoch.Compare(r.epoch) <= 0 {
		c.fail("%s installs epoch %s after %s, want a later one", b.id, m.Epoch, r.epoch)
	}
	var text string
	for _, id := range slices.Sorted(maps.Keys(m.Tables)) {
		text += string(id) + m.Tables[id].String()
	}
	if was, ok := c.tables[m.Epoch]; ok && was != text {
		c.fail("two different manifests have the epoch %s", m.Epoch)
	}
	c.tables[m.Epoch] = text
	_, offered := e.(control.ManifestReceived) // the predecessor of a received manifest is unknown here
	if m.Epoch.Leader == b.member.Incarnation && !offered && b.store == nil && b.disk.manifest != nil && m.Epoch.Term > max(b.disk.manifest.Epoch.Term, r.offeredTerm) {
		voters := b.disk.manifest.Voters
		reachable := 0
		for _, id := range voters {
			if id == b.id || slices.Contains(b.members, id) || b.mayCastVoteOf(id) {
				reachable++
			}
		}
		if 2*reachable < len(voters) {
			c.fail("%s raises the term to %d while it reaches %d of the voters %v, want at least half", b.id, m.Epoch.Term, reachable, voters)
		}
	}
	r.epoch = m.Epoch
	r.offeredAt = 0
	c.notAtRest(b, "has a new manifest", m.Epoch)
}

// checkWrite checks a write that a store accepts.
func (c *checker) checkWrite(s *sharedStore, by store.Lease, m *core.Manifest) {
	if m.Epoch.Term < s.maxWritten {
		c.fail("the store accepted a write of term %d after one of the later term %d", m.Epoch.Term, s.maxWritten)
	}
	if by != s.lease {
		c.fail("the store accepted a write under the expired lease of term %d; the current term is %d", by.Term, s.lease.Term)
	}
	s.maxWritten = m.Epoch.Term
}

// checkSnapshot checks a snapshot before it is in use.
func (c *checker) checkSnapshot(b *balancer, e control.Event, s *core.Snapshot) {
	if c.quiet {
		c.fail("%s publishes a snapshot on %T after the cluster should have become idle", b.id, e)
	}
	switch e.(type) {
	case control.Configured, control.ConfiguredAndListed, control.Edited, control.Listed:
	default:
		if b.snap != nil && slices.EqualFunc(b.snap.Pools, s.Pools, func(p, q core.PoolView) bool {
			return p.Table == q.Table && p.Liveness == q.Liveness && p.Pace == q.Pace && p.Minority == q.Minority &&
				p.AwaitsMajority == q.AwaitsMajority && p.RecentlyUp == q.RecentlyUp && p.Rival == q.Rival && p.Tentative == q.Tentative &&
				slices.Equal(p.Nodes, q.Nodes)
		}) {
			c.fail("%s publishes an unchanged snapshot on %T", b.id, e)
		}
	}
	r := c.records[b.id]
	alone := r.alone
	for i := range s.Pools {
		p := &s.Pools[i]
		r.alone = r.alone && (p.Table.Epoch.IsZero() || p.Table.Epoch.Leader == b.member.Incarnation)
		for j := range p.Nodes {
			if n := &p.Nodes[j]; n.EffectiveWeight > 0 && n.Addr == "" {
				c.fail("%s would send requests to %s, whose address it does not know", b.id, n.ID)
			}
		}
		c.checkDeadlines(b, p)
		was := r.tables[p.ID]
		if was != nil && was != p.Table && c.started && !alone && c.sim.fleet == nil { // a fleet counts moves of groups instead
			r.moved[p.ID] += c.movedShare(was, p.Table)
			if r.moved[p.ID] > c.allowed[p.ID] {
				c.fail("%s moved %.2f of the keys of %s between live nodes, want at most %.2f for the requested changes", b.id, r.moved[p.ID], p.ID, c.allowed[p.ID])
			}
		}
		r.tables[p.ID] = p.Table
		if b.snap != nil && i < len(b.snap.Pools) && b.snap.Pools[i].ID == p.ID { // announced pools come and go
			c.checkDeaths(b, &b.snap.Pools[i], p)
			c.checkAddresses(b, &b.snap.Pools[i], p)
		}
		c.sim.addToDigest(uint64(b.site), uint64(p.Table.Digest[0]), p.Liveness.Rev, p.EffectiveWeight)
	}
}

// allowMove allows the keys of one added or removed node to move. On one balancer they may move three times:
// with the table of its side of a partition, back when the partition heals, and with the other side's change.
func (c *checker) allowMove(pool core.PoolID) {
	c.allowed[pool] += 3 * (1/float64(len(c.sim.nodes)-3) + 0.05)
}

// checkStep checks that a balancer routes with the tables of its current manifest.
func (c *checker) checkStep(b *balancer) {
	m := b.disk.manifest
	if m == nil || b.snap == nil {
		return
	}
	for i := range b.snap.Pools {
		p := &b.snap.Pools[i]
		buildsItsOwn := p.Table.Sharded || b.awaitsFirstTable(p)
		if p.Table.Digest != m.Tables[p.ID] && !buildsItsOwn {
			c.fail("%s routes pool %s with table %s, want %s from its manifest", b.id, p.ID, p.Table.Digest, m.Tables[p.ID])
		}
	}
}

// awaitsFirstTable reports whether an announced service uses a local table, because the leader has not built one yet.
func (b *balancer) awaitsFirstTable(p *core.PoolView) bool {
	_, inForce := b.disk.manifest.Tables[p.ID]
	return !inForce && !slices.Contains(b.sim.pools(), p.ID)
}

// movedShare returns the share of the key space whose first home changed although the old home is still listed.
func (c *checker) movedShare(a, b *core.Table) float64 {
	n := 0
	bits := max(a.SlotBits, b.SlotBits)
	left := map[core.NodeID]bool{}
	for _, o := range c.sim.balancers {
		for _, id := range o.listed {
			left[id] = true
		}
	}
	for slot := range uint32(1) << bits {
		x, y := a.Row(slot >> (bits - a.SlotBits))[0], b.Row(slot >> (bits - b.SlotBits))[0]
		if x != core.NoNode && left[a.Roster[x].ID] && (y == core.NoNode || a.Roster[x].ID != b.Roster[y].ID) {
			n++
		}
	}
	return float64(n) / float64(int(1)<<bits)
}

// checkDeaths checks that nodes that die or return move only their own keys.
func (c *checker) checkDeaths(b *balancer, was, is *core.PoolView) {
	if was.Table != is.Table || was.Liveness == is.Liveness {
		return
	}
	var x, y [core.MaxHomes]core.NodeRef
	for i := range uint64(16) {
		k := core.KeyHash(i << 60)
		old := is.Table.Homes(was.Liveness, k, x[:0])
		now := is.Table.Homes(is.Liveness, k, y[:0])
		if len(old) > 0 && len(now) > 0 && old[0] != now[0] && !is.Liveness.IsDead(old[0]) && !was.Liveness.IsDead(now[0]) {
			c.fail("%s moved a key from %s to %s, although only other nodes died or recovered", b.id, is.Nodes[old[0]].ID, is.Nodes[now[0]].ID)
		}
	}
}

const (
	// maxWronglyDead is how long a balancer may consider a node dead while it or a connected peer reaches the node.
	maxWronglyDead = 35 * time.Second
	// maxWronglyAlive is how long a balancer may consider a node alive while neither it nor a connected peer reaches it.
	maxWronglyAlive = 20 * time.Second
)

// checkVerdicts checks which nodes each balancer considers dead.
func (c *checker) checkVerdicts() {
	sim := c.sim
	for _, b := range sim.balancers {
		if !b.up || b.paused || b.snap == nil {
			c.records[b.id].wronglyDead = wrongSince{}
			c.records[b.id].wronglyAlive = wrongSince{}
			continue
		}
		for i := range b.snap.Pools {
			p := &b.snap.Pools[i]
			for ref := range p.Nodes {
				if key := (nodeKey{p.ID, p.Nodes[ref].ID}); p.Nodes[ref].AdminState != core.AdminDown && p.Table.Roster[ref].Weight > 0 {
					c.checkVerdict(b, key, p.Liveness.IsDead(core.NodeRef(ref)))
				} else {
					delete(c.records[b.id].wronglyDead, key)
					delete(c.records[b.id].wronglyAlive, key)
				}
			}
		}
	}
	if sim.troubleEnded > 0 && c.settled == 0 && c.allAgree(false) {
		c.settled = sim.now.Sub(sim.troubleEnded)
	}
}

// wrongSince records, for each node, since when a balancer's verdict has been wrong.
type wrongSince map[nodeKey]mono.Time

func (e wrongSince) update(key nodeKey, now mono.Time, wrong bool) time.Duration {
	if _, known := e[key]; !known || !wrong {
		e[key] = now
	}
	return now.Sub(e[key])
}

// checkVerdict fails if a balancer has been wrong about a node for too long.
func (c *checker) checkVerdict(b *balancer, key nodeKey, dead bool) {
	sim, n := c.sim, c.sim.node(key.node)
	sure, maybe := false, false // whether b or a peer that reports to it reaches the node
	for _, o := range sim.balancers {
		if ok, _ := sim.probe(o, n); !ok || !o.up || o.store != b.store || (o != b && !slices.Contains(b.members, o.id)) {
			continue
		}
		maybe = true
		sure = sure || (o.ready && !o.paused && sim.connected(b.site, o.site))
	}
	r := c.records[b.id]
	if since := r.wronglyDead.update(key, sim.now, dead && sure); since > maxWronglyDead {
		c.fail("%s has considered the reachable node %v dead for %v, want at most %v", b.id, key, since, maxWronglyDead)
	}
	bound := maxWronglyAlive
	if key.pool == devices {
		bound += time.Minute // a minority is frozen that long
	}
	keepsRooms := n.full || (key.pool == devices && b.snap.Pool(devices).ActiveNodes == 0) // no other node could take them
	if since := r.wronglyAlive.update(key, sim.now, !dead && !maybe && !keepsRooms); since > bound {
		c.fail("%s has considered the unreachable node %v alive for %v, want at most %v", b.id, key, since, bound)
	}
}

// allAgree reports whether all balancers agree and have applied all changes. If must is set, a difference is a failure.
func (c *checker) allAgree(must bool) bool {
	sim := c.sim
	fail := func(format string, args ...any) bool {
		if must {
			c.fail("after all faults: "+format, args...)
		}
		return false
	}
	if len(sim.stores) > 1 && len(sim.balancers) > 1 && !c.storesDiffer {
		return fail("no balancer logged that the cluster uses two different stores")
	}
	for _, b := range sim.balancers {
		first := sim.balancers[0]
		if len(sim.stores) > 1 {
			first = sim.balancers[b.site%len(sim.stores)]
		}
		want := c.wantedTables(first)
		if !b.up || b.paused || b.snap == nil || b.disk.manifest == nil {
			return fail("%s is not running with a snapshot and a manifest", b.id)
		}
		if b.disk.manifest.Epoch != first.disk.manifest.Epoch {
			return fail("%s is at epoch %s and %s at %s, want the same", first.id, first.disk.manifest.Epoch, b.id, b.disk.manifest.Epoch)
		}
		if b.store != nil && (b.store.manifest == nil || b.store.manifest.Epoch != b.disk.manifest.Epoch) {
			return fail("the store does not have the balancers' epoch %s", b.disk.manifest.Epoch)
		}
		for i := range b.snap.Pools {
			p := &b.snap.Pools[i]
			if p.Table.Digest != b.disk.manifest.Tables[p.ID] {
				return fail("%s does not route pool %s with the table of its manifest", b.id, p.ID)
			}
			if got := describeTable(p.Table); got != want[p.ID] {
				return fail("the table of %s has %s, want %s", p.ID, got, want[p.ID])
			}
			for ref := range p.Nodes {
				if p.Table.Roster[ref].Weight > 0 && p.Nodes[ref].Addr == "" {
					return fail("%s does not know the address of %s", b.id, p.Nodes[ref].ID)
				}
				if n := &p.Nodes[ref]; n.AdminState != core.AdminDown && p.Liveness.IsDead(core.NodeRef(ref)) == sim.node(n.ID).up {
					return fail("%s has IsDead = %v for node %s of %s, want %v", b.id, p.Liveness.IsDead(core.NodeRef(ref)), n.ID, p.ID, !sim.node(n.ID).up)
				}
			}
		}
	}
	return true
}

// wantedTables describes the expected nodes and pins of each table: those from any balancer's configuration,
// and those from operators' edits.
func (c *checker) wantedTables(by *balancer) map[core.PoolID]string {
	edits := by.ledger.Edits()
	want := map[core.PoolID]string{}
	for _, id := range c.sim.pools() {
		e := edits.Pools[id]
		nodes := map[string]bool{}
		for _, b := range c.sim.balancers {
			for _, n := range b.listed {
				nodes[string(n)] = true
			}
		}
		for _, n := range e.Nodes {
			nodes[string(n.ID)] = true
		}
		for n := range e.Holds {
			if nodes[string(n)] {
				delete(nodes, string(n))
				nodes[string(n)+" closed"] = true
			}
		}
		want[id] = fmt.Sprint(slices.Sorted(maps.Keys(nodes)), len(e.Pins), " pins")
	}
	return want
}

// describeTable returns which nodes and pins a table has.
func describeTable(t *core.Table) string {
	var nodes []string
	for _, n := range t.Roster {
		switch {
		case n.Weight > 0 && n.Closed:
			nodes = append(nodes, string(n.ID)+" closed")
		case n.Weight > 0:
			nodes = append(nodes, string(n.ID))
		}
	}
	slices.Sort(nodes)
	pins := 0
	for _, p := range t.Pages {
		for _, ex := range p.Exceptions {
			if ex.Cause != core.MovedGroup {
				pins++
			}
		}
	}
	return fmt.Sprint(nodes, pins, " pins")
}

// maxMoved returns the largest share of the key space that any balancer moved between live nodes.
func (c *checker) maxMoved() (most float64) {
	for _, r := range c.records {
		for _, m := range r.moved {
			most = max(most, m)
		}
	}
	return most
}
