package control

import (
	"cmp"
	"errors"
	"log/slog"
	"runtime"
	"slices"
	"sync"

	"roost/internal/core"
	"roost/internal/core/mono"
	"roost/internal/plan/tables/place"
)

// plan is the table that this balancer has built for a pool, together with its input.
type plan struct {
	intent core.Intent
	table  *core.Table
}

// planTables returns the table that each pool should have. The leader rebuilds a table when its
// input has changed. Other balancers use the current table, and build one only for a pool that has
// none yet. A pool that keeps data is the exception; see data.go.
//
// The first own pools are from this balancer's configuration, and errors in them are returned.
// Errors in other balancers' pools are only logged.
func (w *World) planTables(now mono.Time, cluster string, pools []core.Pool, own int) (map[core.PoolID]*plan, error) {
	leads := w.cluster.leads(now)
	clusterHash := place.HashFor(cluster)
	plans := make(map[core.PoolID]*plan, len(pools))
	jobs := make([]tableJob, 0, len(pools))
	for i := range pools {
		id := pools[i].ID
		current := w.cluster.tables[id]
		mayChange := leads && !w.cluster.isFrozen(current)
		keepsCurrent := current != nil && (pools[i].Held || w.awaitsCensus(now, &pools[i], current) || !mayChange)
		if keepsCurrent && !pools[i].KeepsData() {
			plans[id] = &plan{table: current}
			continue
		}
		base := w.tableBase(now, id, w.hashOf(&pools[i], clusterHash))
		if pools[i].Intent.Frozen {
			base.prev = w.frozenTable(id)
		}
		if groups, prev := w.groupsOf(now, &pools[i], current); groups != nil && !pools[i].KeepsData() {
			base.groups = groups
			base.prev = prev
		}
		jobs = append(jobs, tableJob{conf: &pools[i], own: i < own, base: base})
	}
	if w.cfg == nil {
		runJobsInParallel(jobs) // there is no traffic yet that would need the other cores
	} else {
		runJobs(jobs, new(place.Workspace))
	}
	var errs []error
	for i := range jobs {
		id := jobs[i].conf.ID
		base := &jobs[i].base
		made := jobs[i].made
		err := jobs[i].err
		if err != nil && base.prev != nil && w.restored[base.prev.Digest] {
			w.log(slog.LevelWarn, "cannot build on the restored table; placing keys from scratch", slog.String("pool", string(id)), slog.Any("error", err))
			made.table, err = place.Build(nil, base.input(id, &made.intent))
		}
		switch {
		case err == nil:
			plans[id] = made
			base.noteOwnChange(now, made.table)
		case jobs[i].own:
			errs = append(errs, err) // err names the pool
		default:
			w.log(slog.LevelError, "failed to build the table of a pool that is configured on other balancers", slog.Any("error", err))
		}
	}
	return plans, errors.Join(errs...)
}

// hashOf returns the hash of a pool's tables, which also selects their placement.
func (w *World) hashOf(conf *core.Pool, clusterHash core.Hash) core.Hash {
	switch {
	case conf.Intent.Frozen && w.frozenTable(conf.ID) != nil:
		return w.frozenTable(conf.ID).Hash
	case conf.KeepsData():
		return core.ShardHash()
	case conf.Intent.ByName:
		return core.ByNameHash()
	}
	return clusterHash
}

// tableJob is the planning of one pool's table. Jobs share no mutable state.
type tableJob struct {
	conf *core.Pool
	own  bool // the pool is in this balancer's configuration
	base tableBase
	made *plan
	err  error
}

func runJobs(jobs []tableJob, ws *place.Workspace) {
	for i := range jobs {
		j := &jobs[i]
		j.made, j.err = j.base.plan(ws, j.conf)
	}
}

// runJobsInParallel divides the jobs among the cores, and waits for them. The results are the same
// as those of runJobs.
func runJobsInParallel(jobs []tableJob) {
	var workers sync.WaitGroup
	for share := range slices.Chunk(jobs, len(jobs)/runtime.GOMAXPROCS(0)+1) {
		workers.Go(func() { runJobs(share, &place.Workspace{InParallel: inParallel}) })
	}
	workers.Wait()
}

// inParallel divides the parts of one large job among the cores, and waits for them.
func inParallel(parts int, work func(part int)) {
	var workers sync.WaitGroup
	cores := runtime.GOMAXPROCS(0)
	for first := range min(cores, parts) {
		workers.Go(func() {
			for part := first; part < parts; part += cores {
				work(part)
			}
		})
	}
	workers.Wait()
}

// tableBase holds the inputs to a pool's next table other than the intent.
type tableBase struct {
	hash        core.Hash
	current     *core.Table // table in effect; nil if there is none
	prev        *core.Table // table to build on
	last        plan
	groups      *mover        // has observed prev; nil if there are no groups to keep
	unconfirmed bool          // a voter has not sent its lists
	ofAgents    []core.NodeID // listed by agents that only peers know
	handover    *place.Handover
	due         bool // a reservation or vacancy has ended
	isLone      bool // the balancer is in no cluster
	removedAt   map[core.NodeID]mono.Time
}

func (w *World) tableBase(now mono.Time, id core.PoolID, hash core.Hash) tableBase {
	b := tableBase{hash: hash, current: w.cluster.tables[id], unconfirmed: !w.cluster.allVotersListed(),
		ofAgents: w.cluster.nodesOfUnknownAgents(id), isLone: w.cluster.self.ID == ""}
	if last := w.plans[id]; last != nil {
		b.last = *last
	}
	b.prev = cmp.Or(b.current, b.last.table)
	if p := w.poolOf(id); p != nil {
		b.removedAt = p.removalTimes()
		b.handover, _ = w.handover(now, p, b.prev)
		b.due = p.rollout.IsDue(b.handover)
	}
	return b
}

// removalTimes returns when each removed node in the roster last had a weight, so that package place forgets the oldest
// first. A node that still has requests or connections gets place.StillInUse, and is not forgotten.
func (p *pool) removalTimes() map[core.NodeID]mono.Time {
	times := map[core.NodeID]mono.Time{}
	for _, n := range p.nodes {
		switch {
		case p.table.Roster[n.ref].Weight > 0:
		case n.inUse() || n.live.PeerInFlight.Load() > 0:
			times[n.conf.ID] = place.StillInUse
		default:
			times[n.conf.ID] = n.placedAt
		}
	}
	return times
}

// plan builds the next table, for both real changes and previews. On error, only the plan's intent
// is set.
func (b *tableBase) plan(ws *place.Workspace, conf *core.Pool) (*plan, error) {
	want := conf.Intent
	if b.current != nil && (b.unconfirmed || len(b.ofAgents) > 0) && !conf.Announced && !conf.Central {
		want.Nodes = b.keepUnconfirmed(want.Nodes)
	}
	if b.groups != nil {
		want.Nodes = b.groups.keepDraining(want.Nodes)
	}
	if b.repeatsLast(&want) { // skip the build, which is slow and would delay probe results
		return &plan{want, b.prev}, nil
	}
	in := b.input(conf.ID, &want)
	in.Afresh = conf.BeginsByTable && b.isLone // so that it agrees with other lone balancers
	t, err := ws.Build(b.prev, in)
	if err == nil && b.groups != nil {
		t = b.groups.keepGroups(t)
	}
	return &plan{want, t}, err
}

// repeatsLast reports whether the last plan is in effect, and had the same input.
func (b *tableBase) repeatsLast(want *core.Intent) bool {
	last := &b.last
	if last.table == nil || b.due {
		return false
	}
	return b.prev != nil && last.table.Digest == cmp.Or(b.current, b.prev).Digest && b.prev.Hash == b.hash && sameTable(&last.intent, want)
}

func (b *tableBase) input(id core.PoolID, want *core.Intent) place.Input {
	return place.Input{Pool: id, Hash: b.hash, Policy: want.Policy, Nodes: want.Nodes, Pins: want.Pins, Shards: want.Shards, Frozen: want.Frozen,
		Unhashed: want.Unhashed,
		Handover: b.handover, RemovedAt: b.removedAt}
}

// keepUnconfirmed adds the nodes of the current table that an unreachable member may still list.
// Otherwise their keys would move away, and move back when that member returns.
func (b *tableBase) keepUnconfirmed(nodes []core.Node) []core.Node {
	nodes = slices.Clip(nodes)
	listed := make(map[core.NodeID]bool, len(nodes))
	for i := range nodes {
		listed[nodes[i].ID] = true
	}
	for _, r := range b.current.Roster {
		if r.Weight == 0 || (!b.unconfirmed && !slices.Contains(b.ofAgents, r.ID)) || listed[r.ID] {
			continue
		}
		nodes = append(nodes, fromRoster(&r))
	}
	return nodes
}

// allVotersListed reports whether every voter, also a retired one, has sent its lists to this
// process. After a restart, the lists of unreachable voters are missing, so keepUnconfirmed keeps the table's nodes.
func (c *clusterState) allVotersListed() bool {
	return !slices.ContainsFunc(votersAndRetired(c.manifest), func(id core.MemberID) bool {
		p := c.peers[id]
		if p != nil && c.isAbsentPartner(id) { // it may stay away for weeks, so saved lists must do
			return p.lists == nil && !p.ceded.all
		}
		return id != c.self.ID && (p == nil || p.lists == nil || p.listsSaved)
	})
}

// sameTable reports whether two intents produce the same table. It may return false for intents
// that differ only in order.
func sameTable(a, b *core.Intent) bool {
	node := func(a, b core.Node) bool {
		open := func(n *core.Node) bool { return core.AdminStateOf(n.Holds) < core.AdminDraining }
		return a.ID == b.ID && a.Weight == b.Weight && a.Zone == b.Zone && open(&a) == open(&b)
	}
	pin := func(a, b core.PinIntent) bool {
		return a.Key == b.Key && a.Homes == b.Homes && slices.Equal(a.Nodes, b.Nodes)
	}
	sameRules := a.Policy == b.Policy && a.Frozen == b.Frozen && a.Unhashed == b.Unhashed && slices.Equal(a.Shards, b.Shards)
	return sameRules && slices.EqualFunc(a.Nodes, b.Nodes, node) && slices.EqualFunc(a.Pins, b.Pins, pin)
}

// fromRoster converts a table's roster entry to a listed node.
func fromRoster(r *core.RosterNode) core.Node {
	n := core.Node{ID: r.ID, Weight: r.Weight, Zone: r.Zone}
	if r.Closed {
		n.Holds = []core.Hold{{Kind: core.Draining}}
	}
	return n
}

// inForce reports whether the current table reflects a change. It compares only the subject of the
// change, because other balancers may concurrently change the rest or have different configuration
// files. It returns true for a pool that this balancer does not have.
func (w *World) inForce(c core.Change) bool {
	p := w.poolOf(c.On())
	if p == nil || p.conf.KeepsData() { // this balancer builds the table of such a pool itself
		return true
	}
	current := w.cluster.tables[c.On()]
	want := &p.conf.Intent
	if current == nil {
		return false
	}
	in := place.Input{Pool: c.On(), Hash: current.Hash, Shards: current.Shards(), Policy: current.Policy, KeepSlots: true}
	for _, r := range current.Roster {
		if r.Weight > 0 {
			in.Nodes = append(in.Nodes, fromRoster(&r))
		}
	}
	for _, page := range current.Pages {
		for _, ex := range page.Exceptions {
			if ex.Cause != core.Pin {
				continue
			}
			pin := core.PinIntent{Key: ex.Name}
			for _, ref := range ex.Homes {
				pin.Nodes = append(pin.Nodes, current.Roster[ref].ID)
			}
			in.Pins = append(in.Pins, pin)
		}
	}
	node := func(id core.NodeID) {
		in.Nodes = replaceMatching(in.Nodes, want.Nodes, func(n core.Node) bool { return n.ID == id })
	}
	pin := func(key string) {
		in.Pins = replaceMatching(in.Pins, want.Pins, func(p core.PinIntent) bool { return p.Key == key })
	}
	switch c := c.(type) {
	case core.AddNode:
		node(c.Node.ID)
	case core.RemoveNode:
		node(c.Node)
	case core.SetWeight:
		node(c.Node)
	case core.SetHold:
		if m := p.mover; m != nil && c.Hold.Kind == core.Draining && m.DelaysDrain(c.Node) {
			return true // the table closes the node only after its last group has left
		}
		node(c.Node)
	case core.LiftHold:
		node(c.Node)
	case core.SetPin:
		pin(c.Pin.Key)
	case core.RemovePin:
		pin(c.Key)
	case core.SetHomes:
		in.Policy.Homes = want.Policy.Homes
	}
	t, err := place.Build(current, in)
	return err == nil && t.Digest == current.Digest
}

// replaceMatching replaces the elements of all that match with the elements of others that match.
func replaceMatching[T any](all, others []T, match func(T) bool) []T {
	all = slices.DeleteFunc(all, match)
	for _, o := range others {
		if match(o) {
			all = append(all, o)
		}
	}
	return all
}
