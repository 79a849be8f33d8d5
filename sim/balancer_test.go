package sim

import (
	"log/slog"
	"maps"
	"slices"
	"time"

	"roost/internal/core"
	"roost/internal/core/mono"
	"roost/internal/plan/catchup"
	"roost/internal/plan/control"
	"roost/internal/plan/edits/ledger"
	"roost/internal/plan/tables/moves"
	"roost/internal/store"
)

// balancer is a machine that runs one balancer process at a time. Its world is production code, and the
// rest is a model.
type balancer struct {
	sim           *simulation
	id            core.MemberID
	site          int
	life          int // number of processes started so far
	up            bool
	endedAt       mono.Time // of its last process that had a snapshot
	paused        bool
	diskFull      bool // writes to its disk fail
	draining      bool
	stopsAtOnce   bool          // it does not wait for an admission that is under way
	hasLent       bool          // it has lent its vote at a shutdown
	formerName    core.MemberID // the balancer whose disk it took over
	hadRequest    bool          // since the last tick
	backlog       []func()      // work that waits for the paused process
	member        core.Member
	listed        []core.NodeID // nodes that its configuration lists
	configVersion uint64        // number of configurations so far
	store         *sharedStore

	world          *control.World
	engine         *engine // nil without a fleet
	disk           disk
	backup         disk // an earlier copy of the disk
	snap           *core.Snapshot
	lastPool       *core.PoolView // of the last snapshot, also of an earlier process; only with a fleet
	ready          bool           // it has a configuration, and may serve
	targets        map[nodeKey]*target
	reachableUntil map[core.MemberID]mono.Time // when each peer times out, unless it is reached again
	members        []core.MemberID             // as last reported to the world
	lives          map[core.MemberID]int       // of members
	topics         map[topic]message           // the latest message on each
	version        uint64

	agents         []core.Member          // reachable agents
	agentsReported int                    // how many of them were reported to the world
	announced      func([]core.Announcer) // needed once there are agents

	lease      store.Lease
	leaseUntil mono.Time  // when the balancer stops relying on its lease
	storeEpoch core.Epoch // the store's epoch at the last read

	callFailed    bool // the last call of the store got no response
	writeFailed   bool // no write has succeeded since one failed
	leaseFailed   bool // the store could not record a new lease
	reportedFault bool // the last Condition had StoreFails

	clockOrigin   time.Duration // how much its monotonic clock is ahead of the simulation's
	clockError    time.Duration // of its time of day
	clockWasWrong bool          // until its edits are mended
	knownOffset   mono.Offset   // as last reported to the world

	edits      *core.Edits            // as last given to the world
	drains     map[nodeKey]core.Stamp // those that the world has read
	ledger     *ledger.Ledger
	schedule   catchup.Schedule
	fetchDelay time.Duration
	fetchAt    mono.Time // when fetchDue runs next
}

// disk is the state that survives a restart.
type disk struct {
	manifest  *core.Manifest
	tables    map[core.PoolID]*core.Table
	edits     *core.Edits
	histories []moves.History
	seat      control.Seat
	peers     []control.SavedPeer // only in a pair
}

func (d *disk) copy() disk {
	return disk{d.manifest, maps.Clone(d.tables), d.edits, d.histories, d.seat, d.peers}
}

// nodeKey names a node in a pool.
type nodeKey struct {
	pool core.PoolID
	node core.NodeID
}

type target struct {
	core.Target
	scheduled    int       // identifies the latest scheduled probe
	running      bool      // a probe is in progress
	burstLeft    int       // remaining probes of a burst
	noBurstUntil mono.Time // until then, probeNow has no effect
}

const (
	tickEvery      = 100 * time.Millisecond // as control.Loop does
	configureAfter = 3 * time.Second        // how long a new process waits for its peers' tables
)

// after runs do in this process after d, unless the process has ended. A paused process runs it on resuming.
func (b *balancer) after(d time.Duration, do func()) {
	life := b.life
	b.sim.after(d, func() {
		switch {
		case b.life != life || !b.up:
		case b.paused:
			b.backlog = append(b.backlog, do)
		default:
			do()
		}
	})
}

// every runs do periodically in this process.
func (b *balancer) every(d, jitter time.Duration, do func()) {
	b.after(b.sim.randomTime(d-jitter, d+jitter), func() {
		do()
		b.every(d, jitter, do)
	})
}

// boot starts a process from the state on the disk.
func (b *balancer) boot() {
	sim := b.sim
	b.life++
	b.up = true
	b.paused = false
	b.backlog = nil
	b.ready = false
	b.clockOrigin = time.Hour + sim.randomTime(0, 2*time.Hour)
	b.knownOffset = 0
	b.drains = map[nodeKey]core.Stamp{}
	b.member = core.Member{ID: b.id, Roles: core.Balancer, Addr: string(b.id) + ":7946"}
	for i := range b.member.Incarnation {
		b.member.Incarnation[i] = byte(sim.rnd.Uint32())
	}
	o := control.Origin{Self: b.member, Manifest: b.disk.manifest, Histories: b.disk.histories, Seat: b.disk.seat, HasSeeds: len(sim.balancers) > 1}
	for _, id := range slices.Sorted(maps.Keys(b.disk.tables)) {
		o.Tables = append(o.Tables, b.disk.tables[id])
	}
	o.SavedPeers = b.disk.peers
	if b.store != nil {
		o.Store = b.store.id
	}
	b.snap = nil
	b.targets = map[nodeKey]*target{}
	b.reachableUntil = map[core.MemberID]mono.Time{}
	b.members = nil
	b.topics = map[topic]message{}
	b.lives = map[core.MemberID]int{}
	b.lease = store.Lease{}
	b.leaseUntil = 0
	b.storeEpoch = core.Epoch{}
	b.callFailed = false
	b.writeFailed = false
	b.leaseFailed = false
	b.schedule = catchup.Schedule{}
	b.world = control.NewWorld(o)
	sim.logf("%s starts, life %d, %s", b.id, b.life, b.member.Incarnation)
	sim.check.resetBalancer(b)
	b.openLedger()
	if b.store == nil {
		b.every(5*time.Second, 0, func() { b.ledger.Check(b.disk.edits.Rev) })
	}
	if b.site%2 == 1 {
		b.broadcast(laterMessage{})
	}

	b.every(tickEvery, 0, func() {
		b.expireLease()
		// Like control.Loop in an idle process, skip the ticks of a quiet world.
		faultChanged := b.reportedFault != b.condition().StoreFails
		if b.hadRequest || b.diskFull || faultChanged || b.clock() >= b.world.QuietUntil() {
			b.hadRequest, b.reportedFault = false, b.condition().StoreFails
			b.step(control.Tick{Condition: b.condition()})
		}
	})
	b.after(sim.randomTime(time.Millisecond, 100*time.Millisecond), b.detectMembers)
	b.every(time.Second, 200*time.Millisecond, b.detectMembers)
	b.every(syncEvery, time.Second, b.syncTopics)
	b.after(configureAfter, b.configure)
	if b.store != nil {
		b.after(sim.randomTime(0, 100*time.Millisecond), b.readStore)
		b.every(time.Second, 100*time.Millisecond, b.readStore)
		b.every(2*time.Second, 100*time.Millisecond, b.renewLease)
	}
	if sim.fleet != nil {
		sim.fleet.balancerBooted(b)
	}
	if sim.tenancy != nil {
		sim.tenancy.balancerBooted(b)
	}
}

// end stops the process. If graceful is set, it notifies its peers; otherwise it crashes.
func (b *balancer) end(graceful bool) {
	b.sim.logf("%s ends", b.id)
	if b.snap != nil {
		b.endedAt = b.sim.now
	}
	b.up = false
	b.ready = false
	b.snap = nil
	if b.sim.fleet != nil {
		b.sim.fleet.balancerEnded(b)
	}
	for _, o := range b.sim.balancers {
		if graceful && o.up && b.sim.connected(b.site, o.site) {
			delete(o.reachableUntil, b.id)
			o.after(b.sim.latency(), o.updateMembers)
		}
	}
}

func (b *balancer) pause() {
	b.sim.logf("%s pauses", b.id)
	b.paused = true
	b.sim.witnessChanged()
}

func (b *balancer) resume() {
	b.sim.logf("%s resumes", b.id)
	b.paused = false
	b.sim.witnessChanged()
	todo := b.backlog // stands for many goroutines, which resume in any order
	b.sim.rnd.Shuffle(len(todo), func(i, j int) { todo[i], todo[j] = todo[j], todo[i] })
	b.backlog = nil
	for _, do := range todo {
		if b.up && !b.paused {
			do()
		}
	}
}

// configure gives the world its first or next configuration.
func (b *balancer) configure() {
	b.ready = true
	b.configVersion++
	c := configuration(b.listed, b.configVersion)
	if b.sim.fleet != nil {
		b.sim.fleet.adapt(c)
	}
	if b.sim.strict {
		makeStrict(c)
	}
	if b.sim.tenancy != nil {
		b.sim.tenancy.adapt(c)
	}
	b.sim.check.noteDrains(b)
	b.step(control.Configured{Config: c})
}

// step feeds an event to the world, and performs the resulting actions.
func (b *balancer) step(e control.Event) {
	b.noticeClockStep()
	b.sim.check.noteOffer(b, e)
	actions := b.world.Step(b.clock(), e)
	for _, a := range actions {
		if b.sim.check.failure != "" {
			return
		}
		switch a := a.(type) {
		case control.Publish:
			b.sim.check.checkSnapshot(b, e, a.Snapshot)
			if b.sim.fleet != nil {
				b.sim.fleet.checkOwners(b, a.Snapshot)
			}
			if b.sim.tenancy != nil {
				b.sim.tenancy.checkNodes(b, a.Snapshot.Pool(devices))
			}
			b.snap = a.Snapshot
		case control.Keep:
			b.keep(e, a)
		case control.SeatChanged:
			b.disk.seat = a.Seat
		case control.PublishTopic:
			b.sim.check.notAtRest(b, "publishes a topic", a.Body)
			b.broadcast(a.Body)
		case control.ReportLoad:
			b.sim.check.notAtRest(b, "reports its load", a.Report)
			b.sendLoad(a)
		case control.SetMissing:
			b.schedule.Set(a.Kind, a.Wants, b.clock())
			b.fetchDue()
		case control.Propose:
			b.sim.check.notAtRest(b, "proposes a manifest", a.Epoch)
			b.propose(a)
		case control.Announced:
			b.announced(a.By)
		case control.Targets:
			b.setTargets(a.Nodes)
		case control.ProbeNow:
			b.probeNow(nodeKey{a.Pool, a.Node})
		case control.Refuse:
			b.sim.check.fail("%s refused an event: %v", b.id, a.Err)
		case control.Log:
			b.log(a)
		}
	}
	b.sim.check.checkStep(b)
}

func (b *balancer) log(l control.Log) {
	if l.Level < slog.LevelInfo || (!b.sim.verbose && l.Level < slog.LevelError) {
		return
	}
	text := l.Message
	for _, a := range l.Attrs {
		text += " " + a.String()
	}
	b.sim.logf("%s: %s", b.id, text)
	if l.Level >= slog.LevelError {
		b.sim.check.errorLogged(b, l.Message, text)
	}
}

// keep writes the current manifest and tables to the disk.
func (b *balancer) keep(e control.Event, k control.Keep) {
	b.sim.check.checkManifest(b, e, k)
	tables := map[core.PoolID]*core.Table{}
	for id, digest := range k.Manifest.Tables {
		if was := b.disk.tables[id]; was != nil && was.Digest == digest {
			tables[id] = was
		}
	}
	for _, t := range k.Tables {
		tables[t.Pool] = t
	}
	if len(tables) != len(k.Manifest.Tables) {
		b.sim.check.fail("%s stores the manifest of epoch %s without all its tables", b.id, k.Manifest.Epoch)
	}
	b.disk.manifest = k.Manifest
	b.disk.tables = tables
	b.sim.addToDigest(uint64(b.site), k.Manifest.Epoch.Term, k.Manifest.Epoch.Seq, uint64(len(k.Tables)))
	b.sim.logf("%s is at %s, voters %v, unreachable %v", b.id, k.Manifest.Epoch, k.Manifest.Voters, k.Manifest.Unreachable)
}

// setTargets changes which nodes are probed.
func (b *balancer) setTargets(nodes []core.Target) {
	was := b.targets
	b.targets = make(map[nodeKey]*target, len(nodes))
	for _, n := range nodes {
		key := nodeKey{n.Pool, n.Node}
		if o := was[key]; o != nil && o.Addr == n.Addr {
			b.targets[key] = o
			continue
		}
		o := &target{Target: n}
		b.targets[key] = o
		b.scheduleProbe(b.sim.randomTime(0, 500*time.Millisecond), key, o)
	}
}

// scheduleProbe sets when a node is probed next.
func (b *balancer) scheduleProbe(d time.Duration, key nodeKey, o *target) {
	o.scheduled++
	turn := o.scheduled
	b.after(d, func() {
		if b.targets[key] == o && o.scheduled == turn {
			b.probe(key, o)
		}
	})
}

// probe runs a health check. As in package probe, the checks of a target never overlap.
func (b *balancer) probe(key nodeKey, o *target) {
	ok, refused := b.sim.probe(b, b.sim.node(o.Node))
	delay := b.sim.latency()
	if !ok && !refused {
		delay = o.Settings.Timeout
	}
	r := core.ProbeResult{Pool: o.Pool, Node: o.Node, Addr: o.Addr, OK: ok, MachineAnswered: refused}
	if !ok {
		r.Reason = "no answer"
	} else if o.Settings.Kind == core.HealthHTTP {
		r.Memory = b.sim.node(o.Node).memory()
	}
	o.running = true
	b.after(delay, func() {
		if b.targets[key] != o {
			return
		}
		o.running = false
		b.step(control.Probed{ProbeResult: r})
		every := o.Settings.Interval
		wait := b.sim.randomTime(every*85/100, every*115/100)
		if o.burstLeft > 0 {
			o.burstLeft--
		}
		if o.burstLeft > 0 {
			wait = 100 * time.Millisecond
		}
		b.scheduleProbe(max(0, wait-delay), key, o)
	})
}

// probeNow starts a burst of three probes, if the node is a target.
func (b *balancer) probeNow(key nodeKey) {
	o := b.targets[key]
	if o == nil || b.sim.now < o.noBurstUntil {
		return
	}
	o.burstLeft = 3
	o.noBurstUntil = b.sim.now.Add(o.Settings.Interval)
	if !o.running {
		b.scheduleProbe(0, key, o)
	}
}
