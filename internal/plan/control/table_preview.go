package control

import (
	"cmp"
	"fmt"
	"slices"

	"roost/internal/core"
	"roost/internal/core/keymemory"
	"roost/internal/core/mono"
	"roost/internal/plan/edits/intent"
	"roost/internal/plan/tables/moves"
	"roost/internal/plan/tables/place"
	"roost/internal/plan/tables/preview"
)

// fork is a copy of the state needed to try one change. It shares no mutable data with the World.
type fork struct {
	now        mono.Time
	overdue    intent.Overdue
	change     core.Change
	cfg        *core.Config
	edits      *core.Edits
	sources    []core.Listing
	starting   []core.NodeID
	base       tableBase
	pool       pool
	groups     moves.Pool
	groupNames core.GroupNames
	remembered func(core.KeyHash) core.NodeID // returns the node remembered for a key, or ""; only reads the pool's memory
	sessions   func() map[core.NodeID]int     // counts them by node; nil unless the pool remembers sessions

	leads, foreign, awaitsCensus, delayed bool
}

func (w *World) fork(now mono.Time, c core.Change) *fork {
	id := c.On()
	f := &fork{now: now, overdue: w.overdueAt(now), change: c, edits: cmp.Or(w.edits, &core.Edits{}), leads: w.cluster.leads(now)}
	f.cfg, f.sources = w.ClusterConfig()
	hash := place.HashFor(w.cfg.Cluster)
	if conf := f.conf(); conf != nil {
		hash = w.hashOf(conf, hash)
	}
	f.base = w.tableBase(now, id, hash)
	if h := f.base.handover; h != nil {
		add, adds := c.(core.AddNode)
		returns := slices.ContainsFunc(h.Vacancies, func(v place.Vacancy) bool { return v.Node == add.Node.ID })
		f.delayed = adds && h.ReservesNew && !returns && f.base.prev.Policy.Owner == core.Shared
		h.ReservesNew = false // show the keys that a new node will get
	}
	f.pool.allNodes = map[core.NodeID]*node{}
	p := w.poolOf(id)
	f.foreign = p == nil
	if f.foreign {
		return f
	}
	if p.conf.KeepsData() { // the leader's table does not count
		f.base = tableBase{hash: hash, prev: p.table, removedAt: f.base.removedAt}
		f.leads = true
		f.pool.live = &core.PoolLive{}
		f.pool.live.Tenants.Store(p.live.Tenants.Load())
	}
	view := p.view
	f.starting = view.Starting()
	if m, ok := keymemory.Of(&view); ok {
		f.remembered = func(k core.KeyHash) core.NodeID {
			if c := m.Get(k, now); c.Node != core.NoNode {
				return view.Nodes[c.Node].ID
			}
			return ""
		}
		if m.KeepsSessions() {
			f.sessions = func() map[core.NodeID]int { return m.Count(view.Settings.Remember, now) }
		}
	}
	for id, n := range p.allNodes {
		f.pool.allNodes[id] = new(*n)
	}
	if p.mover != nil {
		m := *p.mover
		m.Planner = p.mover.Clone()
		f.groupNames = w.groupNames
		f.pool.mover, f.groups, f.awaitsCensus = &m, w.groupsUnder(p, &m, p.table), now < w.censusBy
	}
	return f
}

// try applies the change to the fork, and returns the pool's views before and after it. It does not use the World, so it may
// run on any goroutine.
func (f *fork) try() (*preview.Draft, error) {
	next, err := intent.Apply(f.cfg, f.edits, f.sources, f.change, f.starting...)
	if err != nil {
		return nil, err
	}
	if f.base.prev == nil || f.awaitsCensus {
		return nil, &core.ChangeError{Code: core.CodeShuttingDown, Text: fmt.Sprintf("the table of pool %q is not available yet: try again in a moment", f.change.On())}
	}
	t := &preview.Draft{Change: f.change, Edits: f.edits, Next: next, Foreign: f.foreign, Delayed: f.delayed}
	if m := f.pool.mover; m != nil && f.base.current != nil {
		m.Observe(f.now, f.groups)
		f.base.groups = m
		t.Loads = m.Loads()
		t.Stopped = m.rebalance.State == Stopped
		t.Awaited = m.Awaited()
		t.AllGroups = m.Inventory().Groups(f.groupNames)
	}
	t.Remembered = f.remembered
	if f.sessions != nil {
		t.Sessions = f.sessions()
	}
	before := f.merge(f.edits)
	t.Before = f.view(before, f.base.prev)
	if next == f.edits {
		t.After = t.Before
		return t, nil
	}
	if !f.leads {
		own, err := f.base.plan(new(place.Workspace), before)
		t.Differs = err != nil || !own.explains(f.base.prev)
		if !t.Differs {
			// Mirror the leader, which does not rebuild while the intent is unchanged.
			f.base.last = plan{intent: own.intent, table: f.base.prev}
		}
	}
	after := f.merge(next)
	made, err := f.base.plan(new(place.Workspace), after)
	if err != nil {
		return nil, &core.ChangeError{Code: core.CodeBadChange, Text: err.Error()}
	}
	t.After = f.view(after, made.table)
	return t, nil
}

// explains reports whether t has the plan's nodes, policy and pins. Comparing digests would not
// work, because rows depend on earlier tables, and pins that specify a number of homes depend on
// the rows.
func (p *plan) explains(t *core.Table) bool {
	_, pins := countSlots(t)
	differs := func(pin core.PinIntent) bool {
		k := t.Hash.Sum([]byte(pin.Key))
		has := t.Exception(k)
		want := p.table.Exception(k)
		return has == nil || len(has.Homes) != len(want.Homes) || (pin.Homes == 0 && !slices.Equal(has.Homes, want.Homes))
	}
	return t.Hash == p.table.Hash && t.Policy == p.table.Policy && slices.Equal(t.Roster, p.table.Roster) &&
		pins == len(p.intent.Pins) && !slices.ContainsFunc(p.intent.Pins, differs)
}

// conf returns the configuration of the change's pool, or nil if there is no such pool.
func (f *fork) conf() *core.Pool {
	i := slices.IndexFunc(f.cfg.Pools, func(p core.Pool) bool { return p.ID == f.change.On() })
	if i < 0 {
		return nil
	}
	return &f.cfg.Pools[i]
}

// merge returns the desired state of the pool under the edits e.
func (f *fork) merge(e *core.Edits) *core.Pool {
	one := *f.cfg
	one.Pools = []core.Pool{*f.conf()}
	merged, _ := intent.Merge(&one, e, f.sources, f.overdue)
	return &merged[0]
}

// view returns the view that requests would see, without live counters.
func (f *fork) view(conf *core.Pool, t *core.Table) core.PoolView {
	p := &f.pool
	unused := &core.Live{}
	p.configure(conf)
	p.table = t
	was := make(map[*node]string, len(p.allNodes))
	for _, n := range p.allNodes {
		n.live = unused
		if n.listed { // node.reset writes to the counters
			was[n] = n.conf.Addr
		}
	}
	new(World).updateNodes(f.now, p) // a throwaway World discards the logs
	for _, n := range p.nodes {
		if was[n] != n.conf.Addr { // a new address means a different process
			n.setDead(false)
		}
	}
	p.buildView(f.now)
	return p.view
}
