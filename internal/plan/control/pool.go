package control

import (
	"log/slog"
	"reflect"
	"slices"
	"time"

	"roost"
	"roost/internal/plan/health"
)

// pool is what control knows of one pool.
type pool struct {
	conf           roost.Pool
	unprobedHealth roost.HealthSettings // conf.Health for nodes that are not probed
	table          *roost.Table
	tableAt        int64  // when it came
	mover          *mover // nil: connections do not move
	homeSlots      []int  // how many slots have a node as first home, by NodeRef
	pins           int
	notes          []string               // what of edits and listings could not be used
	nodes          []*node                // by NodeRef
	allNodes       map[roost.NodeID]*node // nodes, and those that left the table with requests or connections
	live           *roost.PoolLive

	view     roost.PoolView // as last published
	viewedAt int64          // when it was made
	inPanic  bool           // no node takes traffic
	cutOff   bool           // this balancer reaches no node: those that others reach take traffic through them
	stale    bool           // the view is out of date
	urgent   bool           // it sends traffic to a node that takes none, or the other way round
	facts    *poolFacts     // nil: out of date
}

// node is what control knows of one node of a pool.
type node struct {
	conf          roost.Node
	sources       []string    // kinds of conf.Sources
	hold          *roost.Held // the hold that decides its duty
	ref           roost.NodeRef
	listed        bool // false: nobody lists it any more
	live          *roost.Live
	counters      counters // of live, as last read
	health        health.Node
	deadByAnswers bool                     // health calls it dead for its answers to requests, not for silence
	refuses       bool                     // its machine answered the last probe, and refused it
	silence       struct{ from, to int64 } // first and last of the probes in a row without an answer; from is 0 after an answer
	lastReach     Reach                    // as applyHealth last found it
	serving       bool                     // as NodeReport.Serving
	failure       failure
	dead          bool // for all balancers: its keys have moved
	ports         *roost.NodePorts
	memory        float64    // as the last probe found it
	via           *roost.Way // through another balancer; nil: directly, or not at all
}

// reusePool takes the pool from those in use or removed, or makes it. A pool that returns keeps its live counters.
func (w *World) reusePool(old *[]*pool, id roost.PoolID) *pool {
	for _, from := range []*[]*pool{old, &w.removedPools} {
		for i, p := range *from {
			if p.conf.ID == id {
				*from = append((*from)[:i:i], (*from)[i+1:]...)
				return p
			}
		}
	}
	return &pool{live: &roost.PoolLive{}, allNodes: map[roost.NodeID]*node{}}
}

// updatePool brings a pool in line with its configuration and its table.
func (w *World) updatePool(now int64, p *pool, conf *roost.Pool, t *roost.Table, notes []string) {
	p.configure(conf)
	if conf.Settings.Moves.Rate == 0 {
		p.mover = nil
		p.live.Used.Store(nil)
	} else {
		if p.mover == nil {
			p.mover = &mover{checkedAt: now, status: &roost.MovesStatus{Rebalance: Idle.String(), Nodes: []roost.NodeLoad{}}}
			p.live.Used.Store(new(roost.KeyRangeSet))
		}
		p.mover.raw = takesRawConnections(w.cfg, conf.ID)
	}
	if t != p.table {
		was, pins, level := p.table, p.pins, slog.LevelInfo
		p.table, p.tableAt = t, now
		p.homeSlots, p.pins = countSlots(t)
		if p.mover != nil && was != nil && pins == p.pins && slices.Equal(was.Roster, t.Roster) {
			level = slog.LevelDebug // one of many steps
		}
		message := "new table"
		if w.restored[t.Digest] {
			message = "table restored: every key stays where it was"
			delete(w.restored, t.Digest)
		}
		w.log(level, message, slog.String("pool", string(conf.ID)), slog.String("epoch", t.Epoch.String()),
			slog.String("digest", t.Digest.String()), slog.Int("nodes", len(conf.Intent.Nodes)), slog.Int("slots", t.Slots()), slog.Int("pins", p.pins))
	}
	for _, note := range notes {
		if !slices.Contains(p.notes, note) {
			w.log(slog.LevelWarn, "a setting of a pool cannot be applied", slog.String("pool", string(conf.ID)), slog.String("note", note))
		}
	}
	p.notes = notes
	w.updateNodes(now, p)
	for _, n := range p.nodes {
		if n.listed { // others may have reported it before it was listed here
			w.suspect(now, nodeKey{p.conf.ID, n.conf.ID}, n.reach(p))
		}
		w.agreeOnDeath(now, p, n)
	}
	w.updateView(now, p)
}

func (p *pool) configure(conf *roost.Pool) {
	p.conf, p.unprobedHealth = *conf, conf.Health
	p.unprobedHealth.Kind = roost.HealthNone
}

// updateNodes gives a pool the nodes of its table.
func (w *World) updateNodes(now int64, p *pool) {
	conf, t := &p.conf, p.table
	listed := make(map[roost.NodeID]*roost.Node, len(conf.Intent.Nodes))
	for i := range conf.Intent.Nodes {
		listed[conf.Intent.Nodes[i].ID] = &conf.Intent.Nodes[i]
	}
	p.nodes = make([]*node, len(t.Roster))
	for i := range t.Roster {
		id := t.Roster[i].ID
		n := p.allNodes[id]
		if n == nil {
			n = &node{conf: roost.Node{ID: id}, live: &roost.Live{}}
			p.allNodes[id] = n
		}
		n.ref = roost.NodeRef(i)
		w.updateNode(now, p, n, listed[id])
		p.nodes[i] = n
	}
}

// updateNode brings a node in line with what is listed of it, or nil if nothing is.
func (w *World) updateNode(now int64, p *pool, n *node, c *roost.Node) {
	if c == nil {
		n.listed = false
		return
	}
	was := roost.Up
	if n.listed {
		was = roost.DutyOf(n.conf.Holds)
	}
	if ports := roost.PortsOf(c, p.conf.Ports); !reflect.DeepEqual(ports, n.ports) {
		n.ports = ports
	}
	if !n.listed || n.conf.Addr != c.Addr {
		n.reset(now)
	}
	n.listed, n.conf = true, *c
	n.sources, n.hold = sourceKinds(c.Sources), decidingHold(c.Holds)
	duty := roost.DutyOf(c.Holds)
	if duty == was {
		return
	}
	attrs := append(n.logAttrs(p), slog.String("admin_state", duty.String()))
	if n.hold != nil {
		if attrs = append(attrs, slog.String("cause", n.hold.Cause)); n.hold.Deadline != nil {
			attrs = append(attrs, slog.Time("deadline", *n.hold.Deadline))
		}
	}
	w.log(slog.LevelInfo, "node is "+duty.String(), attrs...)
}

// reset forgets what is known of n's health: it is another process now.
func (n *node) reset(now int64) {
	n.health = health.Node{Since: now}
	n.deadByAnswers, n.refuses, n.serving, n.failure = false, false, false, failure{}
	n.silence.from = 0
	n.live.Lost.Store(0)
	n.counters = readCounters(n.live)
}

// sourceKinds returns the kinds of sources, each once.
func sourceKinds(sources []roost.Source) []string {
	kinds := make([]string, 0, len(sources))
	for _, s := range sources {
		if !slices.Contains(kinds, s.Kind) {
			kinds = append(kinds, s.Kind)
		}
	}
	return kinds
}

// decidingHold returns the hold that decides the duty, or nil.
func decidingHold(holds []roost.Hold) *roost.Held {
	duty := roost.DutyOf(holds)
	for _, h := range holds {
		if roost.DutyOf([]roost.Hold{h}) != duty {
			continue
		}
		told := &roost.Held{Cause: h.Cause, Since: time.Unix(0, int64(h.Since.Wall)).UTC()}
		if at, ok := h.CutAt(); ok {
			deadline := time.Unix(0, at).UTC()
			told.Deadline = &deadline
		}
		return told
	}
	return nil
}

// countSlots counts the slots of each first home, and the pins.
func countSlots(t *roost.Table) (share []int, pins int) {
	share = make([]int, len(t.Roster))
	for slot := range uint32(t.Slots()) {
		if r := t.Row(slot)[0]; r != roost.NoNode {
			share[r]++
		}
	}
	for _, page := range t.Pages {
		for i := range page.Exceptions {
			if page.Exceptions[i].Cause == roost.Pin {
				pins++
			}
		}
	}
	return share, pins
}

// retire keeps of a pool that left the configuration only nodes with requests or connections.
func (p *pool) retire() {
	p.table, p.homeSlots, p.nodes, p.notes, p.view, p.inPanic, p.facts = nil, nil, nil, nil, roost.PoolView{}, false, nil
	p.mover = nil
	p.dropUnusedNodes()
}

// dropUnusedNodes forgets nodes that left the table and have no request or connection any more. A node that is not listed
// stays for as long as the table names it.
func (p *pool) dropUnusedNodes() {
	if len(p.allNodes) == len(p.nodes) {
		return
	}
	for id, n := range p.allNodes {
		if int(n.ref) < len(p.nodes) && p.nodes[n.ref] == n {
			continue
		}
		if n.listed = false; !n.inUse() {
			delete(p.allNodes, id)
		}
	}
}

// inUse reports whether anything is still counted in the pool or its nodes.
func (p *pool) inUse() bool {
	return p.live.InFlight.Load() != 0 || p.live.Waiting.Load() != 0 || len(p.allNodes) > 0
}

func (n *node) probedAddr(p *pool) string {
	v := roost.NodeView{Addr: n.conf.Addr, Ports: n.ports}
	return v.AddrOf(p.conf.Health.Port)
}

func (n *node) inUse() bool { return n.live.InFlight.Load() != 0 || n.live.Conns.Load() != 0 }

func (n *node) logAttrs(p *pool) []slog.Attr {
	return []slog.Attr{slog.String("pool", string(p.conf.ID)), slog.String("node", string(n.conf.ID)), slog.String("address", n.conf.Addr)}
}

// weight returns what n takes now, in thousandths: its planned share by health's factor, and at least a thousandth unless it
// takes nothing. The leader's table may name a node before its address is known here.
func (p *pool) weight(now int64, n *node) uint32 {
	r := &p.table.Roster[n.ref]
	if r.Closed || r.Share == 0 || n.conf.Addr == "" {
		return 0
	}
	if p.conf.Announced && (!n.listed || roost.DutyOf(n.conf.Holds) >= roost.DutyDraining) {
		return 0 // an agent's word counts at once, also while nobody leads
	}
	if p.mover != nil && roost.DutyOf(n.conf.Holds) >= roost.DutyDraining {
		return 0 // it is open in the table only for the groups that have yet to move
	}
	f := n.health.Factor(p.healthSettings(n), now)
	if f == 0 && n.via != nil && (p.cutOff || p.conf.Settings.Relay == roost.RelayAlways) {
		f = roost.WeightOne
	}
	if f == 0 {
		return 0
	}
	return uint32(max(1, uint64(r.Share)*uint64(f)/roost.WeightOne))
}

// checkView marks the view if it is out of date about n.
func (p *pool) checkView(now int64, n *node) {
	v := &p.view.Nodes[n.ref]
	weight := p.weight(now, n)
	p.urgent = p.urgent || (weight == 0) != (v.Weight == 0) || n.via != v.Via
	p.stale = p.stale || p.urgent || weight != v.Weight || n.health.Verdict != v.Verdict || n.dead != p.view.Liveness.IsDead(n.ref)
}

// buildView makes the view anew.
func (p *pool) buildView(now int64) {
	v := roost.PoolView{ID: p.conf.ID, Table: p.table, Nodes: make([]roost.NodeView, len(p.nodes)), Live: p.live, Settings: p.conf.Settings}
	dead := make([]uint64, (len(p.nodes)+63)/64)
	open := 0
	p.cutOff = false
	p.cutOff = !slices.ContainsFunc(p.nodes, func(n *node) bool { return p.weight(now, n) > 0 })
	for i, n := range p.nodes {
		x := roost.NodeView{ID: n.conf.ID, Addr: n.conf.Addr, Verdict: n.health.Verdict, Duty: roost.DutyOf(n.conf.Holds), Live: n.live, Via: n.via, Ports: n.ports}
		switch {
		case !n.listed:
			x.Duty = roost.DutyDown // but not cut: it may finish what it has
			x.Barred = p.conf.Announced
		case x.Duty == roost.DutyDown:
			x.Cut = true
		case !p.table.Roster[i].Closed:
			open++
		}
		if x.Weight = p.weight(now, n); x.Weight > 0 {
			v.Weight += uint64(x.Weight)
			v.Takers++
		}
		if n.listed && n.dead {
			dead[i>>6] |= 1 << (i & 63)
		}
		v.Nodes[i] = x
	}
	if slices.Equal(v.Nodes, p.view.Nodes) {
		v.Nodes = p.view.Nodes
	}
	v.Liveness = nextLiveness(p.view.Liveness, dead)
	p.inPanic = open > 0 && v.Takers == 0
	p.view, p.viewedAt, p.stale, p.urgent, p.facts = v, now, false, false, nil
}

// nextLiveness returns last if it says the same.
func nextLiveness(last *roost.Liveness, dead []uint64) *roost.Liveness {
	if last == nil {
		return &roost.Liveness{Rev: 1, Dead: dead}
	}
	if slices.Equal(last.Dead, dead) {
		return last
	}
	return &roost.Liveness{Rev: last.Rev + 1, Dead: dead}
}
