package control

import (
	"cmp"
	"hash/fnv"
	"maps"
	"slices"
	"strings"
	"time"

	"roost/internal/core"
	"roost/internal/core/mono"
	"roost/internal/plan/health/outage"
)

// A node failure moves the node's keys in these steps:
//
//	judgeProbe, judgeTraffic  this balancer finds the node unhealthy
//	noteReported              peers are notified, and all balancers probe the node
//	agreeOnDeath              the balancers agree that the node has failed
//	keepsGroups               an owner is not declared dead while it keeps its
//	                          rooms (package outage)
//	publishDue                the next snapshot marks the node dead, and each key
//	                          fails over to its next home
//
// None of this needs a new table. Only in a pool with moves does the leader then write the new
// owners of the node's groups into the table, so that the groups later return in steps instead of
// all at once (room_moves.go).

// nodeKey identifies a node across the cluster.
type nodeKey struct {
	pool core.PoolID
	node core.NodeID
}

// Reach is the result of one balancer's attempts to reach a node.
type Reach uint8

const (
	Unknown   Reach = iota // not probed yet, or inconclusive
	Reached                // the node works
	NoAnswer               // the node is silent, or hangs
	BadAnswer              // the node's machine refuses connections, or its response fails the check
)

// isFailure reports whether r counts as evidence that the node has failed.
func (r Reach) isFailure() bool { return r >= NoAnswer }

// String returns the name of r in logs.
func (r Reach) String() string { return [...]string{"unknown", "reached", "silent", "refused"}[r] }

// NodeReport is one balancer's report on one node.
type NodeReport struct {
	Pool  core.PoolID `json:"Pool"`
	Node  core.NodeID `json:"Node"`
	Reach Reach       `json:"Is"`
	// Serving is true if the node fails its health checks but its long connections from this
	// balancer are alive.
	Serving bool `json:"Serving,omitempty"`
	// InDoubt is true while the node's silence does not count against it; see package outage.
	InDoubt bool `json:"InDoubt,omitempty"`
	// Connects is true if an owner that fails its checks accepts connections.
	Connects bool `json:"Connects,omitempty"`
}

const (
	// probersPerNode is the number of balancers that probe a node that is not reported. Three are
	// enough to distinguish a failed node from a broken network.
	probersPerNode = 3
	// reportTimeout is how long to wait for a balancer that has not yet checked a reported node. It
	// covers three probes 100 ms apart and the delivery of the report.
	reportTimeout = time.Second
	// freezeTimeout is how long a node must be unhealthy before it is declared dead by a balancer that
	// lacks a majority and has lost many nodes.
	freezeTimeout = time.Minute
)

// reach returns this balancer's finding on n, for its report to the peers. An ejection for errors alone does not count as a failure.
func (n *node) reach(p *pool) Reach {
	switch {
	case !n.listed || n.health.State == core.Checking || n.health.State == core.Degraded:
		return Unknown
	case n.health.State == core.Unhealthy && !n.ejectedForErrors && n.outage.RejectsChecks():
		return BadAnswer
	case n.health.State == core.Unhealthy && !n.ejectedForErrors:
		return NoAnswer
	case p.healthSettings(n).Kind == core.HealthNone:
		return Unknown // without probes the current state is unknown
	}
	return Reached
}

// noteReported marks a node as reported while any balancer fails to reach it. All balancers probe
// such nodes and report on them.
func (w *World) noteReported(now mono.Time, key nodeKey, mine Reach) {
	if w.cluster.updateReported(now, key, mine) {
		w.reportsPending = true
	}
}

// updateReported records whether any balancer fails to reach a node, and reports whether that has changed.
func (c *clusterState) updateReported(now mono.Time, key nodeKey, mine Reach) (changed bool) {
	isFailure := mine.isFailure()
	for _, id := range c.balancers {
		isFailure = isFailure || (c.knowsPool(c.peers[id], key.pool) && c.peers[id].reports[key].Reach.isFailure())
	}
	if c.isReported(key) == isFailure {
		return false
	}
	if !isFailure {
		delete(c.reported, key)
		return true
	}
	if c.reported == nil {
		c.reported = map[nodeKey]mono.Time{}
	}
	c.reported[key] = now
	return true
}

// dropReported removes the reported nodes for which isGone returns true.
func (c *clusterState) dropReported(isGone func(nodeKey) bool) {
	maps.DeleteFunc(c.reported, func(key nodeKey, _ mono.Time) bool { return isGone(key) })
}

func (c *clusterState) isReported(key nodeKey) bool {
	_, reported := c.reported[key]
	return reported
}

// clearReported drops reported nodes that are no longer listed. They would otherwise accumulate where
// every new machine has a unique name.
func (w *World) clearReported() {
	w.cluster.dropReported(func(key nodeKey) bool {
		p := w.poolOf(key.pool)
		gone := p == nil
		if !gone {
			n := p.allNodes[key.node]
			gone = n == nil || !n.listed || int(n.ref) >= len(p.nodes) || p.nodes[n.ref] != n
		}
		w.reportsPending = w.reportsPending || gone
		return gone
	})
}

// agreeOnDeath decides whether n is dead for all balancers, which moves its keys. A standalone
// balancer decides by itself. In a cluster, the node stays alive if any balancer reaches it.
// Otherwise one bad answer is enough, because only the node's own machine can give it.
// A lack of answers must be confirmed by two balancers, because the network may be at fault.
func (w *World) agreeOnDeath(now mono.Time, p *pool, n *node) {
	c := &w.cluster
	key := nodeKey{p.conf.ID, n.conf.ID}
	if p.joinsFailedPool(n) {
		n.setDead(true)
		return
	}
	since, reported := c.reported[key]
	if !reported && len(c.balancers) > 1 {
		n.recover(p.healthSettings(n))
		return
	}
	var all outage.Findings
	unanswered := 0
	pending := false
	observers := 0
	for _, id := range c.balancers {
		found := n.report(p)
		if id != c.self.ID {
			if !c.knowsPool(c.peers[id], key.pool) {
				continue
			}
			found = c.peers[id].reports[key]
		}
		observers++
		all.Serving = all.Serving || found.Serving
		all.Connects = all.Connects || found.Connects
		all.Counts = all.Counts || (found.Reach.isFailure() && !found.InDoubt)
		switch found.Reach {
		case Reached:
			n.recover(p.healthSettings(n))
			return
		case NoAnswer:
			unanswered++
		case BadAnswer:
			all.Responds = true
		default:
			pending = len(c.balancers) > 1
		}
	}
	switch {
	case pending && now.Sub(since) < reportTimeout:
		c.setTimer(since.Add(reportTimeout)) // n keeps its state until then
	case !all.Responds && unanswered < min(2, observers):
		n.recover(p.healthSettings(n))
	case n.dead:
		n.agreeOnFailure(now, all)
	default:
		n.agreeOnFailure(now, all)
		n.setDead(!c.isRejoining(now) && !w.frozen(now, p, n) && !w.keepsGroups(now, p, n))
	}
}

// joinsFailedPool reports whether n awaits its first check while all other owners are dead or stranded. The health check
// itself may be wrong, and until n fails it too, n would be the only live node, and so the owner of every group.
func (p *pool) joinsFailedPool(n *node) bool {
	if p.conf.Intent.Policy.Owner == core.Shared || !p.awaitsCheck(n) {
		return false
	}
	failed := false
	for _, o := range p.allNodes {
		if o.listed && !p.awaitsCheck(o) && core.AdminStateOf(o.conf.Holds) < core.AdminDraining {
			if !o.hasFailedForGood() {
				return false
			}
			failed = true
		}
	}
	return failed
}

func (n *node) report(p *pool) NodeReport {
	r := &n.reported
	return NodeReport{Pool: p.conf.ID, Node: n.conf.ID, Reach: n.reach(p), Serving: r.serving, InDoubt: r.inDoubt, Connects: r.connects}
}

// knowsPool reports whether a balancer's reports on a pool's nodes count. A balancer with a
// different store may have different nodes in that pool.
func (c *clusterState) knowsPool(p *peer, pool core.PoolID) bool {
	if p.state != (State{}) && p.state.Store != c.store {
		return false
	}
	return p.member.ID == c.self.ID || (p.lists != nil && p.lists.pool(pool) != nil)
}

// frozen reports whether a failed node in a pool with owners keeps its keys, for at most freezeTimeout. That is the case if
// this balancer may not decide for the cluster, and gets no answer from more than 30% of at least three nodes, because it
// is then probably cut off itself.
func (w *World) frozen(now mono.Time, p *pool, n *node) bool {
	if p.conf.Intent.Policy.Owner == core.Shared || now.Sub(n.health.Since) >= freezeTimeout || w.cluster.decides() {
		return false
	}
	lost := 0
	listed := 0
	for _, o := range p.nodes {
		if o.listed {
			listed++
			if o.reach(p) == NoAnswer {
				lost++
			}
		}
	}
	if listed < 3 || 10*lost <= 3*listed {
		return false
	}
	w.cluster.setTimer(n.health.Since.Add(freezeTimeout))
	return true
}

// updateReports replaces all of a peer's node reports.
func (w *World) updateReports(now mono.Time, from *peer, reports []NodeReport) {
	was := from.reports
	from.setReports(reports)
	if !from.reachable {
		return
	}
	// Recheck only the changes: each message lists all reported nodes, and many messages arrive when a
	// zone fails.
	w.recheckNodes(now, func(key nodeKey) bool { return from.reports[key] != was[key] })
}

// recheckNodes reevaluates the nodes for which chosen returns true.
func (w *World) recheckNodes(now mono.Time, chosen func(nodeKey) bool) {
	for _, p := range w.pools {
		for _, n := range p.nodes {
			key := nodeKey{p.conf.ID, n.conf.ID}
			if !n.listed || !chosen(key) {
				continue
			}
			mine := n.reach(p)
			before := w.cluster.isReported(key)
			w.noteReported(now, key, mine)
			w.agreeOnDeath(now, p, n)
			n.setRelay(w.findRelay(p, n))
			p.checkView(now, n)
			if !before && w.cluster.isReported(key) && !mine.isFailure() && p.healthSettings(n).Kind != core.HealthNone {
				w.do(ProbeNow{Pool: p.conf.ID, Node: n.conf.ID})
			}
		}
	}
}

// nodeReports returns this balancer's findings on all reported nodes.
func (w *World) nodeReports() []NodeReport {
	var all []NodeReport
	for _, p := range w.pools {
		for _, n := range p.nodes {
			if n.listed && w.cluster.isReported(nodeKey{p.conf.ID, n.conf.ID}) {
				all = append(all, n.report(p))
			}
		}
	}
	slices.SortFunc(all, func(a, b NodeReport) int { return cmp.Or(cmp.Compare(a.Pool, b.Pool), cmp.Compare(a.Node, b.Node)) })
	return all
}

// probeTargets returns the nodes that this balancer probes.
func (w *World) probeTargets() []core.Target {
	var targets []core.Target
	for _, p := range w.pools {
		for _, n := range p.nodes {
			if w.isProbed(p, n) {
				targets = append(targets, core.Target{Pool: p.conf.ID, Node: n.conf.ID, Addr: n.probedAddr(p), Settings: p.probeSettings(n), StartedAt: n.startedAt,
					OtherAddrs: p.otherAddrs(n), OffLimits: n.conf.OffLimits, Urgent: p.asksStores()})
			}
		}
	}
	return targets
}

// probeSettings returns the pool's check for a node. One of the addresses of a host name is asked for that name, because a
// server may choose its site by the Host.
func (p *pool) probeSettings(n *node) core.HealthSettings {
	settings := p.conf.Health
	for _, source := range n.conf.Sources {
		if name, ok := strings.CutPrefix(source.Kind, core.HostScheme+":"); ok && settings.Host == "" {
			settings.Host = name
		}
	}
	return settings
}

func (w *World) isProbed(p *pool, n *node) bool {
	return n.listed && p.healthSettings(n).Kind != core.HealthNone && w.shouldProbe(p, n)
}

// shouldProbe reports whether this balancer probes a node. To avoid swamping the node, only three
// balancers, chosen by rendezvous hashing, probe it. All balancers probe a node that must pass its checks, or is starting,
// reported or needed as a witness. A balancer also probes the nodes that it finds degraded or unhealthy.
// The three are chosen among the balancers whose reports count here; otherwise the node might never be reported.
func (w *World) shouldProbe(p *pool, n *node) bool {
	c := &w.cluster
	needsOwnResult := p.conf.Health.MustPass || p.asksStores() || p.awaitsCheck(n) || p.needsWitness
	if len(c.balancers) <= probersPerNode || needsOwnResult {
		return true
	}
	if c.isReported(nodeKey{p.conf.ID, n.conf.ID}) || n.health.State == core.Unhealthy || n.health.State == core.Degraded {
		return true
	}
	better := 0
	mine := score(n.conf.ID, c.self.ID)
	for _, id := range c.balancers {
		if s := score(n.conf.ID, id); (s > mine || (s == mine && id < c.self.ID)) && c.knowsPool(c.peers[id], p.conf.ID) {
			better++
			if better == probersPerNode {
				return false
			}
		}
	}
	return true
}

// score ranks balancers for a node by rendezvous hashing. The highest score wins.
func score(node core.NodeID, member core.MemberID) uint64 {
	h := fnv.New64a()
	h.Write([]byte(node))
	h.Write([]byte{0})
	h.Write([]byte(member))
	// FNV's upper bits barely depend on the last bytes, so mix them as MurmurHash3 does.
	x := h.Sum64()
	x ^= x >> 33
	x *= 0xff51afd7ed558ccd
	return x ^ x>>33
}
