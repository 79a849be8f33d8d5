package sim

import (
	"slices"
	"testing"
	"time"

	"roost/internal/core"
	"roost/internal/plan/control"
)

// TestReplacements plays a third of the seeds, because its histories are long.
func TestReplacements(t *testing.T) { testSeeds(t, RunReplacements, (seedCount()+2)/3) }

// RunReplacements plays a history in which machines are replaced, renamed, restarted and removed. Stopped machines then return with
// their old state on the far side of a partition.
func RunReplacements(seed uint64, transcript bool) Result {
	return playHistory(seed, transcript, func(sim *simulation) { (&machines{simulation: sim}).run() })
}

const (
	maxMachines = 16
	// joinTime is how long a new balancer needs to become ready and be admitted.
	joinTime = 6 * time.Second
	// regroupTime covers a lease that expires, and a lost message that the next comparison of topics repairs.
	regroupTime = 15 * time.Second
)

// machines manages a cluster whose members change.
type machines struct {
	*simulation
	unused  []*balancer
	stopped []*balancer // they still have their disks
}

// form starts a cluster of the given size.
func (m *machines) form(size func() int) {
	m.strict = true
	m.setUp(maxMachines, 6, false, false)
	if m.chance(0.3) {
		m.addStore(len(m.cut) - 1)
		for _, b := range m.balancers {
			b.store = m.stores[0]
		}
	}
	m.unused = slices.Clone(m.balancers)
	m.rnd.Shuffle(len(m.unused), func(i, j int) { m.unused[i], m.unused[j] = m.unused[j], m.unused[i] })
	m.start(size())
	m.checkWorking()
	m.check.started = true
}

func (m *machines) run() {
	m.form(func() int { return 2 + m.rnd.IntN(4) })
	changes := []func(){m.replace, m.replace, m.replace, m.rename, m.restart, m.restartAll, m.scaleIn}
	for range 1 + m.rnd.IntN(3) {
		changes[m.rnd.IntN(len(changes))]()
		m.checkWorking()
	}
	m.returnBehindPartition()
	m.checkWorking()
}

// running returns the balancers that are up, in random order.
func (m *machines) running() []*balancer {
	all := slices.DeleteFunc(slices.Clone(m.balancers), func(b *balancer) bool { return !b.up })
	m.rnd.Shuffle(len(all), func(i, j int) { all[i], all[j] = all[j], all[i] })
	return all
}

func (m *machines) takeUnused(n int) (taken []*balancer) {
	taken = m.unused[:n]
	m.unused = m.unused[n:]
	return taken
}

func (m *machines) start(n int) { m.bootAll(m.takeUnused(n)) }

func (m *machines) bootAll(all []*balancer) {
	for _, b := range all {
		m.after(m.randomTime(0, 2*time.Second), b.boot)
	}
	m.wait(2*time.Second + joinTime)
}

// stopAll shuts balancers down, at the same moment or one after the other.
func (m *machines) stopAll(all []*balancer) {
	gap := []time.Duration{0, 200 * time.Millisecond, 3 * time.Second}[m.rnd.IntN(3)]
	for _, b := range all {
		b.shutDown()
		m.wait(m.randomTime(0, gap))
	}
	for m.check.failure == "" && slices.ContainsFunc(all, func(b *balancer) bool { return b.up }) {
		m.wait(tickEvery)
	}
}

func (m *machines) remove(all []*balancer) {
	m.stopAll(all)
	m.stopped = append(m.stopped, all...)
}

// replace replaces all machines, in batches. It starts the new ones of a batch first, or stops the old ones first.
func (m *machines) replace() {
	old := m.running()
	if len(old) > len(m.unused) {
		return
	}
	size := 1 + m.rnd.IntN(len(old))
	stopFirst := size < len(old) && m.chance(0.4)
	m.logf("replacing %d machines at a time, stopping first: %v", size, stopFirst)
	for batch := range slices.Chunk(old, size) {
		if stopFirst {
			m.remove(batch)
			m.start(len(batch))
		} else {
			m.start(len(batch))
			m.remove(batch)
		}
	}
}

// rename recreates containers: each disk moves to a balancer with another name.
func (m *machines) rename() {
	old := m.running()
	old = old[:1+m.rnd.IntN(len(old))]
	if len(old) > len(m.unused) || len(m.stores) > 0 {
		return
	}
	m.stopAll(old)
	renamed := m.takeUnused(len(old))
	for i, b := range renamed {
		m.logf("%s is renamed to %s", old[i].id, b.id)
		b.disk = old[i].disk.copy()
		b.formerName = old[i].id
	}
	m.bootAll(renamed)
}

func (m *machines) restart() {
	for _, b := range m.running() {
		m.stopAll([]*balancer{b})
		m.bootAll([]*balancer{b})
	}
}

func (m *machines) restartAll() {
	all := m.running()
	m.stopAll(all)
	m.bootAll(all)
}

func (m *machines) scaleIn() {
	all := m.running()
	m.remove(all[1+m.rnd.IntN(len(all)):])
}

// returnBehindPartition stops some more balancers, and starts stopped ones where they reach only each other, and perhaps the store.
func (m *machines) returnBehindPartition() {
	if m.chance(0.5) {
		m.scaleIn()
	}
	near := m.running()
	far := m.stopped[m.rnd.IntN(1+len(m.stopped)/2):]
	var pairs [][2]int
	for _, a := range near {
		for _, b := range far {
			pairs = append(pairs, [2]int{a.site, b.site}, [2]int{b.site, a.site})
		}
	}
	for _, s := range m.stores {
		for _, b := range [][]*balancer{near, far}[m.rnd.IntN(2)] {
			pairs = append(pairs, [2]int{b.site, s.site}, [2]int{s.site, b.site})
		}
	}
	m.logf("%d stopped balancers return behind a partition", len(far))
	heal := m.block(pairs)
	for _, b := range far {
		m.after(m.randomTime(0, 2*time.Second), b.boot)
	}
	for end := m.now.Add(regroupTime); m.now < end && m.check.failure == ""; {
		m.wait(tickEvery)
		i := slices.IndexFunc(near, (*balancer).routesStrictKeys)
		j := slices.IndexFunc(far, (*balancer).routesStrictKeys)
		if i >= 0 && j >= 0 {
			m.check.fail("%s and %s route strict keys on both sides of a partition, want only one side", near[i].id, far[j].id)
		}
	}
	heal()
	m.stopped = nil
}

// checkWorking checks that the running balancers form one cluster, in which they all vote and stopped ones do not count.
func (m *machines) checkWorking() {
	m.wait(regroupTime)
	all := m.running()
	for _, b := range all {
		if !b.routesStrictKeys() {
			m.check.fail("%s still refuses strict keys after all faults have ended", b.id)
			return
		}
		manifest := b.disk.manifest
		if manifest.Epoch != all[0].disk.manifest.Epoch || !slices.Contains(manifest.Voters, b.id) {
			m.check.fail("%s is at epoch %s with the voters %v; want it among the voters, and at the epoch of %s, %s",
				b.id, manifest.Epoch, manifest.Voters, all[0].id, all[0].disk.manifest.Epoch)
		}
		if 2*len(all) < len(manifest.Voters) {
			m.check.fail("%d balancers run, want at least half of the voters %v", len(all), manifest.Voters)
		}
	}
}

func (b *balancer) routesStrictKeys() bool {
	return b.serves() && !slices.ContainsFunc(b.snap.Pools, func(p core.PoolView) bool { return p.Minority })
}

// shutDown models the end of serve.Balancer.Run: a drain, and then giveUpSeat.
func (b *balancer) shutDown() {
	const drainNotice = 100 * time.Millisecond
	b.sim.logf("%s drains", b.id)
	b.draining = true
	b.step(control.Tick{Condition: b.condition()})
	b.after(drainNotice+b.sim.randomTime(0, 500*time.Millisecond), func() { b.giveUpSeat(control.AdmissionWait) })
}

func (b *balancer) giveUpSeat(patience time.Duration) {
	const checkEvery, retireTimeout = 10 * time.Millisecond, time.Second
	if patience > 0 && !b.stopsAtOnce && b.world.MayBeAdmitted() {
		b.after(checkEvery, func() { b.giveUpSeat(patience - checkEvery) })
		return
	}
	exitAfter := time.Duration(0)
	if b.store == nil {
		b.disk.seat = b.world.FinalSeat(b.clock())
		b.hasLent = b.hasLent || b.disk.seat.Delegate != ""
		if b.disk.seat.Delegate != "" && b.sim.chance(0.5) { // otherwise it is killed before the new list of voters arrives
			exitAfter = b.sim.randomTime(0, retireTimeout)
		}
		b.step(control.Stopping{Seat: b.disk.seat})
	}
	b.after(exitAfter, func() {
		b.draining = false
		b.end(true)
	})
}

func (b *balancer) condition() control.Condition {
	return control.Condition{ReadOnly: b.diskFull || (b.draining && b.store == nil), Draining: b.draining, StoreFails: b.callFailed || b.writeFailed || b.leaseFailed}
}

// mayCastVoteOf reports whether the vote of an unreachable voter may be on b's side: the voter has lent it, or has a new name.
func (b *balancer) mayCastVoteOf(voter core.MemberID) bool {
	return slices.ContainsFunc(b.sim.balancers, func(o *balancer) bool {
		return (o.id == voter && o.hasLent) || (o.formerName == voter && (o == b || slices.Contains(b.members, o.id)))
	})
}

// makeStrict gives the pool of devices strict owners.
func makeStrict(c *core.Config) {
	for i := range c.Pools {
		if c.Pools[i].ID == devices {
			c.Pools[i].Intent.Policy.Owner = core.Strict
		}
	}
}
